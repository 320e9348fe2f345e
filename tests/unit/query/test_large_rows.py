"""Rows, and schemas, that are larger than an entry of the ledger; and heavy rows, of which a step changes few."""

from __future__ import annotations

import tracemalloc
from collections.abc import AsyncIterator, Generator
from contextlib import asynccontextmanager
from functools import partial
from hashlib import md5
from pathlib import Path

import pytest

from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context
from mesh.errors import ProtocolError
from query.errors import SqlError
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.store.entries import JOINED, SQL, Commit, Fragment
from query.values.texts import read_bytea
from tests.unit.query.clients import ask, say
from tests.unit.query.store.script import Script
from tests.unit.query.store.test_short_steps import pages_read, stored
from tests.unit.query.test_limits import ask as ask_by_wire
from tests.unit.query.test_limits import node_with

MIB = 1024 * 1024
STEP_PAGES = 1500
"""The heavy rows have 5,000."""


@pytest.fixture
def script(tmp_path: Path) -> Generator[Script]:
    script = Script(tmp_path)
    yield script
    script.reader.close()
    script.store.close()


@asynccontextmanager
async def with_a_table(script: Script) -> AsyncIterator[SqlSession]:
    session = await Sessions(script.store).begin("freecloud", "freecloud", {})
    await say(session, "CREATE TABLE t (id int PRIMARY KEY, body text, note text)")
    yield session
    await session.close()


@pytest.mark.parametrize("size", [MIB - 2000, MIB - 1050, MIB, 3 * MIB, 16 * MIB - 100])
async def test_a_large_row_among_small_ones(script: Script, size: int) -> None:
    async with with_a_table(script) as session:
        await say(session, f"INSERT INTO t VALUES (1, 'a'), (2, lpad('', {size}, 'seventy')), (3, 'c')")
        await say(session, "UPDATE t SET id = 4 - id, body = upper(body)")
        await say(session, "INSERT INTO t SELECT 4, body FROM t WHERE id = 2")
        large = ("SEVENTY" * (size // 7 + 1))[:size]
        wanted = [(md5(text.encode(), usedforsecurity=False).hexdigest(),) for text in ("C", large, "A", large)]
        assert await say(session, "SELECT md5(body) FROM t ORDER BY id") == wanted
        assert script.reader.execute("SELECT size FROM staged_bytes").get == 0


async def test_a_schema_that_is_larger_than_an_entry_is_one_transaction(script: Script) -> None:
    async with with_a_table(script) as session:
        await say(session, "BEGIN")
        for number in range(7):
            await say(session, f"CREATE TABLE t{number} (id serial, body text DEFAULT '{'x' * 200_000}')")
            await say(session, f"INSERT INTO t{number} DEFAULT VALUES")
        await say(session, "COMMIT")
        assert await say(session, "SELECT id, length(body), nextval('t6_id_seq') FROM t6") == [(1, 200_000, 2)]


async def test_what_was_read_counts_though_a_large_row_comes_first(script: Script) -> None:
    async with with_a_table(script) as session:
        other = await Sessions(script.store).begin("freecloud", "freecloud", {})
        await say(session, "BEGIN ISOLATION LEVEL SERIALIZABLE")
        await say(session, f"INSERT INTO t SELECT count(*), repeat('x', {2 * MIB}) FROM t")
        await say(other, "INSERT INTO t VALUES (7)")
        with pytest.raises(SqlError, match="could not serialize"):
            await say(session, "COMMIT")
        assert script.reader.execute("SELECT size FROM staged_bytes").get == 0
        await other.close()


async def test_a_row_has_an_end(tmp_path: Path) -> None:
    async with node_with(tmp_path) as node:
        client, _ = await node.connect("create table t (body text, note text)")
        async with node.refusing("54000", "limit.sql-row"):
            await ask_by_wire(client, f"insert into t values (repeat('x', {16 * MIB}))")
        await ask_by_wire(client, f"insert into t values (repeat('x', {9 * MIB}))")
        async with node.refusing("54000", "limit.sql-row"):
            await ask_by_wire(client, "update t set note = body")
        await ask_by_wire(client, "update t set note = body, body = null")


async def test_definitions_have_an_end(tmp_path: Path) -> None:
    async with node_with(tmp_path) as node:
        client, _ = await node.connect()
        async with node.refusing("54000", "limit.sql-definitions"):
            await ask_by_wire(client, f"create view v as select '{'x' * 300_000}'")
        await ask_by_wire(client, f"create table t (body text default '{'x' * 250_000}')")
        async with node.refusing("54000", "limit.sql-definitions"):
            await ask_by_wire(client, ";".join(f"create table t{n} (like t including all)" for n in range(70)))


def test_fragments_count_only_if_all_are_there(script: Script) -> None:
    name = bytes(16)
    fragment = SQL.encode(Fragment(name, 0, JOINED.encode(Commit((), ())), is_last=False))
    script.store.apply(fragment)
    with pytest.raises(ProtocolError, match="lacks its last fragment"):
        script.commit(staged=name)


def test_bytes_are_read_in_a_few_times_their_own_memory() -> None:
    text = "\\x" + "ab" * MIB
    tracemalloc.start()
    try:
        assert len(read_bytea(text)) == MIB
        with pytest.raises(SqlError, match="odd number of digits"):
            read_bytea(text + "a")
        assert tracemalloc.get_traced_memory()[1] < 10 * MIB
    finally:
        tracemalloc.stop()


def count_pages(script: Script, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Gets the pages that each step of an entry reads from now on."""
    pages, tables = list[int](), stored(script)
    run, steps = tables.run, tables.steps

    def counted_run(payload: bytes, context: Context) -> Result:
        results: list[Result] = []
        pages.append(pages_read(script, lambda: results.append(run(payload, context))))
        return results[0]

    def counted_steps(payload: bytes, context: Context) -> Generator[None, None, Result]:
        step = partial(next, steps(payload, context))
        try:
            while True:
                pages.append(pages_read(script, step))
                yield
        except StopIteration as end:
            result: Result = end.value
            return result

    monkeypatch.setattr(tables, "run", counted_run)
    monkeypatch.setattr(tables, "steps", counted_steps)
    return pages


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("text", "left"),
    [
        ("DELETE FROM t WHERE id > 1", (1, 1)),
        ("UPDATE t SET id = id + 1", (40, 41)),
        ("ALTER TABLE t ALTER note TYPE int USING 1", (40, 40)),
        ("TRUNCATE t", (0, None)),
    ],
)
async def test_heavy_rows_are_changed_a_few_at_a_time(
    script: Script, monkeypatch: pytest.MonkeyPatch, text: str, left: tuple[int, int | None]
) -> None:
    async with with_a_table(script) as session:
        await say(session, f"INSERT INTO t SELECT generate_series(1, 40), repeat('x', {MIB // 2})")
        pages = count_pages(script, monkeypatch)
        await ask(session, await session.prepare(text, ()))
        while (name := stored(script).leaving.first()) is not None:
            with script.store.part.batch():
                pages.append(pages_read(script, partial(stored(script).leaving.remove_some, name)))
        assert max(pages) < STEP_PAGES
        assert await say(session, "SELECT count(*), max(id) FROM t") == [left]
