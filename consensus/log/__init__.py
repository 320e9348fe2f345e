"""The Raft log and snapshots on disk."""
