"""Writes, verifies and restores the archive of a whole mesh, with one module for each of its `sections`.

This code runs in `freecloud backup` and in `daemon.backup.schedule.child`, and reaches the node through its API.
"""
