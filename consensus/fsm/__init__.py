"""Raft state machines stored in SQLite files: applying entries, checkpointing, and copying files between nodes."""
