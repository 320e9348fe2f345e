"""The tree of a statement becomes one that is understood: names are found, types are known, rules are PostgreSQL's.

`queries.Binder` is the way in. Nothing here executes anything, or knows what does (`query.bound.bound` is what comes
out).

Source: PostgreSQL 15, chapters 4, 7 and 10; `parse_expr.c`, `parse_clause.c`, `parse_relation.c`.
"""
