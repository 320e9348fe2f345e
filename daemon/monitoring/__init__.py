"""Metrics, events and alerts, and their export to other systems."""
