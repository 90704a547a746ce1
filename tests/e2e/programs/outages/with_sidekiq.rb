# frozen_string_literal: true

# Sidekiq in Sentinel mode. ../../tests/e2e/programs/outages.rs describes the files.

require 'sidekiq'

sentinels = ENV.fetch('PORTS').split.map { |port| { host: '127.0.0.1', port: Integer(port) } }
Sidekiq.redis = { url: 'redis://mymaster', sentinels: sentinels, role: :master }
Sidekiq.logger.level = :warn
Redis.silence_deprecations = true

# Records its name.
class Job
  include Sidekiq::Job

  def perform(job)
    File.write('done', "#{job}\n", mode: 'a')
  end
end

if $PROGRAM_NAME == __FILE__
  options = ['--require', __FILE__, '--concurrency', '2']
  exec RbConfig.ruby, Gem.bin_path('sidekiq', 'sidekiq'), *options if ARGV == ['work']
  0.step do |number|
    sleep Float(ENV.fetch('INTERVAL_S'))
    job = "#{File.size('../round')}-#{number}"
    Job.perform_async(job)
    File.write('sent', "#{job}\n", mode: 'a')
  rescue Redis::BaseError => e
    warn "#{job} #{e.inspect}"
  end
end
