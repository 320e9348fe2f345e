"""A unique index, or a key, on a large table: filled while others write, and unique when it has all rows."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from query.errors import SqlError
from query.session.ddl import definitions
from query.session.session import SqlSession
from query.store.maintenance import StoreMaintenance
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import refusal, say, sessions_at

ROWS = 20_000
INDEXES = "SELECT indexname FROM pg_indexes WHERE tablename = 'large' ORDER BY 1"


async def two_at_a_large_table(folder: Path, monkeypatch: pytest.MonkeyPatch) -> list[SqlSession]:
    monkeypatch.setattr(definitions, "AHEAD_ROWS_MIN", ROWS // 2)
    sessions = await sessions_at(folder, 2)
    await say(sessions[0], "CREATE TABLE large (id int NOT NULL, name text)")
    await say(sessions[0], f"INSERT INTO large SELECT n, 'p' || n FROM generate_series(1, {ROWS}) n")
    return sessions


def store_of(session: SqlSession) -> StandaloneStore:
    store = session.state.shared.access
    assert isinstance(store, StandaloneStore)
    return store


@pytest.mark.parametrize(
    ("text", "index", "wrong"),
    [
        ("CREATE UNIQUE INDEX named ON large (name)", "named", "(0, 'p5')"),
        ("ALTER TABLE large ADD PRIMARY KEY (id)", "large_pkey", "(5, '')"),
        ("ALTER TABLE large ADD UNIQUE (name, id), ADD UNIQUE (id)", "large_id_key", "(5, '')"),
    ],
)
async def test_others_write_while_it_is_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, index: str, wrong: str
) -> None:
    maker, writer = await two_at_a_large_table(tmp_path, monkeypatch)
    async with trio.open_nursery() as others:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(say, maker, text)
            while not await say(writer, INDEXES):  # noqa: ASYNC110 (nobody is told of it)
                await trio.sleep(0.01)
            assert "building" in str(await say(writer, INDEXES))
            await say(writer, f"INSERT INTO large VALUES ({ROWS + 1}, 'new')")
            others.start_soon(StoreMaintenance(store_of(maker).part).run)
        others.cancel_scope.cancel()
    assert "building" not in str(await say(writer, INDEXES))
    assert (index,) in await say(writer, INDEXES)
    assert await refusal(writer, f"INSERT INTO large VALUES {wrong}") == "23505"


async def test_equal_rows_refuse_it_and_nothing_is_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    maker, writer = await two_at_a_large_table(tmp_path, monkeypatch)
    await say(writer, "INSERT INTO large VALUES (0, 'p7')")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(StoreMaintenance(store_of(maker).part).run)
        with pytest.raises(SqlError, match="could not create unique index"):
            await say(maker, "CREATE UNIQUE INDEX named ON large (name)")
        nursery.cancel_scope.cancel()
    assert not await say(writer, INDEXES)


async def test_who_cancels_it_leaves_nothing_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    maker, writer = await two_at_a_large_table(tmp_path, monkeypatch)
    await say(maker, "SET statement_timeout = '50ms'")
    assert await refusal(maker, "CREATE UNIQUE INDEX named ON large (name)") == "57014"
    assert not await say(writer, INDEXES)
