# frozen_string_literal: true

# `work` runs Sidekiq, and `FIRST END` enqueues those jobs. Both find their node through Sentinel mode.

require 'sidekiq'

sentinels = ENV.fetch('PORTS').split.map { |port| { host: '127.0.0.1', port: Integer(port) } }
# A busy machine can exceed the default timeout of 5 s, and the client then abandons its pop.
Sidekiq.redis = { url: 'redis://mymaster', sentinels: sentinels, role: :master, network_timeout: 120 }
Sidekiq.logger.level = :warn
Redis.silence_deprecations = true

# Records its number. Those from HELD on wait for the file `open`.
class Job
  include Sidekiq::Job

  def perform(number, _padding)
    File.write('started', "#{number}\n", mode: 'a')
    sleep 0.05 until number < Integer(ENV.fetch('HELD')) || File.exist?('open')
    File.write('done', "#{number}\n", mode: 'a')
  end
end

if $PROGRAM_NAME == __FILE__
  options = ['--require', __FILE__, '--concurrency', ENV.fetch('THREADS')]
  exec RbConfig.ruby, Gem.bin_path('sidekiq', 'sidekiq'), *options if ARGV == ['work']
  (Integer(ARGV[0])...Integer(ARGV[1])).each { |number| Job.perform_async(number, 'x' * 4096) }
end
