"""Plumbing that every feature shares: clocks, background tasks and child processes. It imports no other folder."""
