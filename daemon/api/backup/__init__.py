"""The routes for backups, restores and the backup schedule."""
