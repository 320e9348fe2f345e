"""The fast path of sharded tables: statements that find their rows by key, without a virtual table or a thread."""
