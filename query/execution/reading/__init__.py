"""Produce query results from SQLite: portals, virtual tables and error translation."""
