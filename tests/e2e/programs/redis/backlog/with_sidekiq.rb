# frozen_string_literal: true

# Sidekiq's roles in ../../../tests/e2e/redis/programs/backlog/run.rs.

require 'sidekiq/api'

# A busy machine can exceed the default timeout of 5 s, and the client then abandons its pop.
Sidekiq.redis = { url: "redis://127.0.0.1:#{ENV.fetch('PORT')}", network_timeout: 120 }
Sidekiq.options[:poll_interval_average] = 1
Sidekiq.logger.level = :warn
Redis.silence_deprecations = true

# Records its text.
class Job
  include Sidekiq::Job
  sidekiq_retry_in { 1 }

  def perform(text)
    sleep 0.05 until File.size('count') < File.size('limit')
    if File.exist?(marker = "failing/#{text.split.last}")
      File.delete(marker)
      raise 'the first attempt fails'
    end
    File.write('done', "#{text}\n", mode: 'a')
    File.write('count', '.', mode: 'a')
  end
end

def enqueue
  { 'immediate' => {}, 'delayed' => { 'at' => Time.now.to_f + 1 } }.each do |file, options|
    File.foreach(file, chomp: true).each_slice(1000) do |texts|
      Sidekiq::Client.push_bulk('class' => Job, 'args' => texts.zip, **options)
    end
  end
end

def work
  exec RbConfig.ruby, Gem.bin_path('sidekiq', 'sidekiq'), '--require', __FILE__, '--concurrency', '50'
end

def settle
  sets = [Sidekiq::Queue, Sidekiq::ScheduledSet, Sidekiq::RetrySet, Sidekiq::DeadSet]
  sleep 0.25 until sets.all? { |set| set.new.size.zero? }
end

def clean
  queue = Sidekiq::Queue.new
  raise "the queue has #{queue.size} jobs" unless queue.size == Integer(ENV.fetch('JOBS'))

  queue.clear
  raise "#{queue.size} jobs are left" unless Sidekiq::Stats.new.enqueued.zero? && queue.size.zero?
end

send(ARGV.first) if $PROGRAM_NAME == __FILE__
