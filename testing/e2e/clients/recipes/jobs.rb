# An application on Sidekiq's recipe. `sidekiq -r` makes this file a worker, and `ruby` makes it send jobs. It prints the lines of main.py.
require "sidekiq"

$stdout.sync = true
Redis.silence_deprecations = true
require "./sidekiq_redis"
Sidekiq.configure_server { |config| config.error_handlers << proc { |error| print "error #{error.inspect}\n" } }

class Report
  include Sidekiq::Worker

  def perform(began)
    print "done #{began}\n"
  end
end

until Sidekiq.server?
  begin
    Report.perform_async(Time.now.to_f)
  rescue Redis::BaseError => e
    print "error #{e.inspect}\n"
  end
  sleep 0.3
end
