"""The Raft leader's decisions about shards, without I/O.

It decides which servers store each shard, when shards move, and when rows leave the replicated buffer of recent
changes.
"""
