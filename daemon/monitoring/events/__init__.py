"""Events, logs, readiness and resource usage."""
