"""Starts a node: creates its components, connects them, and restarts them after a recoverable failure.

The entry point is `daemon.startup.supervisor.run_node`.
"""
