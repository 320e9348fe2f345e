"""The history of the built-in SQL databases: points in time from which a table or an app's objects can be restored.

`service`, `operations`, `leading` and `store` run in the daemon. `child` is the process that reads and writes the
databases, with `saving`, `app_restore` and `table_restore`. docs/design/sql.md describes the format.
"""

BUCKET = "_sql"

EMPTY_POINT = "empty"
"""The id of the point of a mesh that has no tables. It is not stored, and never expires."""

LEVEL = 31

PROBLEM = "sql:history-problem"
"""The internal secret with which the leader tells all nodes that its points fail."""
