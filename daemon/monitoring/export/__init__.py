"""Sending metrics, logs, traces and alerts to the destinations that `freecloud telemetry add` configures."""
