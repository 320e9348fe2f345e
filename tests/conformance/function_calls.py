"""Calls of functions over interesting values, answered by this database's library and by a real PostgreSQL.

Every function of the library is called by its number in `pg_proc`, so that each operator and cast is as well. What
differs is a value or an SQLSTATE; the words of errors are not compared.

    python -m tests.conformance.function_calls [--server CONNINFO] --each 5000 --seed 7 --only regexp
"""

from __future__ import annotations

import argparse
import random
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import apsw
import psycopg

from query import types
from query.context.settings import DEFAULT_SETTINGS, Settings, StatementContext
from query.errors import SqlError
from query.functions import all as functions
from query.functions import keywords
from query.functions.library import Inline, Rows, Scalar
from query.system import locks, object_rows, objects, privileges, sequences, session_facts, sizes
from query.types import Value
from query.values.codecs import codec_of
from query.values.records import record_text
from tests.conformance.function_values import ARGUMENTS, NOT_COMPARED, VALUES
from tests.conformance.more_values import MORE_ARGUMENTS, MORE_NAMES
from tests.postgres import asked_database

TRY = """
create or replace function pg_temp.attempt(expression text, rows boolean) returns text language plpgsql as $$
declare answer text;
begin
    if rows then
        execute 'select coalesce(string_agg(case when v is null then ''NULL'' else concat(v) end, ''|''), ''none'')
            from (select ' || expression || ' as v limit 30) s' into answer;
    else
        execute 'select case when v is null then ''NULL'' else ''='' || concat(v) end from (select '
            || expression || ' as v offset 0) s' into answer;
    end if;
    return answer;
exception when others then return sqlstate;
end $$
"""


@dataclass(frozen=True, slots=True)
class Function:
    """One of `pg_proc`'s that the library knows."""

    name: str  # the library's
    called: str  # as SQL calls it, with its schema
    arguments: tuple[int, ...]
    result: int
    variadic: bool  # of any types
    packed: bool  # the last argument is an array of those that SQL gives one by one
    returns_set: bool


@dataclass(frozen=True, slots=True)
class Call:
    function: Function
    arguments: tuple[str | None, ...]  # as text; None: NULL
    types: tuple[int, ...]

    @property
    def expression(self) -> str:
        """For PostgreSQL."""
        written = (
            f"{'NULL' if text is None else quoted(text)}::{TYPE_NAMES[type_]}"
            for text, type_ in zip(self.arguments, self.types, strict=True)
        )
        texts = list(written)
        if self.function.packed:
            texts[-1] = f"VARIADIC {texts[-1]}"
        return f"{self.function.called}({', '.join(texts)})"


TYPE_NAMES = {
    types.BOOL: "bool", types.BYTEA: "bytea", types.CHAR: '"char"', types.NAME: "name", types.INT8: "int8",
    types.INT2: "int2", types.INT4: "int4", types.TEXT: "text", types.OID: "oid", types.FLOAT4: "float4",
    types.FLOAT8: "float8", types.BPCHAR: "bpchar", types.VARCHAR: "varchar", types.NUMERIC: "numeric",
    types.UUID: "uuid", types.INET: "inet", types.CIDR: "cidr", 1009: "text[]",
    **MORE_NAMES,
}  # fmt: skip
OF_SESSIONS = [
    family.LIBRARY for family in (keywords, locks, object_rows, objects, privileges, sequences, session_facts, sizes)
]
"""Functions that answer from a catalog, of the session that asks, or in rows whose types are not known here."""

REFUSED = "0A000"
"""What is answered to what this database does not do; that is honest, and no difference."""

ANY = 2276
ANY_ARRAY, ANY_ELEMENT = (2277, 5078), (2283, 5077, 2776, 5079)
"""Pseudotypes: all of a call stand for the same type."""


def quoted(text: str) -> str:
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def known_functions(connection: psycopg.Connection, pattern: str = "") -> list[Function]:
    """What both have, sorted by name."""
    rows = connection.execute(
        """
        select p.prosrc, quote_ident(p.proname),
            array(select typname::text from unnest(p.proargtypes) with ordinality a (t, n)
                join pg_type on pg_type.oid = a.t order by n),
            p.proargtypes::oid[], p.prorettype, p.provariadic = 2276,
            p.provariadic not in (0, 2276), p.proretset
        from pg_proc p where pronamespace = 11 and prokind = 'f' and prorettype <> 2281 order by p.oid
        """
    ).fetchall()
    found = []
    for source, called, names, arguments, result, variadic, packed, returns_set in rows:
        signature = f"{called.strip(chr(34))}({','.join(names)})"
        name = signature if functions.find(signature) else source
        if not source and name != signature:
            continue
        if (
            not set(arguments) <= {*TYPE_NAMES, ANY, *ANY_ARRAY, *ANY_ELEMENT}
            or name in NOT_COMPARED
            or any(name in library.known for library in OF_SESSIONS)
            or not re.search(pattern, signature + name)
        ):
            continue
        known = functions.find(name)
        if known is not None and not (isinstance(known, Rows) and known.defined):
            found.append(
                Function(name, f"pg_catalog.{called}", tuple(arguments), result, variadic, packed, returns_set)
            )
    return sorted(found, key=lambda function: (function.name, function.arguments))


def calls(function: Function, count: int, rng: random.Random) -> Iterator[Call]:
    """So many calls, among them one with a NULL; all there are if there are fewer."""
    seen = set()
    for _ in range(count):
        kinds = list(function.arguments)
        if function.variadic:
            kinds = kinds[:-1] + [rng.choice(list(TYPE_NAMES)[:-1]) for _ in range(rng.randrange(1, 4))]
        array = rng.choice((1007, 1007, 1009, 1231, 1182))
        kinds = [array if k in ANY_ARRAY else types.ELEMENT_OF[array] if k in ANY_ELEMENT else k for k in kinds]
        arguments: list[str | None] = []
        for place, type_ in enumerate(kinds):
            pool = ARGUMENTS.get(function.name, {}).get(place) or MORE_ARGUMENTS.get((function.name, place))
            pool = pool or VALUES[type_ if type_ != ANY else types.TEXT]
            arguments.append(None if rng.random() < 0.02 else rng.choice(pool))
        chosen = tuple(types.TEXT if type_ == ANY else type_ for type_ in kinds)
        if (key := (chosen, tuple(arguments))) not in seen:
            seen.add(key)
            yield Call(function, tuple(arguments), chosen)


class Library:
    """Ours: in SQLite where the library says so, else called as it is."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.connection = apsw.Connection(":memory:")
        self.connection.pragma("case_sensitive_like", True)
        self.texts: dict[str, str] = {}

    def answer(self, call: Call) -> str:
        """The same text that `attempt` gives."""
        try:
            arguments = [
                None if text is None else codec_of(type_).read_text(text, -1, self.settings)
                for text, type_ in zip(call.arguments, call.types, strict=True)
            ]
            found = functions.find(call.function.name)
            if isinstance(found, Rows):
                return self._rows(found, call, arguments)
            assert isinstance(found, Inline | Scalar)
            answers = set()
            if isinstance(found, Inline):
                answers.add(self._written(self._inline(found, call, arguments), call))
            function = found if isinstance(found, Scalar) else found.in_python
            if function is not None:
                answers.add(self._written(apply(function, arguments, call.types, self.settings), call))
            return " or ".join(sorted(answers))
        except SqlError as error:
            return error.sqlstate

    def _written(self, value: Value, call: Call) -> str:
        assert value is None or type(value) in (int, float, str, bytes), f"{value!r} is no stored form"
        return "NULL" if value is None else "=" + written(value, result_of(call), self.settings)

    def _rows(self, found: Rows, call: Call, arguments: Sequence[Value]) -> str:
        if found.strict and None in arguments:
            return "none"
        rows = []
        for row in found.call(*told(found, call.types, self.settings), *arguments):
            if call.function.result == types.RECORD:
                rows.append(record_text([None if value is None else str(value) for value in row]))
            else:
                rows.append("NULL" if row[0] is None else written(row[0], result_of(call), self.settings))
            if len(rows) == 30:
                break
        return "|".join(rows) if rows else "none"

    def _inline(self, found: Inline, call: Call, arguments: Sequence[Value]) -> Value:
        name = call.function.name
        text = self.texts.get(name)
        if text is None:
            places = [f"?{place}" for place in range(1, len(arguments) + 1)]
            if (otherwise := found.otherwise) is not None:
                kinds = call.types

                def call_otherwise(*values: Value) -> Value:
                    return apply(otherwise, values, kinds, self.settings)

                self.connection.create_scalar_function("f_" + name, call_otherwise, len(arguments))
            text = "SELECT " + found.text.format(*places, otherwise=f"f_{name}({', '.join(places)})")
            self.texts[name] = text
        value: Value = self.connection.execute(text, tuple(arguments)).get
        return value


def result_of(call: Call) -> int:
    """The type of the answer; that of the arguments decides where it is a pseudotype."""
    result = call.function.result
    if result not in (*ANY_ARRAY, *ANY_ELEMENT):
        return result
    pairs = zip(call.function.arguments, call.types, strict=False)
    array = next(
        kind if pseudo in ANY_ARRAY else types.ARRAY_OF[kind]
        for pseudo, kind in pairs
        if pseudo in (*ANY_ARRAY, *ANY_ELEMENT)
    )
    return array if result in ANY_ARRAY else types.ELEMENT_OF[array]


def told(function: Scalar | Rows, kinds: tuple[int, ...], settings: Settings) -> list[object]:
    first: list[object] = [StatementContext(settings, random=random.Random(1))] if function.momentary else []
    return [*first, kinds] if function.typed else first


def apply(function: Scalar, arguments: Sequence[Value], kinds: tuple[int, ...], settings: Settings) -> Value:
    if function.strict and None in arguments:
        return None
    return function.call(*told(function, kinds, settings), *arguments)


def written(value: Value, type_: int, settings: Settings = DEFAULT_SETTINGS) -> str:
    return codec_of(type_).write_text(value, -1, settings)


def set_styles(connection: psycopg.Connection, settings: Settings) -> None:
    """Have the server read and write times as our side does."""
    styles = {
        "timezone": settings.time_zone,
        "datestyle": f"{settings.date_style}, {settings.date_order}",
        "intervalstyle": settings.interval_style,
    }
    for name, value in styles.items():
        connection.execute("select set_config(%s, %s, false)", (name, value))


@dataclass(frozen=True, slots=True)
class Difference:
    expression: str
    ours: str
    theirs: str


def differences(
    connection: psycopg.Connection, asked: Sequence[Call], settings: Settings = DEFAULT_SETTINGS
) -> list[Difference]:
    """Those that the two answer otherwise."""
    connection.execute(TRY)
    set_styles(connection, settings)
    connection.execute("set statement_timeout = '60s'")
    ours = Library(settings)
    found = []
    for start in range(0, len(asked), 500):
        batch = asked[start : start + 500]
        rows = connection.execute(
            "select pg_temp.attempt(e, r) from unnest(%s::text[], %s::bool[]) with ordinality a (e, r, n) order by n",
            ([call.expression for call in batch], [call.function.returns_set for call in batch]),
        ).fetchall()
        for call, (theirs,) in zip(batch, rows, strict=True):
            answer = ours.answer(call)
            if call.function.name == "bpchar":
                theirs = theirs.rstrip(" ")  # which our stored form doesn't have
            if answer != theirs:
                found.append(Difference(call.expression, answer, theirs))
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description="Compare the library of functions with a PostgreSQL.")
    parser.add_argument("--server", metavar="CONNINFO", help="where functions may be made; without: its own")
    parser.add_argument("--each", type=int, default=1000, help="how often each function is called")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default="", help="a regular expression for the functions' signatures and names")
    chosen = parser.parse_args()
    rng = random.Random(chosen.seed)
    with asked_database(chosen.server) as conninfo, psycopg.connect(conninfo, autocommit=True) as connection:
        asked = [call for found in known_functions(connection, chosen.only) for call in calls(found, chosen.each, rng)]
        found = differences(connection, asked)
    wrong = [difference for difference in found if difference.ours != REFUSED]
    for difference in wrong:
        print(f"{difference.expression}\n    here {difference.ours}, there {difference.theirs}")
    print(f"{len(asked)} calls, {len(found) - len(wrong)} refused by name, {len(wrong)} answered otherwise")
    return int(bool(wrong))


if __name__ == "__main__":
    raise SystemExit(main())
