"""Indexes with odd names, constants and expressions do the store no harm."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.session.sessions import Sessions
from tests.unit.query.clients import say
from tests.unit.query.store.script import Script
from tests.unit.query.store.test_maintenance import check_whole
from tests.unit.query.store.test_short_steps import keep, stored


@pytest.mark.parametrize(
    "index",
    [
        "ON t ((name || ' WHERE '))",
        "ON t ((name || ''') WHERE ('))",
        "ON t ((name || '''')) WHERE name <> ' WHERE '",
        "ON t (name) WHERE name <> ' ON {stored} '",
        "ON t (('c1'::text), ('it''s'::text))",
        "by_building ON t ((true))",
        "by_building ON t (name, (7))",
    ],
)
async def test_it_is_filled_as_any_other(tmp_path: Path, index: str) -> None:
    script = Script(tmp_path)
    stored(script).filling.large_rows = 10
    session = await Sessions(script.store).begin("freecloud", "freecloud", {})
    await say(session, "CREATE TABLE t (name text)")
    await say(session, "INSERT INTO t SELECT generate_series(1, 20)")
    ((table,),) = script.reader.execute("SELECT name FROM store.sqlite_schema WHERE name GLOB 't[0-9]*'")
    await say(session, f"CREATE INDEX {index.format(stored=table)}")
    unfilled = stored(script).filling.first()
    assert unfilled is not None
    await say(session, "UPDATE t SET name = 'new' WHERE name = '3'")
    await keep(script)
    check_whole(script, unfilled.name)
    await session.close()
    script.reader.close()
    script.store.close()


@pytest.mark.parametrize(
    ("keys", "is_stored"),
    [
        *((f"(length(replace(name, 'a', {new})))", len(new) < 4) for new in ("name", "'aa'", "'b'", "''")),
        (f"((name{' || name' * 16}))", True),
        (f"((name{' || name' * 17}))", False),
        (f"(name{', (name || name)' * 17})", False),
        (f"(name) WHERE name{' || name' * 17} <> ''", False),
    ],
)
async def test_sqlite_gets_no_key_that_may_outgrow_its_longest_text(
    tmp_path: Path, keys: str, *, is_stored: bool
) -> None:
    script = Script(tmp_path)
    session = await Sessions(script.store).begin("freecloud", "freecloud", {})
    await say(session, "CREATE TABLE t (name text)")
    await say(session, f"CREATE INDEX ON t {keys}")
    found = script.reader.execute("SELECT 1 FROM store.sqlite_schema WHERE name GLOB 'i[0-9]*'").fetchall()
    assert bool(found) == is_stored
    await session.close()
    script.reader.close()
    script.store.close()
