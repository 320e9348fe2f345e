"""The SQL session's side of writes to sharded tables.

It records the Raft log index at which a transaction began, prefetches rows for key checks, and collects the original
rows that the commit needs for conflict detection.
"""
