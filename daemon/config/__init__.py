"""Settings, limits, listeners and the state directory."""
