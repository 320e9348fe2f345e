"""Alerts: detecting lasting problems, and sending each once for the whole mesh."""
