"""The routes for the managed PostgreSQL server, its databases, dumps and restores."""
