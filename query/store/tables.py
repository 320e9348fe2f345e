"""The SQL store's state machine, which applies or refuses each Raft entry of `query.store.entries`.

A refusal's code is `sql.` followed by the SQLSTATE. `sql.40001` means that a row, a table or the catalog changed after
the transaction read it, so the transaction must be retried. See docs/design/sql.md.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from functools import partial
from importlib import import_module
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

import apsw
import msgpack

from consensus.fsm.sqlite_part import RESULT_TABLES, SqlitePart
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_head import Tables
from consensus.ledger.ledger_entries import Done, Result
from consensus.ledger.ledger_facts import Context, done, refused
from mesh.errors import ProtocolError, UpgradeNeeded
from query.catalog.definitions import CATALOG, Index, Object, ShardedTable, Table
from query.store.altering import DdlApplier
from query.store.catalog import Catalog, first_rows
from query.store.commit_size import commit_bytes
from query.store.deferred_drops import DeferredDrops
from query.store.duplicates import Duplicates
from query.store.entries import (
    PART,
    REFUSED,
    SHARD_MAP_KINDS,
    SQL,
    Commit,
    Fragment,
    ObjectChange,
    Release,
    RelyingCommit,
    Reserve,
    ReservingCommit,
    RowsSeen,
    SetSequence,
    ShardedCommit,
    SharingCommit,
    Stage,
    StageImages,
    TableChanges,
    TableRead,
    Together,
)
from query.store.equal_values import provide
from query.store.index_backfill import IndexBackfill
from query.store.last_changes import LastChanges
from query.store.lock_epochs import LockEpochs, RevokeLocks
from query.store.lock_leases import SetLeases, check_lease, set_leases
from query.store.references import ROWS_AT_ONCE, References
from query.store.refusals import NOT_SHARDED_COMMIT, NotApplied, stale
from query.store.row_sizes import STEP_BYTES
from query.store.rows import RowTables
from query.store.sequences import CREATE_SEQUENCES, Sequences
from query.store.staging import CREATE_STAGED, Staging

if TYPE_CHECKING:
    from query.store.sharded.commits import ShardedChanges, ShardedTables

STORE_TABLES = Tables(1, (*RESULT_TABLES, *first_rows(), *CREATE_SEQUENCES, *CREATE_STAGED), register_functions=provide)

LONG_BYTES = 64 * 1024
"""Commits larger than this, roughly two thousand rows, are applied in steps so that the event loop keeps running."""

STINT_S = 0.003
"""The time slice for applying a large commit, per `REST_S`. Writes and linearizable reads wait for the whole commit."""

_MALFORMED = (
    ProtocolError,
    ValueError,
    TypeError,
    AttributeError,
    IndexError,
    OverflowError,
    msgpack.UnpackException,
    apsw.SQLError,
    apsw.BindingsError,
    apsw.ConstraintError,
    apsw.MismatchError,
    apsw.TooBigError,
    apsw.RangeError,
)
"""Exceptions that a malformed entry raises. They become refusals, so that one bad entry cannot crash every node."""


def open_store(folder: Path, key: bytes, *, has_others: Callable[[], bool] = lambda: True) -> SqlitePart[StoreTables]:
    """Open the SQL store in `folder`. This blocks. See `SqlitePart` for `has_others` and the exceptions."""
    opened = partial(SqliteState, key=key, tables=STORE_TABLES)
    return SqlitePart(PART, folder, opened, StoreTables, has_others=has_others, slice_s=STINT_S)


def _has_rows_alone(commit: Commit) -> bool:
    """Return whether a commit fits in one entry and only changes rows: no DDL, TRUNCATE, sequences, locks or shards."""
    if commit.objects or commit.staged or commit.sequences or type(commit) is not Commit:
        return False
    for changes in commit.tables:  # noqa: SIM110 - `any` would take as long as all the rest
        if changes.emptied:
            return False
    return True


def _decode(payload: bytes) -> object:
    """Decode a SQL Raft entry, importing the types of shard map entries only when the first one arrives."""
    try:
        return SQL.decode(payload)
    except UpgradeNeeded:
        import_module("query.shards.transitions")
        return SQL.decode(payload)


def _carried_commit(entry: ReservingCommit) -> Commit:
    if not isinstance(commit := _decode(entry.commit), Commit):
        raise ProtocolError("a reservation carries an entry that is not a commit")
    return commit


def _run_through(steps: Generator[None, None, str]) -> str:
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return str(end.value)


def ignore(error: Exception) -> None:
    """Discard the error. This is the default handler for malformed entries."""


class StoreTables:
    """The state machine that checks SQL entries for conflicts and applies them to SQLite.

    Args:
        state: A SQLite file with the schema `STORE_TABLES`.
        on_malformed: Called with the exception that a malformed entry raised.
    """

    def __init__(self, state: SqliteState, on_malformed: Callable[[Exception], None] = ignore) -> None:
        self._state = state
        self._on_malformed = on_malformed
        self._catalog = Catalog(state)
        self.leaving = DeferredDrops(state)
        """The dropped tables and indexes that await background deletion."""
        self._rows = RowTables(state, self._catalog, self.leaving)
        self._sequences = Sequences(state, self._catalog)
        self._staging = Staging(state)
        self._tenures = LockEpochs(state)
        self._last_changes = LastChanges(state)
        self.filling = IndexBackfill(state, self._catalog)
        """The backfill of indexes that are not complete yet."""
        self.duplicates = Duplicates(state, self._catalog)
        """The tracker of duplicate keys in indexes that are about to become unique."""
        self._read: tuple[bytes, object] = (b"", None)
        self._sharded: ShardedTables | None = None

    @property
    def path(self) -> str:
        """The SQLite file's path, for opening read-only connections. It changes when a peer's copy is installed."""
        return self._state.path

    @property
    def connection(self) -> apsw.Connection:
        """The SQLite connection that applies Raft entries. Use it only for short reads between entries."""
        return self._state.connection

    def run(self, payload: bytes, context: Context) -> Result:
        """Apply one Raft entry, which may be a batch of commits, and return its result or refusal."""
        try:
            entry = self._entry(payload)
            if not isinstance(entry, Together | ReservingCommit):
                return self._run_one(entry, payload, context)
            several = [(_decode(one), one) for one in entry.entries] if isinstance(entry, Together) else [(entry, b"")]
            carried = {
                place: _carried_commit(one)
                for place, (one, _) in enumerate(several)
                if isinstance(one, ReservingCommit)
            }
        except ProtocolError as error:
            return self._senseless(error)
        results = self._run_reserving(several, carried, context) if carried else self._run_each(several, context)
        if not isinstance(entry, Together):
            return results[0]
        return done("\n".join([result.detail if isinstance(result, Done) else REFUSED for result in results]))

    def _run_reserving(
        self, entries: Sequence[tuple[object, bytes]], carried: Mapping[int, Commit], context: Context
    ) -> list[Result]:
        """Apply a batch with `ReservingCommit`s, whose commits are `carried` by their places.

        All their reservations come first, so that the commits can still be applied together.
        """
        results: dict[int, Result] = {}
        reserved: dict[int, str] = {}
        left: dict[int, tuple[object, bytes]] = {}
        for place, (entry, payload) in enumerate(entries):
            if not isinstance(entry, ReservingCommit):
                left[place] = entry, payload
                continue
            try:
                first, last = self._sequences.reserve(Reserve(entry.sequence, entry.count, entry.definition))
                commit = self._sequences.corrected(entry, carried[place], first, last)
            except NotApplied as reason:
                results[place] = reason.refused
                continue
            except _MALFORMED as error:
                results[place] = self._senseless(error)
                continue
            reserved[place] = f"{first} {last}"
            if commit is not None:
                left[place] = commit, entry.commit
        results.update(zip(left, self._run_each(list(left.values()), context), strict=True))
        for place, values in reserved.items():
            results[place] = done(f"{values} {int(isinstance(results.get(place), Done))}")
        return [results[place] for place in range(len(entries))]

    def _run_each(self, entries: Sequence[tuple[object, bytes]], context: Context) -> list[Result]:
        """Apply or refuse each entry of a batch."""
        if len(entries) > 1 and self._run_all([entry for entry, _ in entries], context.index):
            return [done()] * len(entries)
        if self._sharded is None:
            return [self._run_one(*each, context) for each in entries]
        results: list[Result] = []
        for run, combined in self._sharded.insert_runs(entries):
            if combined is not None and isinstance(result := self._run_one(combined, b"", context), Done):
                results += [result] * len(run)
            else:
                results += [self._run_one(*each, context) for each in run]
        return results

    def _run_all(self, entries: Sequence[object], index: int) -> bool:
        """Try to apply a batch of row-only commits under one savepoint, and return whether all succeeded.

        On False the changes are rolled back, and the caller must apply each entry separately.
        """
        commits = [entry for entry in entries if isinstance(entry, Commit) and _has_rows_alone(entry)]
        if len(commits) < len(entries):
            return False
        self._state.run("SAVEPOINT entries")
        try:
            for commit in commits:
                self._commit_rows(commit, index)
        except (NotApplied, *_MALFORMED):
            self._state.run("ROLLBACK TO entries")
            commits.clear()
        self._state.run("RELEASE entries")
        return bool(commits)

    def _run_one(self, entry: object, payload: bytes, context: Context) -> Result:
        self._state.run("SAVEPOINT entry")
        try:
            result: Result = done(self._apply(entry, payload, context))
        except NotApplied as reason:
            self._take_back(entry)
            result = reason.refused
        except _MALFORMED as error:
            self._take_back(entry)
            result = self._senseless(error)
        self._state.run("RELEASE entry")
        return result

    def commit_bytes(self, commit: Commit) -> int:
        """Estimate the disk space that applying a commit takes."""
        return commit_bytes(self._state, self._catalog, commit)

    def staged_bytes(self, transaction: bytes) -> int:
        """Return the bytes that a large transaction has sent ahead of its commit."""
        return self._staging.size_of(transaction)

    def takes_long(self, payload: bytes) -> bool:
        """Return whether the entry writes or scans so many rows that it must be applied in steps."""
        try:
            entry = self._entry(payload)
            if not isinstance(entry, Commit):
                return payload.startswith(SHARD_MAP_KINDS, 2) and self._has_many_marks()
            if isinstance(entry, ShardedCommit) and self._may_remove_marks(entry) and self._has_many_marks():
                return True
            return bool(entry.staged) or len(payload) > LONG_BYTES or any(map(self._is_large, entry.objects))
        except ProtocolError:
            return False

    def _may_remove_marks(self, commit: Commit) -> bool:
        return any(each.emptied for each in commit.tables) or any(not each.definition for each in commit.objects)

    def _has_shards(self) -> bool:
        return self._state.row("SELECT 1 FROM pragma_table_list('shard_map')") is not None

    def _has_many_marks(self) -> bool:
        text = f"SELECT 1 FROM shard_buffer WHERE marks > {ROWS_AT_ONCE} OR bytes + converted_bytes > {STEP_BYTES}"
        return self._has_shards() and self._state.row(text) is not None

    def _is_large(self, change: ObjectChange) -> bool:
        """Return whether a catalog change redefines a large table or adds a unique index to one.

        Either may have to check every row. The result stays the same while the entry is being applied.
        """
        found = self._catalog.find(change.oid)
        if found is not None and isinstance(found[1], Table):
            return self.filling.is_large(change.oid)
        new: Object | None = CATALOG.decode(change.definition) if change.definition else None
        if not isinstance(new, Index) or not new.unique:
            return False
        table = self._catalog.find(new.table)
        return table is not None and isinstance(table[1], Table) and self.filling.is_large(new.table)

    def steps(self, payload: bytes, context: Context) -> Generator[None, None, Result]:
        """Apply a long-running entry, yielding between steps, and return its result or refusal."""
        entry = self._entry(payload)
        try:
            if not isinstance(entry, Commit):
                return done((yield from self._change_map(entry, context)))
            yield from self._commit(entry, context.index, ROWS_AT_ONCE)
        except NotApplied as reason:
            return reason.refused
        except _MALFORMED as error:
            return self._senseless(error)
        return done()

    def refuse(self, payload: bytes) -> None:
        """Clean up after a long-running commit was refused and rolled back.

        Clear the catalog cache, and delete the data that the transaction sent in earlier Raft entries.
        """
        self._forget(self._entry(payload))

    def discard_unfinished(self) -> None:
        """Discard the stored parts of uncommitted multi-entry transactions, after a recovery lost Raft entries.

        A commit does not state how many parts it has, so it would otherwise apply an incomplete transaction.
        """
        self._staging.clear()

    def _entry(self, payload: bytes) -> object:
        """Decode an entry, caching the most recent one because it is requested repeatedly."""
        if self._read[0] is not payload:
            self._read = payload, _decode(payload)
        return self._read[1]

    def _senseless(self, error: Exception) -> Result:
        """Return the refusal of a malformed entry. It omits SQLite's message, which could differ between nodes."""
        self._on_malformed(error)
        return refused("sql.XX000", "this change of the SQL tables makes no sense", type(error).__name__)

    def _take_back(self, entry: object) -> None:
        self._state.run("ROLLBACK TO entry")
        self._forget(entry)

    def _forget(self, entry: object) -> None:
        self._catalog.forget()
        if isinstance(entry, Commit) and entry.staged:
            self._staging.remove(entry.staged)

    def _apply(self, entry: object, payload: bytes, context: Context) -> str:
        match entry:
            case Commit():
                if _has_rows_alone(entry):
                    self._commit_rows(entry, context.index)
                else:
                    for _ in self._commit(entry, context.index):
                        pass
            case Stage() | StageImages() | Fragment():
                self._staging.add(entry, payload, context)
            case Reserve():
                return "{} {}".format(*self._sequences.reserve(entry))
            case Release():
                self._sequences.release(entry)
            case SetSequence():
                self._sequences.set(entry)
            case SetLeases():
                return set_leases(self._state, entry)
            case RevokeLocks():
                self._tenures.revoke(entry, context.index)
            case Together():
                raise ProtocolError("entries within entries within an entry")
            case _ if payload.startswith(SHARD_MAP_KINDS, 2):
                return _run_through(self._change_map(entry, context))
        return ""

    def _change_map(self, entry: object, context: Context) -> Generator[None, None, str]:
        from query.shards.transitions import MapEntry
        from query.store.sharded.trimming import change_map

        assert isinstance(entry, MapEntry), "its kind says so"
        return change_map(self._state, entry, context)

    def _commit_rows(self, commit: Commit, index: int) -> None:
        """Apply a commit that only changes rows, on a fast path if its tables have no foreign keys or shards."""
        for read in commit.reads:
            self._check_unchanged(read)
        tables = [self._as_computed(changes, index) for changes in commit.tables]
        if not all(map(self._rows.is_alone, tables)):
            for _ in self._commit(commit, index):
                pass
            return
        for table, changes in zip(tables, commit.tables, strict=True):
            self._rows.change(table, changes, index)
        self._last_changes.note([table.oid for table in tables], index)

    def _commit(self, commit: Commit, index: int, at_once: int = sys.maxsize) -> Iterator[None]:
        """Check and apply any kind of commit, yielding after every `at_once` rows."""
        if isinstance(commit, RelyingCommit):
            self._tenures.rely(commit.reliance, index)
        shards = yield from self._begin_sharded(commit, index, at_once)
        has_images = isinstance(commit, ShardedCommit)
        for seen in commit.seen if isinstance(commit, SharingCommit) else ():
            self._rows.look_at(self._certifiable(seen, index, has_images=has_images), seen)
        if commit.staged:
            commit = self._staging.with_definitions(commit)
            yield
        for read in commit.reads:
            self._check_unchanged(read)
        references = References(self._state, self._catalog, shards.is_partial if shards else None)
        changed: set[int] = set()
        altering = None
        if commit.objects:
            altering = DdlApplier(
                self._state, self._catalog, self._sequences, references, self.filling, self.leaving, self.duplicates
            )
            redefined = self._catalog.change(commit.objects, index)
            if shards is not None:
                yield from shards.redefine(redefined)
            elif any(isinstance(new, ShardedTable) for _, new in redefined):
                raise stale(NOT_SHARDED_COMMIT)
            yield from altering.begin(redefined)
        for stands in commit.sequences:
            self._sequences.set(SetSequence(stands.sequence, stands.value, stands.is_called))
        if commit.staged or at_once < sys.maxsize:
            for changes in self._changes(commit):
                table = self._certifiable(changes, index, has_images=has_images)
                yield from self._rows.vacate(table, changes, references, at_once)
                yield  # decoding a staged part also takes time
        for changes in self._changes(commit):
            table = self._certifiable(changes, index, has_images=has_images)
            buffer = shards.buffer_for(table, changes) if shards else None
            yield from self._rows.apply(table, changes, index, references, at_once, buffer)
            changed.add(changes.table)
        if commit.staged:
            yield from self._staging.remove_each(commit.staged)
        if altering is not None:
            yield from altering.finish()
        yield from references.check()
        if shards is not None:
            yield from shards.finish(commit)
        self._last_changes.note(changed, index)

    def _begin_sharded(self, commit: Commit, index: int, at_once: int) -> Generator[None, None, ShardedChanges | None]:
        """Start a commit's work on sharded tables; return None if it cannot affect any.

        Refuse a transaction that is too old to check for conflicts, and load its copies of the sharded rows that those
        checks need.
        """
        if not isinstance(commit, ShardedCommit) and not ((commit.objects or commit.staged) and self._has_shards()):
            return None
        if self._sharded is None:
            from query.store.sharded.commits import ShardedTables

            self._sharded = ShardedTables(self._state, self._catalog, self._rows, self._last_changes)
        shards = self._sharded.begin(commit, index)
        if isinstance(commit, ShardedCommit):
            objects = commit.objects
            if commit.staged:
                objects = self._staging.with_definitions(commit).objects
                yield from shards.place_images(self._staging.images(commit.staged), objects, at_once)
            yield from shards.place_images(commit.images, objects, at_once)
        return shards

    def _certifiable(self, changes: TableChanges | RowsSeen, index: int, *, has_images: bool) -> Table:
        """Return the definition of the table in which a commit changes or share-locks these rows.

        Refuse the commit if that table, or one linked by a foreign key, was sharded after the transaction began.
        """
        table = self._as_computed(changes, index)
        if not has_images and self._rows.is_near_shards(table):
            raise stale(NOT_SHARDED_COMMIT)
        return table

    def _check_unchanged(self, read: TableRead) -> None:
        if read.table < 0:
            check_lease(self._state, -read.table)
            return
        is_catalog = read.table == 0  # `entries.CATALOG`
        changed = self._catalog.version if is_catalog else self._last_changes.of(read.table)
        if changed != read.changed:
            raise stale("A table that was read has changed since.")

    def _changes(self, commit: Commit) -> Iterable[TableChanges]:
        return chain(self._staging.tables(commit.staged), commit.tables) if commit.staged else commit.tables

    def _as_computed(self, changes: TableChanges | RowsSeen, index: int) -> Table:
        """Return the table's definition. Refuse the commit if it changed after the transaction used it."""
        found = self._catalog.find(changes.table)
        if found is None or not isinstance(found[1], Table) or found[0] != (changes.definition or index):
            raise stale("The definition of a table has changed.")
        return found[1]
