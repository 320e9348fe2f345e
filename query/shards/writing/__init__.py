"""The session's side of writes to sharded tables: the starting log index, key checks and row images for the commit."""
