"""Sharded SQL tables: one Raft log orders all transactions, but older rows are stored only on some servers.

- A *holder* is a node or an attached PostgreSQL server that stores shards.
- The *buffer* has the recently changed rows, on every trusted node. Holders *drain* it by copying those rows.
- A *mark* records that the holders' version of a row is outdated.
- `since` is the log index at which a transaction began, and the *horizon* is the oldest open `since`.
- A shard's *floor* is the log index up to which all of its holders have drained.
- An *extra copy* is a part-time node's copy of a shard. No other node reads it, and no writer waits for it.

See docs/design/sharding.md.
"""
