"""Tests that share one mesh with a managed PostgreSQL server."""
