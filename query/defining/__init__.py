"""Plan DDL statements, as pure functions from a catalog and a statement to catalog changes.

The entry point is `query.defining.plan.plan_definition`. This package reads and writes no rows. It returns such work as
steps, which the session executes like ordinary statements.
"""
