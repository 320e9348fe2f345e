"""The state of this daemon's process and machine: events and log, readiness, resources, rejections and sandboxing."""
