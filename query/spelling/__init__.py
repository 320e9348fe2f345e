"""Deparse views and stored expressions as PostgreSQL does, with qualified columns, typed constants and casts.

The catalog stores them as written (`query.parse.written`), so this package binds the text again and prints the result.
A construct that cannot be deparsed raises 0A000, and `query.system.ddl_text` then shows the stored text instead.

Source: PostgreSQL 15, `ruleutils.c`.
"""
