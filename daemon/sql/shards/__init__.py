"""The daemon's support for sharded SQL tables: RPCs to the nodes and servers that store shards, and shard placement."""
