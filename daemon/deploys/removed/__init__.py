"""Removed apps: the data that they still hold, and the secrets and settings that stay with it."""

PREFIX = "removed:"
"""With an app's name, the internal secret that holds its last release and its secrets."""
