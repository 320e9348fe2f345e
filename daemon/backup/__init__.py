"""The daemon's part of whole-mesh backups. It is imported on first use."""
