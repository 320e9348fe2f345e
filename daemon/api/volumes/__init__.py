"""The routes for volumes and their snapshots."""
