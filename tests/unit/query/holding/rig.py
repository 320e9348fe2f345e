"""A store with real holders, a sharded table `t`, and a whole table `w` that must always have the same rows."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import apsw
import msgpack

from query.catalog.catalog_reader import CatalogReader
from query.catalog.definitions import Table
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.shards.keys import shard_function
from query.shards.messages import Comparison, Page, Poll, Report, Scan, Unusable
from query.shards.snapshot import buffer_size, read_table
from query.store import equal_values
from query.store.columns import compared
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import say

ALL = range(1024)
COLUMNS = "id int PRIMARY KEY, k int NOT NULL, v text"


class Rig:
    def __init__(self, store: StandaloneStore, session: SqlSession) -> None:
        self.store, self.session, self.holders = store, session, store.holders
        self.reader = store.connect()
        equal_values.provide(self.reader)

    async def create(self, columns: str = COLUMNS, key: str = "k") -> None:
        await say(self.session, f"CREATE TABLE t ({columns}) WITH (shard_key = {key})")
        await say(self.session, f"CREATE TABLE w ({columns})")

    async def both(self, *statements: str) -> None:
        """Run statements on both tables, which "@" stands for, in one transaction."""
        await say(self.session, "BEGIN")
        for statement in statements:
            for name in "tw":
                await say(self.session, statement.replace("@", name))
        await say(self.session, "COMMIT")

    async def fill(self, first: int, last: int, width: int = 10) -> None:
        await self.both(f"INSERT INTO @ SELECT g, g, repeat('v', {width}) FROM generate_series({first}, {last}) g")

    def place(self, *holders: str, shards: Iterable[int] = ALL) -> None:
        self.holders.move(shards, holders)
        self.store.drain()

    @property
    def marks(self) -> int:
        return buffer_size(self.reader)[0]

    def snapshot(self) -> apsw.Connection:
        """Return a connection that keeps seeing the store as it is now."""
        connection = self.store.connect()
        connection.execute("BEGIN; SELECT * FROM changed").fetchall()
        return connection

    def table(self, name: str = "t", reader: apsw.Connection | None = None) -> Any:
        objects = CatalogReader().read(reader or self.reader).objects.values()
        return next(one for _, one in objects if isinstance(one, Table) and one.name == name)

    def ask(self, holder: str, request: object) -> Any:
        return self.holders.ask(holder, request, 60).result()

    def poll(self, holder: str) -> Report:
        """Let one holder do its work, and return its report."""
        self.ask(holder, Poll(0, 0))
        service = self.holders.service(holder)
        assert service.wait(60)
        return service.report(holder)

    def request(self, shards: Iterable[int] = ALL, reader: apsw.Connection | None = None, **fields: Any) -> Scan:
        table = self.table("t", reader)
        scope = read_table(reader or self.reader, table.oid).scope(shards)
        return Scan(scope, tuple(column.number for column in table.columns), **fields)

    def scan(self, holder: str, request: Scan) -> list[list[Any]] | Unusable:
        """Return the rows of all pages."""
        rows: list[list[Any]] = []
        while isinstance(page := self.ask(holder, request), Page):
            rows += msgpack.unpackb(page.rows)
            if page.is_last:
                assert [row[0] for row in rows] == sorted({row[0] for row in rows})
                return rows
            request = replace(request, after=(rows[-1][0], rows[-1][1]))
        assert isinstance(page, Unusable)
        return page

    def check(self, holder: str, shards: Iterable[int] = ALL, reader: apsw.Connection | None = None) -> Unusable | None:
        """Assert that the holder's unmarked rows and the buffer are the rows of `w`, or return the holder's refusal."""
        reader, wanted = reader or self.reader, set(shards)
        held = self.scan(holder, self.request(sorted(wanted), reader))
        if isinstance(held, Unusable):
            return held
        table, whole = self.table("t", reader), self.table("w", reader)
        shard_of = shard_function(table)

        def stored(oid: int) -> Counter[tuple[Any, ...]]:
            rows = (row[2:] for row in reader.execute(f"SELECT * FROM t{oid}"))
            return Counter(row for row in rows if shard_of(row[table.shard_key - 1]) in wanted)

        marked = set(reader.execute("SELECT id, shard FROM shard_marks WHERE oid = ?", (table.oid,)))
        found = stored(table.oid) + Counter(tuple(row[3:]) for row in held if (row[0], row[1]) not in marked)
        assert found == stored(whole.oid)
        return None


@asynccontextmanager
async def rig_in(folder: Path, holders: int = 2) -> AsyncIterator[Rig]:
    with closing(StandaloneStore(folder, holders)) as store:
        rig = Rig(store, await Sessions(store).begin("freecloud", "freecloud", {}))
        with closing(rig.reader):
            yield rig


def comparison(column: int, operator: str, *values: Any) -> Comparison:
    return Comparison(column, operator, msgpack.packb(values))


TYPED_COLUMNS = """id int PRIMARY KEY, body text UNIQUE, bytes bytea, price numeric(9, 2) UNIQUE, exact numeric UNIQUE,
    ratio float8 UNIQUE, span interval UNIQUE, document jsonb UNIQUE, big bigint, list int[]"""

TYPED_ROWS = r"""
    (1, '', '', 0, 0, '-0', '1 day', '[1.0]', -9223372036854775807, '{}'),
    (2, 'it''s "ä" \ 😀 ' || chr(1) || chr(10), '\x00ff', -1.5, 1.50, 'NaN', '25 hours', '{"a": 2.50}', 0, '{1,NULL}'),
    (3, repeat('long', 2000) || 'a', '\x01', 'NaN', 'NaN', 3, '1 month', '"x"', 9223372036854775807, NULL),
    (4, repeat('long', 2000) || 'b', NULL, 7, -1e30, '-Infinity', '-1 second', 'null', 5, '{{1},{2}}'),
    (5, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)"""


async def check_values_and_filters(rig: Rig, holder: str) -> None:
    """Assert that values come back unchanged, that no filter loses a row, and that a key finds hardly any other."""
    await rig.create(TYPED_COLUMNS, "id")
    await rig.both(f"INSERT INTO @ VALUES {TYPED_ROWS}")
    rig.place(holder)
    assert rig.marks == 0 and rig.check(holder) is None
    whole, reader = rig.table("w"), rig.reader

    def found(column: int, operator: str, value: Any) -> set[int]:
        rows = rig.scan(holder, rig.request(comparisons=(comparison(column, operator, value),)))
        assert isinstance(rows, list)
        return {row[3] for row in rows}

    for column in whole.columns:
        name, key = f"c{column.number}", compared(column, f"c{column.number}")
        for number, value, form in list(reader.execute(f"SELECT c1, {name}, {key} FROM t{whole.oid} WHERE c1 < 5")):
            for operator in ("<", "<=", ">", ">=", "in"):
                matching = reader.execute(f"SELECT c1 FROM t{whole.oid} WHERE {name} {operator} (?)", (value,))
                assert found(column.number, operator, value) >= {row[0] for row in matching}, (column, operator)
            if value is not None:
                assert {number} <= found(column.number, "key", form) <= ({3, 4} if name == "c2" else set()) | {number}
    assert (found(6, "key", 0), found(6, "in", 3), found(4, "in", 700.0)) == ({1}, {3}, {4})
    assert rig.scan(holder, replace(rig.request(comparisons=(comparison(0, "in", 2),)), columns=(99, 0, 1)))[0][3:] == [
        None,
        2,
        2,
    ]


async def run_history(rig: Rig, holders: Sequence[str], seed: int, steps: int) -> Counter[str]:
    """Mix writes, definitions, rounds, moves and stops. After each step, compare a holder at a random snapshot."""
    rng, outcomes, stopped = random.Random(seed), Counter[str](), set[str]()
    await rig.create()
    await rig.fill(1, 40)
    rig.place(*holders[:2])
    readers = [rig.snapshot()]
    for step in range(steps):
        choice, holder = rng.random(), rng.choice(holders)
        if choice < 0.3:
            await rig.both(random_statement(rng, step))
        elif choice < 0.4:
            rig.holders.move(range(rng.randrange(4), 1024, rng.choice((2, 4))), rng.sample(holders, 2))
        elif choice < 0.46:
            for name in stopped:
                rig.store.start_holder(name)
            stopped = set() if stopped else {holder}
            for name in stopped:
                rig.store.stop_holder(name)
        elif choice < 0.6 and holder not in stopped:
            rig.poll(holder)
        else:
            rig.store.step_shards()
        if rng.random() < 0.3:
            readers.append(rig.snapshot())
            if len(readers) > 4:
                readers.pop(0).close()
        for name in set(holders) - stopped:
            if complete := rig.holders.service(name).report(name).complete:
                outcomes["refused" if rig.check(name, complete, rng.choice([*readers, None])) else "read"] += 1
    for reader in readers:
        reader.close()
    return outcomes


def random_statement(rng: random.Random, step: int) -> str:
    some = f"id % {rng.randint(2, 6)} = {rng.randrange(2)}"
    statements = {
        f"INSERT INTO @ (id, k) SELECT g, g % 50 FROM generate_series({100 + 10 * step}, {109 + 10 * step}) g": 6,
        f"UPDATE @ SET v = 'step {step}' WHERE {some}": 6,
        f"UPDATE @ SET k = k # {rng.randint(1, 3)} WHERE {some}": 8,
        f"DELETE FROM @ WHERE id % 7 = {rng.randrange(7)}": 3,
        f"ALTER TABLE @ ADD COLUMN added{step} int": 1,
        f"ALTER TABLE @ ADD COLUMN added{step} int DEFAULT {step}": 1,
        "CREATE INDEX ON @ (v, k)": 1,
        "TRUNCATE @": 1,
    }
    return rng.choices(list(statements), list(statements.values()))[0]
