"""Definitions and the bodies of functions are spelled as by PostgreSQL, and the text makes the same again."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import psycopg
import pytest
import trio
from psycopg import Connection

from tests.conformance.served_sessions import serving_sessions
from tests.conformance.test_system_tables import statements_in
from tests.postgres import Postgres

TABLES = """
set timezone = 'UTC';
create table t (i int, b int8, n numeric(9, 2), f float8, s text, v varchar(9), c char(3), y bool, d date,
    z timestamptz, a int[], j jsonb);
insert into t values (1, 2, 3.5, 4, 'a', 'b', 'a', true, '2020-01-02', '2020-01-03', '{1,2}', '{"a": "b"}');
create table u (i int, w text); insert into u values (1, 'b'), (2, null);
create schema other; create table other.t ("Odd" int); insert into other.t values (1);
create sequence other."Next";
create view named (k, l) as select i, w from u order by i
"""

VIEW = "select pg_get_viewdef('v'::regclass), pg_get_viewdef('v', true), pg_get_viewdef('v'::regclass, 0)"
CHECK = """select pg_get_expr(conbin, conrelid), pg_get_constraintdef(oid), pg_get_constraintdef(oid, true)
from pg_constraint where conname = 'c'"""

DEFAULT = """select pg_get_expr(adbin, adrelid), pg_get_expr(adbin, adrelid, true), column_default,
    generation_expression
from pg_attrdef, information_schema.columns where adrelid = 't'::regclass and (table_name, column_name) = ('t', 'x')"""
INDEX = """select pg_get_indexdef(x), pg_get_indexdef(x, 0, true), pg_get_indexdef(x, 1, false),
    pg_get_indexdef(x, 2, true), pg_get_expr(indexprs, r), pg_get_expr(indexprs, r, true), pg_get_expr(indpred, r),
    pg_get_expr(indpred, r, true), (select indexdef from pg_indexes where tablename = 't'),
    array(select attname || ' ' || format_type(atttypid, atttypmod) from pg_attribute where attrelid = x order by 1)
from pg_index i (x, r) where r = 't'::regclass"""

CHANGES = (
    "create view v as select w, s from t join u using (i) join other.t o on true join u x (p, q) on true",
    "create view merged as select (select i from other.t) from t full join u using (i)",
    "alter table u add s int, add p int; alter table other.t add i int",
    "create temp table own (i int); create temp view f as select i + 1.5 from own",
    "create role spelling; set role spelling",
    "reset role; set search_path = other",
    "set search_path = ''",
)


def rows(server: Connection, text: str) -> list[tuple[object, ...]]:
    return sorted(server.execute(text.encode()).fetchall(), key=repr)


def definitions(ours: Connection, theirs: Connection) -> Iterator[str]:
    for line in statements_in("spelled.sql"):
        text = line.removeprefix("~")
        is_view = text.lstrip("(").startswith(("select", "values", "with"))
        made = f"create view v as {text}" if is_view else f"alter table t add constraint c check ({text}) not valid"
        asked = "{}" if is_view else "select {} from t"
        try:
            with ours.transaction(force_rollback=True), theirs.transaction(force_rollback=True):
                for server in (theirs, ours):
                    server.execute(made.encode())
                (got,), (wanted,) = (rows(server, VIEW if is_view else CHECK) for server in (ours, theirs))
                if text == line and got != wanted:
                    yield next(f"{one}\n{other}" for one, other in zip(got, wanted, strict=True) if one != other)
                if any(rows(each, asked.format(got[0])) != rows(each, asked.format(text)) for each in (ours, theirs)):
                    yield f"{text} means something else than {got[0]}"
        except psycopg.Error as error:
            yield f"{text}: {error}"


def made_twice(
    servers: tuple[Connection, Connection], line: str, made: str, asked: str, again: str, used: str
) -> Iterator[str]:
    """Once as it is written, and once as it is spelled here, which is what a restore does."""
    statement = made
    try:
        for _ in range(2):
            answers = []
            for server in servers:
                with server.transaction(force_rollback=True):
                    server.execute(statement.encode())
                    answers.append((*rows(server, asked)[0], rows(server, used)))
            pairs = list(zip(*answers, strict=True))[-1 if line.startswith("~") else 0 :]
            yield from [f"{statement}\n{got}\n{wanted}" for got, wanted in pairs if got != wanted][:1]
            statement = again.format(answers[0][0])
    except psycopg.Error as error:
        yield f"{statement}: {error}"


def columns(ours: Connection, theirs: Connection) -> Iterator[str]:
    for line in statements_in("spelled_columns.sql"):
        type_, word, value = re.split(" (default|as) ", line.removeprefix("~"), maxsplit=1)
        form = f"alter table t add x {type_} " + ("generated always as ({}) stored" if word == "as" else "default ({})")
        used = "select x is null from t" if re.search("now|current|random|nextval", value) else "select x::text from t"
        yield from made_twice((ours, theirs), line, form.format(value), DEFAULT, form, used)


def indexes(ours: Connection, theirs: Connection) -> Iterator[str]:
    for line in statements_in("spelled_indexes.sql"):
        kind, _, keys = line.removeprefix("~").partition("(")
        used = f"insert into t table t on conflict {f'({keys}' if kind else ''} do nothing returning i"
        yield from made_twice((ours, theirs), line, f"create {kind} index on t ({keys}", INDEX, "{}", used)


def later_columns_and_paths(ours: Connection, theirs: Connection) -> Iterator[str]:
    listed = "select definition from pg_views where viewname in ('v', 'named', 'f')"
    for change in CHANGES:
        for server in (ours, theirs):
            server.execute(change.encode())
        if (got := rows(ours, listed)) != (wanted := rows(theirs, listed)):
            yield f"{change}\n{got}\n{wanted}"
    ((text,),) = rows(ours, "select pg_get_viewdef('public.merged')")
    if rows(ours, str(text)) != rows(theirs, "table public.merged"):  # PostgreSQL's own text means the later column
        yield str(text)


def bodies(ours: Connection, theirs: Connection) -> Iterator[str]:
    asked = "select proname, pg_get_function_sqlbody(oid) from pg_proc where prosqlbody is not null or proname = 'abs'"
    yield from map(str, set(rows(ours, asked)) ^ set(rows(theirs, asked)))


@pytest.mark.parametrize("differences", [definitions, columns, indexes, later_columns_and_paths, bodies])
async def test_the_text_is_that_of_postgresql(
    postgres: Postgres, differences: Callable[[Connection, Connection], Iterator[str]]
) -> None:
    def compare(conninfo: str) -> list[str]:
        with (
            psycopg.connect(conninfo, autocommit=True) as ours,
            psycopg.connect(postgres.conninfo()) as theirs,
            theirs.transaction(force_rollback=True),
        ):
            theirs.execute("drop schema public cascade; create schema public; grant usage on schema public to public")
            for server in (ours, theirs):
                server.execute(TABLES)
            return list(differences(ours, theirs))

    with tempfile.TemporaryDirectory(prefix="spelled-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            found = await trio.to_thread.run_sync(compare, conninfo)
    assert not found, "\n\n".join(found)
