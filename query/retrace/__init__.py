"""Which of its errors a query ends in: on small tables it is gone through once more, in PostgreSQL's order.

`verdict.retrace` is the way in. No row of an answer comes from here. Why: docs/design/sql.md.
"""
