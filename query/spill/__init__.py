"""Encrypted temporary files for statements that exceed their memory budget. See docs/design/sql.md."""
