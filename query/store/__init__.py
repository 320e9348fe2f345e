"""The SQL store: the replicated state machine that holds the SQL tables in a SQLite file on every trusted node.

The daemon certifies and applies the Raft entries of `query.store.entries` through `query.store.tables`. Nothing here
knows about client SQL or sessions. A *batch* is one SQLite write transaction, which may cover several entries. Long
operations are generators that yield between short *steps*, so that the event loop keeps running.
"""
