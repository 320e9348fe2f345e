"""Read sharded tables: fetch rows from the servers that store the shards, and merge in newer changes.

Those are the recent commits, which every trusted node buffers, and the transaction's own uncommitted writes.
"""
