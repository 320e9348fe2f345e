"""Error-order emulation: re-evaluate a query in PostgreSQL's order to find which error, if any, it would raise.

This applies only to small tables and never produces result rows. The entry point is `query.retrace.emulation.retrace`,
and docs/design/sql.md gives the rationale.
"""
