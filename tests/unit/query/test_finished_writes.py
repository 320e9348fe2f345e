"""A finished write frees its rows at once, because the SQL processes rarely collect all garbage."""

from __future__ import annotations

import gc
from pathlib import Path

from query.execution.uncommitted.changed_rows import ChangedRow
from tests.unit.query.clients import say, sessions_at


async def test_committed_rows_are_freed_without_the_garbage_collector(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE TABLE t AS SELECT 'old' AS word")
    session.state.tools.runner.turn_s = 60  # a restart in a thread would leave a traceback behind
    gc.disable()
    try:
        await say(session, "UPDATE t SET word = 'to be freed'")
        await say(session, "TABLE t")
        assert not [row for row in gc.get_objects() if type(row) is ChangedRow and row.values == ("to be freed",)]
    finally:
        gc.enable()
