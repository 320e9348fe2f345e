"""Definitions as PostgreSQL spells them: with each column's relation, each constant's type, and implied casts.

The catalog keeps them as they were written (`query.parse.written`). Here that text is bound once more, and written
by what it means. What has no spelling here raises 0A000, and `query.system.written` shows the catalog's text instead.

Source: PostgreSQL 15, `ruleutils.c`.
"""
