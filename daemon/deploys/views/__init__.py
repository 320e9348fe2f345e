"""Descriptions of apps, their settings and their logs, for a deploy's progress and for the API."""
