"""`freecloud db postgres`: the managed PostgreSQL server."""
