"""The code that replicated volumes and the managed PostgreSQL server share on a node."""
