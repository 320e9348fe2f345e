"""`freecloud db postgres` and `db move`: the managed PostgreSQL server."""
