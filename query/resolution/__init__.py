"""Resolve functions, operators and casts, using PostgreSQL's rules and data from its system catalogs.

Source: PostgreSQL 15, chapter 10 (type conversion).
"""
