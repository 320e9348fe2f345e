"""Starts a node: creates its components, connects them, and restarts them after a recoverable failure."""
