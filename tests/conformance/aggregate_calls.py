"""Aggregates over a few interesting rows, answered by this database's library and by a real PostgreSQL."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import apsw
import psycopg

from query import types
from query.context.settings import DEFAULT_SETTINGS, StatementContext
from query.errors import SqlError
from query.functions import all as functions
from query.functions.library import Aggregate, Scalar
from query.types import Value
from query.values.codecs import codec_of
from query.values.keys import key_of
from tests.conformance.function_calls import TYPE_NAMES, Difference, quoted, written
from tests.conformance.function_values import FLOAT, VALUES

TRY = """
create or replace function pg_temp.attempt_query(query text) returns text language plpgsql as $$
declare answer text;
begin
    execute 'select case when v is null then ''NULL'' else ''='' || concat(v) end from (' || query || ') s (v)'
        into answer;
    return answer;
exception when others then return sqlstate;
end $$
"""


@dataclass(frozen=True, slots=True)
class Summary:
    """One of `pg_proc`'s aggregates, with the types it is called with."""

    name: str
    called: str
    arguments: tuple[int, ...]
    result: int
    is_ordered: bool  # WITHIN GROUP


@dataclass(frozen=True, slots=True)
class Call:
    summary: Summary
    rows: tuple[tuple[str | None, ...], ...]

    @property
    def query(self) -> str:
        """For PostgreSQL."""
        kinds = [TYPE_NAMES[kind] for kind in self.summary.arguments]
        rows = ", ".join(
            f"({place}{''.join(', ' + _literal(value) for value in row)})" for place, row in enumerate(self.rows)
        )
        names = [f"a{place}::{kind}" for place, kind in enumerate(kinds)]
        if self.summary.is_ordered:
            last = names.pop()
            called = f"{self.summary.called}({', '.join(self._direct())}) within group (order by {last})"
        else:
            called = f"{self.summary.called}({', '.join(names) if kinds else '*'})"
        columns = "".join(f", a{place}" for place in range(len(kinds)))
        nulls = ", ".join(["0", *("NULL" for _ in kinds)])
        return f"select {called} from (values {rows or f'({nulls})'}) t (n{columns}){'' if rows else ' where false'}"

    def _direct(self) -> list[str]:
        return (
            [f"{_literal(self.rows[0][0] if self.rows else '0.5')}::float8"] if len(self.summary.arguments) > 1 else []
        )


def _literal(value: str | None) -> str:
    return "NULL" if value is None else quoted(value)


def known_aggregates(connection: psycopg.Connection, pattern: str = "") -> list[Summary]:
    rows = connection.execute(
        """
        select quote_ident(p.proname), array(select typname::text from unnest(p.proargtypes) with ordinality a (t, n)
            join pg_type on pg_type.oid = a.t order by n), p.proargtypes::oid[], p.prorettype, aggkind <> 'n'
        from pg_proc p join pg_aggregate on aggfnoid = p.oid where pronamespace = 11 order by p.oid
        """
    ).fetchall()
    found = []
    for called, names, arguments, result, is_ordered in rows:
        name = f"{called}({','.join(names)})"
        if functions.find(name) is None or not re.search(pattern, name):
            continue
        chosen = tuple(types.TEXT if kind in (2276, 2283) else kind for kind in arguments)
        if set(chosen) <= set(TYPE_NAMES):
            is_polymorphic = result == 2283
            found.append(
                Summary(name, f"pg_catalog.{called}", chosen, types.TEXT if is_polymorphic else result, is_ordered)
            )
    return sorted(found, key=lambda summary: summary.name)


FRACTIONS = ["0", "1", "0.5", "0.25", "0.9", "0.3333", "2", "-1"]


def calls(summary: Summary, count: int, rng: random.Random) -> Iterator[Call]:
    for _ in range(count):
        size = rng.choice((0, 1, 1, 2, 2, 3, 4, 8, 20))
        # Numbers of like size, or any at all: with both extremes a sum says little about the rest.
        pools = [VALUES[kind] for kind in summary.arguments]
        if rng.random() < 0.5:
            pools = [FLOAT[:25] if pool in (VALUES[types.FLOAT4], VALUES[types.FLOAT8]) else pool for pool in pools]
        nulls = rng.choice((0, 0, 0.3))
        rows = [tuple(None if rng.random() < nulls else rng.choice(pool) for pool in pools) for _ in range(size)]
        if summary.is_ordered and len(summary.arguments) > 1:
            fraction = rng.choice(FRACTIONS)
            rows = [(fraction, *row[1:]) for row in rows]
        yield Call(summary, tuple(rows))


class Library:
    """Ours, in each way that the library knows: all must agree."""

    def __init__(self) -> None:
        self.connection = apsw.Connection(":memory:")

    def answer(self, call: Call) -> str:
        kinds = call.summary.arguments
        found = functions.find(call.summary.name)
        assert isinstance(found, Aggregate)
        try:
            rows = [tuple(map(_stored, row, kinds, strict=False)) for row in call.rows]
            if call.summary.is_ordered:
                key = key_of(kinds[-1])
                rows.sort(key=lambda row: b"\xff" if row[-1] is None else b"\0" + key(row[-1]))
            answers = {self._shown(value, call) for value in self._answers(found, rows, kinds)}
            return " or ".join(sorted(answers))
        except SqlError as error:
            return error.sqlstate

    def _answers(self, found: Aggregate, rows: Sequence[tuple[Value, ...]], kinds: tuple[int, ...]) -> Iterator[Value]:
        if found.text:
            yield self._select((found.text,), rows, len(kinds))[0]
        if found.parts:
            assert found.finish is not None
            values = self._select(found.parts, rows, len(kinds))
            yield None if None in values else found.finish.call(*values)
        if found.make is not None:
            accumulator = found.make(*_told(found, kinds))
            for row in rows:
                if not (found.strict and None in row):
                    accumulator.step(*row)
            yield accumulator.final()

    def _select(self, texts: Sequence[str], rows: Sequence[tuple[Value, ...]], width: int) -> tuple[Value, ...]:
        names = [f"a{place}" for place in range(width)]
        self.connection.execute(f"DROP TABLE IF EXISTS t; CREATE TEMP TABLE t ({', '.join(names or ['a'])})")
        marks = ", ".join("?" * (width or 1))
        self.connection.executemany(f"INSERT INTO t VALUES ({marks})", [row or (None,) for row in rows])
        selected = ", ".join(text.format(*names) for text in texts)
        answer: tuple[Value, ...] = next(iter(self.connection.execute(f"SELECT {selected} FROM t")))
        return answer

    def _shown(self, value: Value, call: Call) -> str:
        assert value is None or type(value) in (int, float, str, bytes), f"{value!r} is no stored form"
        return "NULL" if value is None else "=" + written(value, call.summary.result)


def _told(found: Aggregate | Scalar, kinds: tuple[int, ...]) -> list[object]:
    first: list[object] = [StatementContext()] if found.momentary else []
    return [*first, kinds] if found.typed else first


def _stored(text: str | None, kind: int) -> Value:
    return None if text is None else codec_of(kind).read_text(text, -1, DEFAULT_SETTINGS)


def differences(connection: psycopg.Connection, asked: Sequence[Call]) -> list[Difference]:
    connection.execute(TRY)
    ours = Library()
    found = []
    for start in range(0, len(asked), 500):
        batch = asked[start : start + 500]
        rows = connection.execute(
            "select pg_temp.attempt_query(q) from unnest(%s::text[]) with ordinality a (q, n) order by n",
            ([call.query for call in batch],),
        ).fetchall()
        for call, (theirs,) in zip(batch, rows, strict=True):
            answer = ours.answer(call)
            if call.summary.result == types.BPCHAR:
                theirs = theirs.rstrip(" ")
            if answer != theirs:
                found.append(Difference(call.query, answer, theirs))
    return found
