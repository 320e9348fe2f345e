"""The routes for SQL queries, shards and attached servers."""
