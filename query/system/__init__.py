"""`pg_catalog`, `information_schema`, and the system information functions.

`query.system.all.find` returns the function that computes a table's rows from the catalog, and
`query.execution.reading.system_tables` exposes them to SQLite. `query.system.names` resolves and prints object names,
and `query.system.ddl_text` prints definitions.

No rows are stored, so a session that queries no system table pays nothing for them.
"""
