"""Edits `sqlite_schema` directly, for schema changes that SQLite has no statement for.

Source: sqlite.org/lang_altertable.html, section 7.
"""

from __future__ import annotations

from consensus.fsm.sqlite_state import SqliteState


def edit_schema(state: SqliteState, old_name: str, **columns: str) -> None:
    """Update a table's or index's row in `sqlite_schema` without touching its pages. Call in a write transaction.

    `writable_schema` is restored afterwards, because a rollback would not restore it and index backfills rely on it.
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
    state.row("SELECT 1 FROM sqlite_schema")  # reload now, or the next statement would still see the old name
