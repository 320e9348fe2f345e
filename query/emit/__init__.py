"""Translate bound statements into SQLite SQL that returns the same results as PostgreSQL.

The entry point is `query.emit.queries.Emitter`. Operations that SQLite lacks become calls of Python functions
(`query.emit.functions.RequiredFunction`). Anything else is rejected with an error that names the feature.
"""
