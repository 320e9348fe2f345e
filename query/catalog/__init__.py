"""Schemas, tables, roles and privileges."""
