"""Reads the rows that a real PostgreSQL's system tables have in every new database, for `query/resolution/system/`.

`python -m tests.tools.postgres_system_rows "host=… user=postgres"` writes them; they are checked in, and a test that
has a server holds them against it. `query/resolution/system_rows.py` reads them, and tells their form.
"""

from __future__ import annotations

import sys
from collections import Counter
from pathlib import Path

import psycopg

from query.resolution.system_rows import EMPTY, NULL, SYSTEM_TABLES

FOLDER = Path(__file__).resolve().parents[2] / "query" / "resolution" / "system"

RELATIONS = """
select n.nspname, c.relname, c.oid, c.relkind, string_agg(
    a.attname || ' ' || case when e.typrelid <> 0 then '_record' else coalesce(b.typname, t.typname) end
        || case when attnotnull then '!' else '' end,
    ',' order by a.attnum)
from pg_class c join pg_namespace n on n.oid = c.relnamespace join pg_attribute a on a.attrelid = c.oid
    join pg_type t on t.oid = a.atttypid left join pg_type b on b.oid = t.typbasetype
    left join pg_type e on e.oid = t.typelem
where n.nspname in ('pg_catalog', 'information_schema') and c.relkind in ('r', 'v') and a.attnum > 0
group by 1, 2, 3, 4 order by 1, 2
"""

KEPT = {
    "pg_type": "typnamespace = 'pg_catalog'::regnamespace and typrelid = 0 and not exists "
    "(select from pg_type e where e.oid = t.typelem and e.typrelid <> 0)",
    "pg_proc": "probin is null",
    "pg_collation": "oid < 10000 or collname = 'ucs_basic'",  # the others are the machine's
    "pg_language": "lanname <> 'plpgsql'",
    "pg_description": "classoid in (select oid from pg_class where relname = any(%(tables)s)) and "
    "(classoid <> 'pg_proc'::regclass or objoid in (select oid from pg_proc where probin is null))",
}
"""What is left out is made by `initdb` for one machine, or is told by the catalog of this database."""

EXPRESSIONS = {
    "proargdefaults": "pg_get_expr(proargdefaults, 0)",
    "prosqlbody": r"replace(pg_get_function_sqlbody(oid), chr(10), '\n')",
    "prosrc": r"regexp_replace(prosrc, '\s+', ' ', 'g')",
}
"""A row is a line: SQL says the same on one."""


def _expression(column: str, type_: str) -> str:
    if column in EXPRESSIONS:
        return EXPRESSIONS[column]
    if type_ == "_aclitem":
        return "null"  # of roles that this database does not have
    if type_ == "regproc":
        return f"{column}::oid::text"
    if type_.startswith("_"):
        return f"to_json({column})::text"
    return f"{column}::text"


def _usual(values: tuple[str | None, ...]) -> str | None:
    value, count = Counter(values).most_common(1)[0]
    return value if count > 1 or len(values) == 1 else None


def _written(value: str | None, usual: str | None) -> str:
    if value == usual:
        return ""
    return NULL if value is None else value or EMPTY


def _table(connection: psycopg.Connection, name: str, columns: list[list[str]]) -> str:
    """The usual value of each column, then the rows, each by what is unusual about it."""
    select = ", ".join(_expression(*column) for column in columns)
    order = f"t.{columns[0][0]}, t.{columns[1][0]}"
    query = f"select {select} from {name} t where {KEPT.get(name, 'true')} order by {order}"  # noqa: S608
    rows = connection.execute(query, {"tables": list(SYSTEM_TABLES)} if "%(" in query else None).fetchall()
    usual = [_usual(values) for values in zip(*rows, strict=True)]
    first = [NULL if value is None else value or EMPTY for value in usual]
    lines = [first, *([_written(*pair) for pair in zip(row, usual, strict=True)] for row in rows)]
    text = "".join("\t".join(line).rstrip("\t") + "\n" for line in lines)
    assert text.count("\n") == len(rows) + 1, "a value with a line break needs another form"
    return text


def read(conninfo: str) -> dict[str, str]:
    """The files' texts by name."""
    with psycopg.connect(conninfo) as connection:
        relations = connection.execute(RELATIONS).fetchall()
        found = {"relations": "".join("\t".join(map(str, row)) + "\n" for row in relations)}
        for _, name, _, _, columns in relations:
            if name in SYSTEM_TABLES:
                described = [column.removesuffix("!").split(" ") for column in columns.split(",")]
                found[name] = _table(connection, name, described)
    return found


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for table, text in read(sys.argv[1]).items():
        (FOLDER / f"{table}.tsv").write_text(text)
