"""The storage side of sharded tables, for shard holders: the nodes and external servers that store shards.

A holder copies committed rows from the replicated buffer of recent changes, and answers reads. It decides nothing.
"""
