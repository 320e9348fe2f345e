"""PL/pgSQL: a parser for function bodies and an interpreter that runs them in the caller's transaction.

Source: PostgreSQL 15, chapter 43.
"""
