"""Reads one SQL database from a consistent snapshot, and writes it as the records of `records`."""

# ruff: noqa: S608 - the queries are assembled from constants and from names that the database has quoted

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any

from daemon.sql.dump import dumped_objects
from daemon.sql.dump.dropped_references import with_unused_oids
from daemon.sql.dump.dumped_objects import Ask, Row, comment, identifier
from daemon.sql.dump.dumping import CONSTRAINTS, Dump, copy_line
from daemon.sql.dump.grants import FUNCTION_NAME, Access
from daemon.sql.dump.records import Observer, RecordWriter, statement_lines
from daemon.sql.dump.session import BLOCK_BYTES, OWNER

EXTENSIONS = """\
SELECT quote_ident(e.extname), e.extnamespace::regnamespace, coalesce(r.rolname, current_user), r.rolsuper
FROM pg_catalog.pg_extension e LEFT JOIN pg_catalog.pg_roles r ON r.oid = e.extowner
WHERE e.extname <> 'plpgsql' ORDER BY 1"""

HAS_PUBLIC = "SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = 'public'"

OMITTED_FUNCTIONS = f"""\
SELECT {FUNCTION_NAME} FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
WHERE n.oid IN ({dumped_objects.OWN_SCHEMAS}) AND p.oid NOT IN ({dumped_objects.KEPT_FUNCTIONS})
    AND p.oid NOT IN ({dumped_objects.OF_EXTENSIONS.format("pg_proc")})"""

NOT_VALID = " NOT VALID"

SMALL_TYPES = frozenset(
    (
        *("smallint", "integer", "bigint", "real", "double precision", "boolean", "uuid", "date", "interval"),
        *("timestamp with time zone", "timestamp without time zone", "time without time zone", "inet", "cidr"),
    )
)

LARGE_ROW_BYTES = 32 * 1024
"""The database holds hundreds of a query's rows at a time, so larger rows are read by their `ctid`, a few at once."""

LARGE_ROWS_LISTED = 50_000
LARGE_BATCH_BYTES = 2 * 1024 * 1024


class DatabaseDump(Dump):
    """Writes one SQL database into a backup archive or a point of the history.

    It queries no view and evaluates no CHECK constraint, because that would run users' code as the superuser.
    """

    def __init__(self, ask: Ask, name: str, archive: RecordWriter, context: Observer) -> None:
        super().__init__(ask)
        self._name, self._archive, self._context = name, archive, context
        self._valid: list[tuple[str, str, bool]] = []  # the table and name of each valid constraint; is it a check?
        self._prepared: dict[str, str] = {}  # the name of each prepared query

    def save_access(self) -> dict[str, int]:
        """Save the owner and privileges of an attached database."""
        self._archive.add("database", {"name": self._name, "attached": True})
        self._add_access(Access(self._ask, self._name, with_objects=False))
        self._archive.add("end", {})
        return {}

    def save(self) -> dict[str, int]:
        self._context.progress(f"database {self._name}")
        self._archive.add("database", {"name": self._name, "attached": False})
        self._add_statements(self._schema())
        access = Access(self._ask, self._name, with_objects=True)
        self._add_access(access)
        # The snapshot of sharded tables is lost when writers fill the buffer, so these are read first.
        for oid in sorted(self._tables, key=lambda oid: oid not in self._sharded):
            self._add_table(oid, access.owners[self._names[oid]])
        self._add_statements(chain(self._positions(), self._later, self._triggers(), self._comments()))
        for view, is_populated in self._refresh_order():
            if is_populated:
                self._archive.add("refresh", {"view": view, "owner": access.owners[view]})
        for table, name, is_check in self._valid:
            header = {"table": table, "name": name, "owner": access.owners[table]}
            self._archive.add("check" if is_check else "foreign_key", header)
        self._archive.add("end", {})
        for (function,) in self._ask(OMITTED_FUNCTIONS):
            self._context.warn_of_omission(f"the function {function} of the database {self._name} is not included")
        return {"databases": 1, "tables": len(self._tables), "rows": self.rows}

    def _ask_about(self, query: str, oid: str | None) -> Iterator[Row]:
        """Prepare the query, because planning it takes longer than running it."""
        if query not in self._prepared:
            name = self._prepared[query] = f"freecloud_dump_{len(self._prepared)}"
            list(self._ask(f"PREPARE {name}(oid) AS {query.format('$1')}"))
        return self._ask(f"EXECUTE {self._prepared[query]}({oid})")

    def _schema(self) -> Iterator[str]:
        """Yield the definitions. Indexes precede the rows, because building one later can need all rows in memory."""
        yield "CREATE SCHEMA IF NOT EXISTS public;" if list(self._ask(HAS_PUBLIC)) else "DROP SCHEMA IF EXISTS public;"
        yield from (line for line in self.definitions() if not line.startswith("REVOKE "))  # `Access` has these
        for oid in (*self._tables, *self._materialized.values()):
            yield from self._indexes(str(oid))

    def _extensions(self) -> Iterator[str]:
        """Create each extension as its owner, because no statement changes that later."""
        for name, schema, owner, is_superuser in self._ask(EXTENSIONS):
            create, role = f"CREATE EXTENSION {name} WITH SCHEMA {schema};", identifier(str(owner))
            if owner != OWNER:
                create = f"SET ROLE {role}; {create} SET ROLE NONE;"
            if is_superuser == "f":  # one statement of the archive, and so within one transaction
                create = f"ALTER ROLE {role} SUPERUSER; {create} ALTER ROLE {role} NOSUPERUSER;"
            yield create

    def _constraints(self, oid: str, later: list[str]) -> Iterator[str]:
        """Yield the keys. Checks and foreign keys are added after the rows as NOT VALID, and validated one by one."""
        table = self._names[oid]
        for name, kind, definition, remark, _ in list(self._ask_about(CONSTRAINTS, oid)):
            text = f"CONSTRAINT {name} {definition}"
            if kind in ("p", "u"):
                yield text
            else:
                later.append(f"ALTER TABLE {table} ADD {text.removesuffix(NOT_VALID)}{NOT_VALID};")
                self._valid += [] if text.endswith(NOT_VALID) else [(table, str(name), kind == "c")]
            later += comment(f"CONSTRAINT {name} ON {table}", remark)

    def _add_statements(self, statements: Iterable[str]) -> None:
        self._archive.add("statements", {}, statement_lines(statements))

    def _add_table(self, oid: str, owner: str) -> None:
        table = self._names[oid]
        columns = [column for column in self._columns[oid] if not column[4]]  # without the generated ones
        header = {"table": table, "columns": [column[0] for column in columns], "owner": owner}
        rows = with_unused_oids(self._rows_of(oid, columns), [column[1] for column in columns])
        self._add_rows(oid, header, self._blocks(table, rows))

    def _add_rows(self, oid: str, header: dict[str, Any], blocks: Iterator[bytes]) -> None:
        """Write a table's rows. It is read only as `blocks` is consumed."""
        self._archive.add("rows", header, blocks)

    def _add_access(self, access: Access) -> None:
        self._add_statements(access.statements)
        for grant in access.delegated():
            self._archive.add("grant", {"grantor": grant.grantor, "sql": grant.sql})

    def _rows_of(self, oid: str, columns: list[Row]) -> Iterator[Row]:
        table = self._names[oid]
        if not columns:
            yield from (() for _ in self._ask(f"SELECT 1 FROM {table}"))
            return
        query = f"SELECT {', '.join(str(column[0]) for column in columns)} FROM {table}"
        sizes = [_size(str(name), str(kind)) for name, kind, *_ in columns if kind not in SMALL_TYPES]
        if not sizes or oid in self._sharded:  # sharded rows have a lower limit
            yield from self._ask(query + self._row_order(oid))
            return
        size = _sum(sizes)
        listing = f"SELECT ctid, {size} FROM {table} WHERE {size} > {LARGE_ROW_BYTES}"
        page = f"ORDER BY ctid LIMIT {LARGE_ROWS_LISTED}"
        large = list(self._ask(f"{listing} {page}"))
        yield from self._ask(f"{query} WHERE {size} <= {LARGE_ROW_BYTES}" if large else query)
        while large:
            for places in _groups(large):
                yield from self._ask(f"{query} WHERE ctid IN ({places})")
            is_last = len(large) < LARGE_ROWS_LISTED
            large = [] if is_last else list(self._ask(f"{listing} AND ctid > '{large[-1][0]}' {page}"))

    def _row_order(self, oid: str) -> str:
        """Return the ORDER BY clause for a table that is read in one query, or ""."""
        return ""

    def _blocks(self, table: str, rows: Iterable[Row]) -> Iterator[bytes]:
        lines: list[str] = []
        size = 0
        for row in rows:
            lines.append(line := copy_line(row))
            size += len(line) + 1
            if size >= BLOCK_BYTES:
                yield self._block(table, lines)
                lines, size = [], 0
        yield self._block(table, lines)

    def _block(self, table: str, lines: list[str]) -> bytes:
        self.rows += len(lines)
        self._context.progress(f"database {self._name}: {self.rows} rows, at {table}")
        return "\n".join([*lines, ""]).encode()


def _size(column: str, kind: str) -> str:
    return f"coalesce(octet_length({column}{'' if kind == 'bytea' else '::text'})::bigint, 0)"


def _sum(terms: list[str]) -> str:
    """Add the terms in a balanced tree, because the depth of an expression is limited."""
    half = len(terms) // 2
    return f"({_sum(terms[:half])} + {_sum(terms[half:])})" if half else terms[0]


def _groups(large: list[Row]) -> Iterator[str]:
    """Yield lists of `ctid` values whose rows together have about `LARGE_BATCH_BYTES`."""
    places: list[str] = []
    total = 0
    for place, size in large:
        places.append(f"'{place}'")
        total += int(str(size))
        if total >= LARGE_BATCH_BYTES:
            yield ", ".join(places)
            places, total = [], 0
    if places:
        yield ", ".join(places)
