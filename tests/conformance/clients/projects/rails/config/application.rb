require "logger"
require "rails"
require "active_record/railtie"

class Blog < Rails::Application
  config.load_defaults 6.1
  config.eager_load = false
end
