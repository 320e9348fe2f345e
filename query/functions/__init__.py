"""Implementations of PostgreSQL's functions, operators, casts and aggregates, for SQLite to call.

They are registered under PostgreSQL's internal names, in one module per family of types. `query.functions.library`
defines the kinds of implementation. This package does not depend on tables, sessions or statements.
"""
