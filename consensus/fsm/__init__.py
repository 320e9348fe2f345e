"""Sub-state-machines stored in SQLite, with their checkpoints and copies."""
