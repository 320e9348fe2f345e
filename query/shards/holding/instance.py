"""Store shards on an external PostgreSQL server that is attached to the cluster.

Every node reads the server, and whichever node the Raft leader polls about it writes to it. Each transaction is one
round trip and keeps no session state, so a connection pooler may stand in between. A write begins with a
compare-and-swap of the server's progress record, and fails if another process has written first.
"""

from __future__ import annotations

import hashlib
import logging
import re
import time
from collections.abc import Sequence

from consensus.log.disk import NoSpace
from mesh.errors import DamagedError, ProtocolError
from query.attached.address import parse_url
from query.attached.client import InstanceClient, Result, Statement
from query.attached.instances import Instance
from query.attached.urls import InstanceUrls
from query.errors import SqlError, SqlUnavailable
from query.shards.holding import instance_sql
from query.shards.holding.backend import (
    Change,
    Check,
    Purge,
    Put,
    adds_index,
    altered_tables,
    fenced,
    page_limit,
    page_of,
)
from query.shards.holding.instance_pool import InstancePool
from query.shards.holding.state import COPY, CopyState, CopyUnusable, HeldTable, decode_state
from query.shards.messages import Page, Scan

logger = logging.getLogger(__name__)

READ_S = 30.0
WRITE_S = 120.0
REWRITE_S = 1800.0
"""For building an index and for VACUUM."""

PAGE_ROWS = 4000
READ_ATTEMPTS = 3
ANALYZED_ROWS_MIN = 1000

ROW_BYTES, INDEX_ENTRY_BYTES = 72, 32
"""The overhead in PostgreSQL, for estimating whether rows fit."""

REWRITE_PAUSE = 20
"""A full instance is compacted again only after this many times the duration of the last compaction."""

_MISSING = ("3F000", "42P01", "42703")  # a schema, a table, a column
_CORRUPT = ("XX001", "XX002")
_TAKEN = ("42P06", "23505")
_FENCED = "23502"


class _Refused(SqlUnavailable):
    """An error from an external shard server, always reported as unavailability so that readers try another replica."""

    def __init__(self, name: str, error: SqlError) -> None:
        super().__init__("57P03", f'attached instance "{name}" is not available: {error.what}', hint=error.hint)
        self.cause = error.sqlstate


def schema_of(instance: Instance) -> str:
    if not re.fullmatch("[0-9a-f]{16}", instance.id):
        raise ProtocolError(f'attached instance "{instance.name}" has an invalid id')
    return f"freecloud_{instance.id}"


class InstanceCopy:
    """The `Backend` that stores shards on an attached PostgreSQL server. The first write creates the schema."""

    def __init__(self, instance: Instance, urls: InstanceUrls) -> None:
        self.instance = instance
        self._schema = schema_of(instance)
        self._pool = InstancePool(lambda: InstanceClient(parse_url(urls.get(self.instance))))
        self._known = CopyState(), b""  # the state that was last seen, and its digest
        self._may_have_gaps, self._next_rewrite = True, 0.0
        self._written: dict[int, tuple[int, int]] = {}  # by table: rows written, and their number at the last ANALYZE

    def state(self) -> CopyState:
        try:
            return self._read(())[0]
        except _Refused as error:
            if error.cause not in _MISSING:
                raise
        self._known = CopyState(), b""
        return CopyState()

    def _read(self, statements: Sequence[Statement]) -> tuple[CopyState, list[Result]]:
        """Run queries in one snapshot with the state, which is transferred only if it has changed."""
        state, digest = self._known
        changed = "CASE WHEN sha256(state) <> $1::bytea THEN encode(state, 'hex') END"
        batch = [(f"SELECT {changed} FROM {self._schema}.copy_state", (digest,)), *statements]
        if statements:
            first, *results = self._transaction("ISOLATION LEVEL REPEATABLE READ READ ONLY", batch, READ_S)
        else:
            first, *results = self._run(batch, READ_S)
        try:
            ((text,),) = first.rows
            if text is not None:
                state = decode_state(written := bytes.fromhex(text))
                self._known = state, hashlib.sha256(written).digest()
        except (ValueError, ProtocolError) as error:
            raise self._discard(f"its state is invalid: {error}") from error
        return state, results

    def write(self, old: CopyState, new: CopyState, changes: Sequence[Change]) -> int:
        self._check_room(old, new, changes)
        written = COPY.encode_oldest(new)
        statements: list[Statement] = [("SET LOCAL synchronous_commit = on", ()), *self._fence(old, written)]
        for before, after in altered_tables(old, new):
            statements += ((text, ()) for text in instance_sql.alterations(self._schema, before, after))
        statements += (instance_sql.statement_of(self._schema, change) for change in changes)
        try:
            timeout_s = REWRITE_S if adds_index(old, new) else WRITE_S
            results = self._transaction("ISOLATION LEVEL READ COMMITTED", statements, timeout_s)
        except _Refused as error:
            if error.cause not in (_FENCED, *_TAKEN, *_MISSING, *_CORRUPT):
                raise
            if error.cause == _FENCED or self.state() != old:
                raise fenced() from error
            raise self._discard(error.what) from error
        self._known = new, hashlib.sha256(written).digest()
        self._may_have_gaps |= bool(changes)
        for change in changes:
            if isinstance(change, Put):
                count, analyzed = self._written.get(change.table.oid, (0, 0))
                self._written[change.table.oid] = count + len(change.rows), analyzed
        outcomes = zip(reversed(changes), reversed(results), strict=False)
        return sum(int(result.tag.split()[-1]) for change, result in outcomes if isinstance(change, Purge))

    def _fence(self, old: CopyState, written: bytes) -> list[Statement]:
        """Return statements that store the new state, and fail unless the stored one is `old`."""
        table = f"{self._schema}.copy_state"
        if old.changes:
            # Stored records have the oldest version that fits them, and the fence compares their exact bytes.
            digest = hashlib.sha256(COPY.encode_oldest(old)).digest()
            text = f"UPDATE {table} SET state = CASE WHEN sha256(state) = $1::bytea THEN $2::bytea END"
            return [(text, (digest, written))]
        return [
            (f"CREATE SCHEMA {self._schema}", ()),
            (f"CREATE TABLE {table} (id integer PRIMARY KEY, state bytea NOT NULL)", ()),
            (f"INSERT INTO {table} VALUES (1, $1::bytea)", (written,)),
        ]

    def scan(self, request: Scan, check: Check) -> Page:
        try:
            for attempt in range(READ_ATTEMPTS):
                if (page := self._scan(request, check, is_cached=attempt == 0)) is not None:
                    return page
        except DamagedError as error:
            raise CopyUnusable("its copy is damaged") from error
        raise CopyUnusable("its table is being altered")

    def _scan(self, request: Scan, check: Check, *, is_cached: bool) -> Page | None:
        """Read a page with the query for the known state. Return None if the query does not suit the present one."""
        known = self._known[0] if is_cached else self.state()
        try:
            table = check(known, request.scope)
        except CopyUnusable:
            if is_cached:
                return None
            raise
        if table is None:
            return None if is_cached else page_of((), 0, known)
        limit = min(page_limit(request), PAGE_ROWS)
        try:
            state, (result,) = self._read([instance_sql.scan_statement(self._schema, table, request, limit)])
        except _Refused as error:
            if error.cause not in _MISSING + _CORRUPT:
                raise
            if self.state() == known:
                raise self._discard(error.what) from error
            return None
        if (present := check(state, request.scope)) is None or present.columns != table.columns:
            return None
        try:
            rows = instance_sql.decoded_rows(table, request.columns, result.rows)
        except (ValueError, TypeError) as error:
            raise self._discard(f"a row is invalid: {type(error).__name__}") from error
        return page_of(rows, limit, state, is_cut=bool(result.rows) and result.rows[-1][0] == "t")

    def sizes(self, table: HeldTable) -> list[tuple[int, int, int]]:
        source = f"{self._schema}.t{table.oid} WHERE _id >= {table.truncated_id}"
        (result,) = self._run([(f"SELECT _shard, count(*), sum(_bytes) FROM {source} GROUP BY 1", ())], READ_S)
        return [(int(shard or 0), int(rows or 0), int(size or 0)) for shard, rows, size in result.rows]

    def used_bytes(self) -> int:
        tables = "pg_class WHERE relnamespace = to_regnamespace($1) AND relkind = 'r'"
        (result,) = self._run([(f"SELECT sum(pg_total_relation_size(oid)) FROM {tables}", (self._schema,))], READ_S)
        return int(result.rows[0][0] or 0)

    def tidy(self) -> None:
        """Update the statistics of tables that have doubled, so that lookups use their indexes at once."""
        for oid, (count, analyzed) in list(self._written.items()):
            if self._known[0].table(oid) is None:
                del self._written[oid]
            elif count >= max(ANALYZED_ROWS_MIN, 2 * analyzed):
                self._written[oid] = count, count
                self._run([(f"ANALYZE {self._schema}.t{oid}", ())], WRITE_S)

    def compact(self, state: CopyState) -> None:
        began = time.monotonic()
        for name in ("copy_state", *(f"t{table.oid}" for table in state.tables)):
            try:
                self._run([(f"VACUUM FULL {self._schema}.{name}", ())], REWRITE_S)
            except NoSpace as error:  # the gaps can still be reused
                logger.info("cannot compact table %s: %s", name, error)
                self._run([(f"VACUUM {self._schema}.{name}", ())], REWRITE_S)
        self._may_have_gaps, self._next_rewrite = False, began + REWRITE_PAUSE * (time.monotonic() - began)

    def set_aside(self, state: CopyState) -> None:
        self._rename(f"ahead_{state.epoch}", self._fence(state, COPY.encode_oldest(state)))

    def keep_copy(self, state: CopyState) -> bool:
        return False  # a duplicate could exceed the server's quota

    def erase(self) -> None:
        """Drop the schema, and a damaged predecessor."""
        self._run([(f"DROP SCHEMA IF EXISTS {self._schema}, {self._schema}_damaged CASCADE", ())], WRITE_S)
        self._known = CopyState(), b""

    def close(self) -> None:
        self._pool.close()

    def _check_room(self, old: CopyState, new: CopyState, changes: Sequence[Change]) -> None:
        added = sum(
            sum(change.sizes) + len(change.rows) * (ROW_BYTES + INDEX_ENTRY_BYTES * (2 + len(change.table.indexes)))
            for change in changes
            if isinstance(change, Put)
        )
        if not added and not adds_index(old, new):
            return
        size, used = self.instance.size, self.used_bytes()
        if used + added > size and old.changes and self._may_have_gaps and time.monotonic() > self._next_rewrite:
            self.compact(old)
            used = self.used_bytes()
        if used + added > size:
            why = f"it uses {used / 2**20:.1f} MiB of its size of {size / 2**20:.1f} MiB"
            why += f" and needs {added / 2**20:.1f} MiB more" if added else ""
            raise NoSpace(self._full(), why=why, hint="attach it again with --replace and a larger --size")

    def _full(self) -> str:
        return f'attached instance "{self.instance.name}" is full'

    def _discard(self, why: str) -> DamagedError:
        """Rename a schema that was altered from outside, so that the shards are copied again. Return the error."""
        error = DamagedError(f'the shards on attached instance "{self.instance.name}" are damaged', why=why)
        logger.error("%s; their schema is now %s_damaged", error, self._schema)
        self._rename("damaged", ())
        return error

    def _rename(self, suffix: str, first: Sequence[Statement]) -> None:
        aside = f"{self._schema}_{suffix}"
        renaming = f"DROP SCHEMA IF EXISTS {aside} CASCADE", f"ALTER SCHEMA {self._schema} RENAME TO {aside}"
        self._known = CopyState(), b""
        self._transaction("ISOLATION LEVEL READ COMMITTED", [*first, *((text, ()) for text in renaming)], WRITE_S)

    def _transaction(self, mode: str, statements: Sequence[Statement], timeout_s: float) -> list[Result]:
        begin = [(f"BEGIN {mode}", ()), (f"SET LOCAL statement_timeout = {int(timeout_s * 1000)}", ())]
        return self._run([*begin, *statements, ("COMMIT", ())], timeout_s)[len(begin) : -1]

    def _run(self, statements: Sequence[Statement], timeout_s: float) -> list[Result]:
        try:
            return self._pool.run(statements, timeout_s)
        except SqlError as error:
            if error.sqlstate == "53100":
                raise NoSpace(self._full(), why=error.what) from error
            raise _Refused(self.instance.name, error) from error
