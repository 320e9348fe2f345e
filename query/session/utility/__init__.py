"""Utility statements other than DDL and SET: transaction control, cursors, PREPARE, COPY, EXPLAIN and LOCK."""
