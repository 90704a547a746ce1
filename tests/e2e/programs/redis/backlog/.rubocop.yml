AllCops:
  NewCops: enable
  SuggestExtensions: false
  TargetRubyVersion: 3.1

# Sidekiq's sets have `size`, but no `empty?`.
Style/ZeroLengthPredicate:
  Enabled: false
