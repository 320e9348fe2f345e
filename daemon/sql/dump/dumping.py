"""Dumps a SQL database as a PostgreSQL script that `psql` and `freecloud db restore` can load.

The schema is read from the system catalogs, so a real PostgreSQL server can be dumped too. Keys and checks are created
with their table. Constraints that refer to other tables are added after all rows.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Container, Generator, Iterator
from graphlib import CycleError, TopologicalSorter

from daemon.sql.dump import default_privileges, dumped_objects
from daemon.sql.dump.definition_order import in_dependency_order
from daemon.sql.dump.dropped_references import with_unused_oids
from daemon.sql.dump.dumped_objects import Ask, Definition, Row, comment
from daemon.sql.dump.dumped_objects import literal as literal
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError

Functions = dict[str | None, Definition]
Needs = dict[str | None, list[str | None]]
"""Both are keyed by oid."""

SETTINGS = """\
SET search_path = '';
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SET DateStyle = ISO;
SET IntervalStyle = postgres;
SET extra_float_digits = 3;
SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;"""
"""Whatever the role likes: every name is told with its schema, and every value so that it is read as it was."""

BEGIN = f"BEGIN ISOLATION LEVEL REPEATABLE READ; {SETTINGS}"
"""To be said before: all is of one moment."""

BEFORE_ROWS = 'SET search_path = "$user", public;'
"""Precedes the rows if the database has functions or materialized views, which a restore runs. The comments above it
name what apps own, so that their code can run with their privileges."""

END = "-- all of it"
"""To be written behind."""

SCHEMAS = """\
SELECT quote_ident(nspname), obj_description(oid, 'pg_namespace') FROM pg_catalog.pg_namespace
WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' ORDER BY 1"""

RELATIONS = """\
SELECT c.oid, c.relkind, quote_ident(n.nspname) || '.' || quote_ident(c.relname)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' AND c.relkind IN ('r', 'v', 'm', 'S')
ORDER BY n.nspname, c.relname"""

SHARDING = """\
SELECT oid, unnest(reloptions) FROM pg_catalog.pg_class WHERE relkind = 'r' AND reloptions[1] LIKE 'shard_by=%'"""

SEQUENCES = """\
SELECT s.seqrelid, format_type(s.seqtypid, NULL), s.seqstart, s.seqincrement, s.seqmin, s.seqmax, s.seqcycle,
    s.seqcache, d.deptype, d.refobjid, quote_ident(a.attname)
FROM pg_catalog.pg_sequence s
LEFT JOIN pg_catalog.pg_depend d ON d.objid = s.seqrelid AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i')
    AND d.classid = 'pg_catalog.pg_class'::regclass
LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
ORDER BY s.seqrelid::regclass::text"""

KEPT_COLLATIONS = "('C', 'POSIX', 'ucs_basic', 'default')"

COLUMNS = f"""\
SELECT quote_ident(a.attname),
    format_type(a.atttypid, a.atttypmod) || coalesce(' COLLATE ' || quote_ident(c.collname), ''),
    a.attnotnull, a.attidentity, a.attgenerated, pg_get_expr(d.adbin, d.adrelid)
FROM pg_catalog.pg_attribute a LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
LEFT JOIN pg_catalog.pg_collation c ON c.oid = a.attcollation AND c.collname IN {KEPT_COLLATIONS}
    AND c.oid <> (SELECT t.typcollation FROM pg_catalog.pg_type t WHERE t.oid = a.atttypid)
WHERE a.attrelid = {{}} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"""

CONSTRAINTS = """\
SELECT quote_ident(conname), contype, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint'),
    pg_get_expr(conbin, conrelid)
FROM pg_catalog.pg_constraint
WHERE conrelid = {} AND contype IN ('p', 'u', 'c', 'f') ORDER BY contype = 'f', conname"""

INDEXES = """\
SELECT pg_get_indexdef(i.indexrelid), i.indexrelid::regclass, obj_description(i.indexrelid, 'pg_class')
FROM pg_catalog.pg_index i WHERE i.indrelid = {0} AND i.indexrelid NOT IN
    (SELECT conindid FROM pg_catalog.pg_constraint WHERE conrelid = {0} AND contype IN ('p', 'u', 'x'))
ORDER BY i.indexrelid"""

USED_BY_VIEWS = """\
SELECT quote_ident(view_schema) || '.' || quote_ident(view_name),
    quote_ident(table_schema) || '.' || quote_ident(table_name)
FROM information_schema.view_table_usage ORDER BY 1, 2"""

COMMENTS = """\
SELECT d.description, quote_ident(a.attname) FROM pg_catalog.pg_description d
LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = d.objoid AND a.attnum = d.objsubid AND d.objsubid > 0
WHERE d.objoid = {} AND d.classoid = 'pg_catalog.pg_class'::regclass ORDER BY d.objsubid"""

UNPOPULATED = "SELECT oid FROM pg_catalog.pg_class WHERE relkind = 'm' AND NOT relispopulated"

OF_APPS = """\
SELECT n.nspname, c.relkind, c.oid FROM pg_catalog.pg_namespace n
LEFT JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relowner = n.nspowner
    AND c.relkind IN ('r', 'v', 'm', 'S')
WHERE n.nspname ~ '^app_[a-z0-9_]+$' AND n.nspname = pg_get_userbyid(n.nspowner) ORDER BY n.nspname, c.relname"""

KINDS = {"r": "TABLE", "v": "VIEW", "m": "MATERIALIZED VIEW", "S": "SEQUENCE"}

ESCAPES = (("\\", "\\\\"), ("\t", "\\t"), ("\n", "\\n"), ("\r", "\\r"), ("\b", "\\b"), ("\f", "\\f"), ("\v", "\\v"))

NO_ROWS_MORE = "\\."
"""The line that ends those of a COPY."""

AS_CSV = "WITH (FORMAT csv, HEADER)"
NAMES_A_RELATION = "::regclass"
GREATEST = {"smallint": 2**15 - 1, "integer": 2**31 - 1, "bigint": 2**63 - 1}
PROGRESS_ROWS = 10_000


@dataclass(frozen=True, slots=True)
class Contents:
    """A table's name, column names and rows. The names are quoted for use in SQL."""

    table: str
    columns: list[str]
    rows: Iterator[Row]


def between_statements(contents: Contents) -> Iterator[str]:
    """The lines that fill a table, its rows among them."""
    yield f"COPY {contents.table} ({', '.join(contents.columns)}) FROM stdin;"
    yield from map(copy_line, contents.rows)
    yield NO_ROWS_MORE


def copy_line(row: Row) -> str:
    """Write a row in the text format of COPY, without the line end."""
    return "\t".join(["\\N" if value is None else _escaped(value) for value in row])


def _escaped(value: str) -> str:
    if "\\" in value or not value.isprintable():
        for character, escape in ESCAPES:  # far faster than `str.translate`
            value = value.replace(character, escape)
    return value


class Dump:
    """Generates the SQL script of one database, and counts the tables and rows in it.

    `progress` is called periodically with the row count. `skipped` holds the oids of relations to leave out.
    `schema`, a name that needs no quotes, limits the script to that schema and the extensions that its owner can use.
    """

    def __init__(
        self,
        ask: Ask,
        progress: Callable[[int], None] = lambda rows: None,
        skipped: Container[str | None] = (),
        schema: str = "",
    ) -> None:
        self._only_schema, self._name_start = schema, schema and f"{schema}."
        self._skipped = skipped
        self._ask = ask
        self._progress = progress
        self._names: dict[str | None, str] = {}
        self._columns: dict[str | None, list[Row]] = {}
        self._order: dict[str, list[str]] = {}  # the views in the order of creation, and what each needs
        self._calls: set[str] = set()  # the text with which a call of each function begins
        self._unmade: list[str] = []  # texts that show that an expression needs something created after its table
        self._relations: list[Row] = []
        self._sequences: list[Row] = []
        self._tables: list[str] = []  # their oids
        self._sharded: dict[str | None, str] = {}
        self._materialized: dict[str | None, str | None] = {}
        self._enums: list[Definition] = []
        self._functions: Functions = {}
        self._later: list[str] = []  # statements that wait for all tables and rows
        self.tables = self.rows = 0

    def lines(self, filled: Callable[[Contents], Iterator[str]] = between_statements) -> Iterator[str]:
        """The statements, and between them what `filled` makes of each table's rows."""
        yield SETTINGS
        yield from self.definitions()
        owned_sequences = {each[0] for each in self._sequences if each[8]}
        others = [*self._enums, *self._functions.values()]
        owners = [] if self._only_schema else list(self._of_apps(owned_sequences, others))
        defaults = self._default_privileges()
        yield from [*owners, BEFORE_ROWS] if self._functions or self._materialized or defaults else []
        for oid in self._tables:
            if oid in self._sharded:  # a later unique index on an expression would rewrite all rows in one transaction
                yield from self._indexes(oid)
            yield from self._contents(oid, filled)
        yield from self._positions()
        for oid in self._tables:
            if oid not in self._sharded:
                yield from self._indexes(oid)
        yield from self._later
        yield from self._triggers()
        yield from self._refreshed()
        yield from self._comments()
        yield from defaults
        yield from owners

    def definitions(self) -> Iterator[str]:
        """Read the catalog, and yield the statements that create everything up to the empty tables and the views."""
        yield from in_dependency_order(self._definitions())

    def _definitions(self) -> Iterator[str]:
        yield from self._schemas()
        yield from self._extensions()
        self._enums, self._functions = list(dumped_objects.enums(self._ask)), dumped_objects.functions(self._ask)
        self._calls = {each.call for each in self._functions.values()}
        self._enums = [each for each in self._enums if each.name.startswith(f"TYPE {self._name_start}")]
        self._functions = {oid: each for oid, each in self._functions.items() if each.call.startswith(self._name_start)}
        yield from (line for enum in self._enums for line in enum.statements)
        relations = self._relations = [
            each
            for each in self._ask(RELATIONS)
            if each[0] not in self._skipped and str(each[2]).startswith(self._name_start)
        ]
        names = self._names = {oid: str(name) for oid, _, name in relations}
        self._columns = {oid: list(self._ask_about(COLUMNS, oid)) for oid, kind, _ in relations if kind != "S"}
        sequences = self._sequences = [each for each in self._ask(SEQUENCES) if each[0] in names]
        for each in sequences:
            if each[8] != "i":
                yield f"CREATE SEQUENCE {names[each[0]]} AS {each[1]} {_counting(each, each[1])};"
        needs = dumped_objects.needs(self._ask)
        waiting = yield from self._first_functions(self._functions, needs)
        self._unmade = [NAMES_A_RELATION, *(each.call for each in waiting.values())]
        identities = {each[9:]: each for each in sequences if each[8] == "i"}
        later = self._later = []
        self._tables = [str(oid) for oid, kind, _ in relations if kind == "r"]
        self._tables.sort(key=self._has_computed_columns)  # their functions may read the other tables
        self._sharded = self._sharding()
        for oid in self._tables:
            parts = [self._column(oid, each, identities.get((oid, each[0])), later) for each in self._columns[oid]]
            parts += self._constraints(oid, later)
            yield (
                f"CREATE TABLE {names[oid]} ("
                + ",".join(f"\n    {part}" for part in parts)
                + f"\n){self._sharded.get(oid, '')};"
            )
        yield from (
            f"ALTER SEQUENCE {names[sequence]} OWNED BY {names[table]}.{column};"
            for sequence, *_, kind, table, column in sequences
            if kind == "a"
        )
        self._materialized = {name: oid for oid, kind, name in relations if kind == "m"}
        views = {names[oid]: oid for oid, kind, _ in relations if kind in ("v", "m")}
        yield from self._views(views, self._materialized, waiting, needs)

    def _ask_about(self, query: str, oid: str | None) -> Iterator[Row]:
        """Run a catalog query that is repeated for each relation."""
        return self._ask(query.format(oid))

    def _has_computed_columns(self, table: str) -> bool:
        expressions = (str(expression) for *_, generated, expression in self._columns[table] if generated)
        return any(call in expression for expression in expressions for call in self._calls)

    def _extensions(self) -> Iterator[str]:
        return iter(dumped_objects.extensions(self._ask, self._only_schema))

    def _default_privileges(self) -> list[str]:
        if self._only_schema:
            return default_privileges.of_app(self._ask, self._only_schema)[0]
        return default_privileges.portable(self._ask)

    def _triggers(self) -> Iterator[str]:
        return dumped_objects.triggers(self._ask, self._names) if self._functions else iter(())

    def _schemas(self) -> Iterator[str]:
        for schema, remark in self._ask(SCHEMAS):
            if self._only_schema not in ("", schema):
                continue
            if schema != "public":
                yield f"CREATE SCHEMA {'IF NOT EXISTS ' * bool(self._only_schema)}{schema};"
            if (schema, remark) != ("public", "standard public schema"):
                yield from comment(f"SCHEMA {schema}", remark)

    def _first_functions(self, functions: Functions, needs: Needs) -> Generator[str, None, Functions]:
        """Create the functions that need no table or view, not even through another function, and return the rest."""
        if functions:
            yield "SET check_function_bodies = off;"
        waiting = dict(functions)
        while ready := [
            oid for oid in waiting if not any(each in waiting or each in self._columns for each in needs.get(oid, ()))
        ]:
            yield from (line for oid in ready for line in waiting.pop(oid).statements)
        return waiting

    def _positions(self) -> Iterator[str]:
        return (self._position(self._names[sequence]) for sequence, *_ in self._sequences)

    def _position(self, sequence: str) -> str:
        ((value, is_called),) = self._ask(f"SELECT last_value, is_called FROM {sequence}")
        return f"SELECT pg_catalog.setval({literal(sequence)}, {value}, {'true' if is_called == 't' else 'false'});"

    def _refreshed(self) -> Iterator[str]:
        """Index the materialized views, and compute the populated ones."""
        for name, is_populated in self._refresh_order():
            yield from self._indexes(str(self._materialized[name]))
            yield from [f"REFRESH MATERIALIZED VIEW {name};"] if is_populated else []

    def _refresh_order(self) -> Iterator[tuple[str, bool]]:
        """Yield each materialized view after those that it reads, and whether to compute it."""
        empty = {self._names.get(oid) for (oid,) in self._ask(UNPOPULATED)}
        for name, needed in self._order.items():
            if not empty.isdisjoint(needed):  # REFRESH would fail
                empty.add(name)
            if name in self._materialized:
                yield name, name not in empty

    def _comments(self) -> Iterator[str]:
        for number, letter, name in self._relations:
            for text, column in self._ask_about(COMMENTS, number):
                yield from comment(f"COLUMN {name}.{column}" if column else f"{KINDS[str(letter)]} {name}", text)

    def _sharding(self) -> dict[str | None, str]:
        """Return the WITH clause of each sharded table."""
        options: dict[str | None, list[str]] = {}
        for oid, option in self._ask(SHARDING):
            name, _, value = str(option).partition("=")
            options.setdefault(oid, []).append(f"{name} = {literal(value)}")
        return {oid: f" WITH ({', '.join(listed)})" for oid, listed in options.items()}

    def _indexes(self, table: str) -> Iterator[str]:
        for definition, index, remark in self._ask_about(INDEXES, table):
            yield f"{definition};"
            yield from comment(f"INDEX {index}", remark)

    def _of_apps(self, with_a_table: set[str | None], others: list[Definition]) -> Iterator[str]:
        """What apps own in their schemas. As comments, for `psql` may find no such role; JSON keeps each in a line."""
        owned = list(self._ask(OF_APPS))
        for role in dict.fromkeys(each[0] for each in owned):
            yield f'-- {role} owns "SCHEMA {role}"'
        for role, letter, oid in owned:
            if letter and oid not in with_a_table:
                yield f"-- {role} owns {json.dumps(f'{KINDS[letter]} {self._names[oid]}')}"
        yield from (f"-- {each.app} owns {json.dumps(each.name)}" for each in others if each.app)

    def _column(self, table: str, column: Row, sequence: Row | None, later: list[str]) -> str:
        """Its definition; what has to wait for all tables and rows goes to `later`."""
        name, kind, not_null, identity, generated, expression = column
        text = f"{name} {kind}"
        if generated:
            text += f" GENERATED ALWAYS AS ({expression}) STORED"
        elif expression is not None and any(each in expression for each in self._unmade):
            later.append(f"ALTER TABLE {self._names[table]} ALTER COLUMN {name} SET DEFAULT {expression};")
        elif expression is not None:
            text += f" DEFAULT ({expression})"
        if sequence is not None:
            options = f"SEQUENCE NAME {self._names[sequence[0]]} {_counting(sequence, kind)}"
            text += f" GENERATED {'ALWAYS' if identity == 'a' else 'BY DEFAULT'} AS IDENTITY ({options})"
        return text + " NOT NULL" * (not_null == "t")

    def _constraints(self, oid: str, later: list[str]) -> Iterator[str]:
        """Those that come with the table; the others go to `later`."""
        table = self._names[oid]
        for name, kind, definition, remark, check in list(self._ask_about(CONSTRAINTS, oid)):
            text = f"CONSTRAINT {name} {definition}"
            if kind == "c" and not text.endswith(" NOT VALID") and self._may_fail(table, str(check)):
                text += " NOT VALID"
            if kind == "f" or text.endswith(" NOT VALID") or NAMES_A_RELATION in text:
                later.append(f"ALTER TABLE {table} ADD {text};")
            else:
                yield text
            later += comment(f"CONSTRAINT {name} ON {table}", remark)

    def _may_fail(self, table: str, check: str) -> bool:
        """Return whether a check could refuse a restored row.

        A check that calls a user's function is not run. The function would get the privileges of whoever makes the
        backup, and may need a search path, or rows that are restored later.
        """
        return any(call in check for call in self._calls) or self._is_broken_by(f"{table} WHERE NOT ({check})")

    def _is_broken_by(self, rows: str) -> bool:
        """The rows are asked, for the catalog does not remember that a check was added NOT VALID."""
        try:
            return bool(list(self._ask(f"SAVEPOINT asked; SELECT 1 FROM {rows} LIMIT 1; RELEASE asked")))
        except FreecloudError as error:
            if not error.stable_code.startswith("sql.22"):  # a value for which it can't be computed
                raise
        list(self._ask("ROLLBACK TO asked; RELEASE asked"))
        return True

    def _views(
        self, views: dict[str, str | None], materialized: Container[str | None], functions: Functions, by_oid: Needs
    ) -> Iterator[str]:
        """Each behind those that it needs. Of some that need each other, one is first made of its columns alone."""
        queries = {name: str(text) for name in views for (text,) in self._ask(f"SELECT pg_get_viewdef({views[name]})")}
        needs = {
            name: [other for other in views if literal(other) in text] if NAMES_A_RELATION in text else []
            for name, text in queries.items()
        }
        for view, used in self._ask(USED_BY_VIEWS):
            if view in views and used in views:
                needs[view].append(used)
        statements = {each.name: each.statements for each in functions.values()}
        known = {oid: name for name, oid in views.items()} | {oid: each.name for oid, each in functions.items()}
        for oid, name in known.items():
            needs.setdefault(name, []).extend(sorted(known[each] for each in by_oid.get(oid, ()) if each in known))
        begun, order = set(), None
        while order is None:
            try:
                order = list(TopologicalSorter(needs).static_order())
            except CycleError as error:
                begun.add(first := next(each for each in error.args[1] if each in views and each not in materialized))
                needs = {name: [each for each in others if each != first] for name, others in needs.items()}
                nothing = ", ".join(f"NULL::{kind} AS {name}" for name, kind, *_ in self._columns[views[first]])
                yield f"CREATE VIEW {first} AS SELECT {nothing};"
        self._order = {name: needs[name] for name in order}
        for name in order:
            if name in statements:
                yield from statements[name]
                continue
            columns = ", ".join(str(column[0]) for column in self._columns[views[name]])
            named = f"{name} ({columns})" if columns else name
            if name in materialized:
                yield f"CREATE MATERIALIZED VIEW {named} AS\n{queries[name].removesuffix(';')}\n  WITH NO DATA;"
            else:
                yield f"CREATE {'OR REPLACE ' * (name in begun)}VIEW {named} AS\n{queries[name]}"

    def _contents(self, oid: str, filled: Callable[[Contents], Iterator[str]]) -> Iterator[str]:
        self.tables += 1
        name, columns = self._names[oid], [str(column) for column, _, _, _, made, *_ in self._columns[oid] if not made]
        types = [kind for _, kind, _, _, made, *_ in self._columns[oid] if not made]
        rows = with_unused_oids(self._counted(f"SELECT {', '.join(columns) or 1} FROM {name}"), types)
        return (
            filled(Contents(name, columns, rows)) if columns else (f"INSERT INTO {name} DEFAULT VALUES;" for _ in rows)
        )

    def _counted(self, query: str) -> Iterator[Row]:
        for row in self._ask(query):
            self.rows += 1
            if self.rows % PROGRESS_ROWS == 0:
                self._progress(self.rows)
            yield row


def _counting(sequence: Row, kind: str | None) -> str:
    """Its options, within the bounds of a type: its column may have become a smaller one."""
    _, _, start, increment, least, most, cycles, cache, *_ = sequence
    greatest = GREATEST.get(str(kind), GREATEST["bigint"])
    first, low, high = (max(-greatest - 1, min(int(str(each)), greatest)) for each in (start, least, most))
    options = f"START WITH {first} INCREMENT BY {increment} MINVALUE {low} MAXVALUE {high}"
    if cache != "1":
        options += f" CACHE {cache}"
    return f"{options} CYCLE" if cycles == "t" else options
