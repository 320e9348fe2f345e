"""The daemon's part in sharded tables: calls to holders, and the leader's placement of shards."""
