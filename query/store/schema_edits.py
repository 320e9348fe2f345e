"""Changes of a schema that SQLite has no statement for: `sqlite_schema` is written, and read again.

Source: sqlite.org/lang_altertable.html, section 7.
"""

from __future__ import annotations

from consensus.fsm.sqlite_state import SqliteState


def edit_schema(state: SqliteState, old_name: str, **columns: str) -> None:
    """Change the row of a table or an index, within a batch; its pages stay as they are.

    So does `writable_schema`, which no rollback would bring back, and which `filling` relies on.
    """
    connection = state.connection
    was_writable = connection.pragma("writable_schema")
    connection.pragma("writable_schema", True)
    try:
        listed = ", ".join(f"{column} = ?" for column in columns)
        state.run(f"UPDATE sqlite_schema SET {listed} WHERE name = ?", (*columns.values(), old_name))
        connection.pragma("schema_version", connection.pragma("schema_version") + 1)
    finally:
        connection.pragma("writable_schema", was_writable)
    state.row("SELECT 1 FROM sqlite_schema")  # else the next statement is compiled while the old name is still taken
