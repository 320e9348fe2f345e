"""Braces in a client's names and strings are never treated as format fields."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from tests.unit.query.clients import say, sessions_at


@pytest.mark.parametrize("name", ["{", "{0:>999999999}", "{1}"])
@pytest.mark.parametrize("statement", ["ALTER TABLE t ADD UNIQUE ({0})", "CREATE UNIQUE INDEX ON t ({0})"])
async def test_a_refused_key_names_its_columns_as_they_are(tmp_path: Path, name: str, statement: str) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, f'CREATE TABLE t ("{name}" int)')
    await say(session, "INSERT INTO t VALUES (7), (7)")
    with pytest.raises(SqlError) as refused:
        await say(session, statement.replace("{0}", f'"{name}"'))
    assert (refused.value.sqlstate, refused.value.detail) == ("23505", f'Key ("{name}")=(7) is duplicated.')


@pytest.mark.parametrize("text", ["{", "{0}", "{9}", "}"])
async def test_aggregates_go_by_the_order_that_is_written(tmp_path: Path, text: str) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    columns = f"string_agg(b, ',' ORDER BY '{text}' || b DESC), max(b ORDER BY '{text}')"
    assert await say(session, f"SELECT {columns} FROM (VALUES ('x'), ('y')) t (b)") == [("y,x", "y")]
