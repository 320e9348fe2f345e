"""The routes for metrics, events, alerts and telemetry destinations."""
