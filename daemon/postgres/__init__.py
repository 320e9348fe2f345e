"""The managed PostgreSQL server: this node's member, the way to the primary, and the databases."""
