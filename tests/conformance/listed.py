"""Compares each operator, and each documented function, with PostgreSQL in a hundred statements.

python -m tests.conformance.listed [--each 100] [--seed 1] [--only REGEXP]

Both are asked by their sockets. Arguments are constants, which are computed when a statement is understood, or columns.
"""

from __future__ import annotations

import argparse
import re
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random

import psycopg
import trio

from query.functions.all import find
from tests.conformance.function_calls import ANY, ANY_ARRAY, ANY_ELEMENT, REFUSED, TYPE_NAMES, Function, calls, quoted
from tests.conformance.listed_forms import FORMS, OBJECTS, POOLS
from tests.conformance.mirrored import PLAIN_SETTINGS, Answer, Asked, answer_of
from tests.conformance.served_sessions import DATABASE, USER, serving_sessions
from tests.postgres import asked_database
from tests.tools.sql_page import listed_functions

REFUSED_SHARE_MAX = 0.05
ROWS = 4

SIGNATURES = """
    select called, kind, prosrc, proname || '(' || array_to_string(array(
            select typname from unnest(proargtypes) with ordinality a (t, n) join pg_type on oid = t order by n
        ), ',') || ')', proargtypes::oid[], prorettype, provariadic = 2276, provariadic not in (0, 2276), proretset
    from (
        select proname, coalesce(aggkind, prokind)::text, oid from pg_proc left join pg_aggregate on aggfnoid = oid
        union all select oprname, 'operator', oprcode from pg_operator
    ) c (called, kind, oid) join pg_proc p using (oid) where pronamespace = 11 and kind <> 'h' order by p.oid, called
"""

Write = Callable[[Random], str]


def writers(judge: psycopg.Connection) -> dict[str, list[Write]]:
    """What writes statements, by function or operator: one for each signature."""
    found: dict[str, list[Write]] = {name: [] for name in listed_functions()}
    for pattern, form in (line.split("  ") for line in FORMS.strip().splitlines()):
        for name in filter(re.compile(pattern).fullmatch, found):
            found[name].append(partial(_by_form, form.replace("$", name).replace("@", name.partition("_")[0])))
    by_types = {name for name, forms in found.items() if not forms}
    for called, kind, source, signature, arguments, *rest in judge.execute(SIGNATURES).fetchall():
        name = signature if find(signature) else source
        is_wanted = called in by_types or (kind == "operator" and find(name) is not None)
        if is_wanted and set(arguments) <= {*TYPE_NAMES, ANY, *ANY_ARRAY, *ANY_ELEMENT}:
            function = Function(name, called, tuple(arguments), *rest)
            found.setdefault(called, []).append(partial(_by_types, function, kind))
    assert all(found.values()), f"no form for {[name for name, forms in found.items() if not forms]}"
    return found


def _by_form(form: str, random: Random) -> str:
    form = re.sub(r"<(.*?)>", lambda part: random.choice((part[1], "")), form)
    return "select " + re.sub(r"\{(\w+)\}", lambda place: random.choice(POOLS[place[1]]), form)


def _by_types(function: Function, kind: str, random: Random) -> str:
    """`kind` is PostgreSQL's letter: f a function, w one of windows, n an aggregate, o one of an ordered set."""
    is_plain = kind in ("f", "operator")
    some = list(calls(function, 1 if is_plain else ROWS, random))
    rows = [
        [f"{'null' if text is None else quoted(text)}::{TYPE_NAMES[type_]}" for text, type_ in pairs]
        for pairs in (zip(call.arguments, call.types, strict=True) for call in some if call.types == some[0].types)
    ]
    columns = [f"c{place}" for place in range(len(rows[0]))]
    given = [random.choice(both) if is_plain else both[0] for both in zip(columns, rows[0], strict=True)]
    if function.packed:
        given[-1] = f"variadic {given[-1]}"
    call = f'"{function.called}"({", ".join(given) or "*" * (kind == "n")})'
    if kind == "operator":
        call = " ".join((*given[:-1], function.called, given[-1]))
    elif kind == "o":
        call = f"{function.called}({', '.join(rows[0][:-1])}) within group (order by {columns[-1]})"
    elif kind == "w" or (kind == "n" and random.random() < 0.3):
        call += " over (order by n)"
    values = ", ".join(f"({', '.join((str(number), *row))})" for number, row in enumerate(rows))
    return f"select {call} from (values {values}) v ({', '.join(('n', *columns))}) limit 30"


def compare(judge: str, each: int, random: Random, only: str = "") -> dict[str, list[Asked]]:
    """So many statements for each name; `judge` is the connection string of a PostgreSQL's superuser."""

    async def serve() -> dict[str, list[Asked]]:
        with tempfile.TemporaryDirectory(prefix="listed-") as folder:
            async with serving_sessions(Path(folder)) as ours:
                return await trio.to_thread.run_sync(ask, ours)

    def ask(ours: str) -> dict[str, list[Asked]]:
        with (
            psycopg.connect(ours) as here,
            psycopg.connect(judge, dbname=DATABASE, user=USER, autocommit=True) as there,
        ):
            for text in (*OBJECTS.split(";"), *(f"set {name} = '{value}'" for name, value in PLAIN_SETTINGS.items())):
                assert not (failed := [one for one in _answers(text, here, there) if one.sqlstate]), failed
            wanted = {name: forms for name, forms in writers(there).items() if re.search(only, name)}
            return {name: list(_asked(forms, each, random, here, there)) for name, forms in wanted.items()}

    with psycopg.connect(judge, autocommit=True) as owner:
        owner.execute(f"create role {USER} superuser login")
        owner.execute(f"create database {DATABASE} owner {USER}")
        try:
            return trio.run(serve)
        finally:
            owner.execute(f"drop database {DATABASE}")
            owner.execute(f"drop role if exists reader, writer, idle, {USER}")


def _answers(text: str, *servers: psycopg.Connection) -> list[Answer]:
    return [answer_of(server.pgconn.exec_(text.encode())) for server in servers]


def _asked(forms: Sequence[Write], count: int, random: Random, *servers: psycopg.Connection) -> Iterator[Asked]:
    for _ in range(count):
        text = random.choice(forms)(random)
        ours, right = _answers(text, *servers)
        if text.startswith(('select "min"', 'select "max"')):
            ours, right = _with_one_zero(ours), _with_one_zero(right)
        cause = ours.difference(right, sorted_by=range(len(right.types)))
        yield Asked(text, f"{cause}: {ours.rows}, not {right.rows}" if cause == "other rows" else cause)


def _with_one_zero(answer: Answer) -> Answer:
    """SQL leaves open which of equal values is the least."""
    return replace(answer, rows=tuple(("0",) if row == ("-0",) else row for row in answer.rows))


def wrong_ones(found: Mapping[str, Sequence[Asked]]) -> dict[str, list[Asked]]:
    """What was neither answered as PostgreSQL does nor refused by name; another SQLSTATE is wrong, too."""
    wrong = defaultdict(list)
    for name, asked in found.items():
        for one in asked:
            if one.cause and not one.cause.startswith(REFUSED):
                wrong[name].append(one)
    return wrong


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--each", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default="", help="a regular expression for the names")
    told = parser.parse_args()
    with asked_database(None) as judge:
        found = compare(judge, told.each, Random(told.seed), told.only)
    wrong = wrong_ones(found)
    for name, asked in wrong.items():
        shortest = {one.cause[:22]: one for one in sorted(asked, key=lambda one: -len(one.query))}
        for one in list(shortest.values())[-3:]:
            print(f"{name} ({len(asked)}): {one.query[:300]}\n    {one.cause[:200]}")
    refused = Counter(name for name, asked in found.items() for one in asked if one.cause.startswith(REFUSED))
    print("refused by name:", ", ".join(f"{name} {count}" for name, count in refused.most_common()) or "none")
    counts = f"{refused.total()} refused by name, {sum(map(len, wrong.values()))} answered otherwise"
    print(f"{len(found)} functions and operators in {told.each} statements each: {counts}")
    return int(bool(wrong) or refused.total() > REFUSED_SHARE_MAX * told.each * len(found))


if __name__ == "__main__":
    sys.exit(main())
