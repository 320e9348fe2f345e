"""Checkpoints of apps and projects: taking and expiring them, and the restores and clones that start from one."""
