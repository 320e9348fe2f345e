"""Bind syntax trees: resolve names and check types by PostgreSQL's rules.

The entry point is `query.bind.queries.Binder`, and `query.bound.bound` defines its output. This package executes no
statements and does not depend on the executor.

Source: PostgreSQL 15, chapters 4, 7 and 10; `parse_expr.c`, `parse_clause.c`, `parse_relation.c`.
"""
