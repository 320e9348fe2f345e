"""Applies the Raft entries of sharded tables. The daemon imports this package at the first such entry.

Changed rows stay in the replicated store (the *buffer*) until the nodes that store their shard (the *holders*) have
copied them. `query.store.sharded.commits` adds rows to the buffer, and `query.store.sharded.trimming` removes them.

Each result depends only on the entry and the stored tables, never on a holder. See docs/design/sharding.md.
"""
