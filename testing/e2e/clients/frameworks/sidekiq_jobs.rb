# Sidekiq, which finds its server through Sentinel. `sidekiq -r` makes this file a worker, and `ruby` makes it send jobs.
require "sidekiq"

$stdout.sync = true
Redis.silence_deprecations = true
sentinels = ENV.fetch("SENTINEL_PORTS").split(",").map { |port| { host: "127.0.0.1", port: Integer(port) } }
settings = { url: "redis://redis", sentinels: sentinels, role: :master }
Sidekiq.configure_client { |config| config.redis = settings }
Sidekiq.configure_server do |config|
  config.redis = settings
  # By default the scheduler looks every five seconds, and would miss most restarts.
  config.options[:poll_interval_average] = 0.2
  config.error_handlers << proc { |error| print "error #{error.inspect}\n" }
end

class Delivery
  include Sidekiq::Worker

  def perform(number)
    print "done #{number}\n"
  end
end

unless Sidekiq.server?
  1.step do |number|
    # The scheduler pops a job before it pushes it, so any error in between would lose a scheduled job.
    number.even? ? Delivery.perform_async(number) : Delivery.perform_in(1, number)
    puts "sent #{number}"
  rescue Redis::BaseError => e
    puts "error #{e.inspect}"
  ensure
    sleep 0.05
  end
end
