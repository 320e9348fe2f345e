"""The steps that sharded tables add to a commit.

A commit is checked for conflicts against the buffer of recently changed rows, as if that were the whole table. This is
sound for two reasons: every change after the transaction began is still in the buffer, and the commit carries images
(copies) of the older rows that it depends on.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from consensus.fsm.sqlite_state import SqliteState
from mesh.errors import ProtocolError
from query.catalog.definitions import CATALOG, Index, ShardedTable, Table
from query.shards import snapshot
from query.store.catalog import Catalog, Change
from query.store.entries import Commit, ObjectChange, RowImages, ShardedCommit, TableChanges
from query.store.last_changes import LastChanges
from query.store.physical import is_rewritten
from query.store.references import ROWS_AT_ONCE, Runs, runs
from query.store.refusals import BUFFER_FULL, NOT_SHARDED_COMMIT, TRANSACTION_TOO_LARGE, NotApplied, stale
from query.store.rows import RowTables, cut
from query.store.sharded.batches import Entry, insert_runs
from query.store.sharded.marks import Marks, Sharding, select, sharding_of
from query.store.sharded.trimming import create_shard_tables, name_shards, update_named

COMPILED_MAX = 500


class ShardedTables:
    """Applies commits to sharded tables, and caches each table's compiled key-to-shard function.

    The cache depends only on table definitions, so rollbacks cannot outdate it.
    """

    def __init__(self, state: SqliteState, catalog: Catalog, rows: RowTables, last_changes: LastChanges) -> None:
        self.state = state
        self.catalog = catalog
        self.rows = rows
        self.last_changes = last_changes
        self._compiled: dict[int, Sharding] = {}
        self._horizon = b"", 0  # with the encoded map that has it

    def insert_runs(self, entries: Sequence[Entry]) -> Iterator[tuple[list[Entry], ShardedCommit | None]]:
        return insert_runs(entries, self.catalog)

    def horizon(self) -> int:
        """Return the shard map's horizon. Comparing the map's bytes is much faster than hashing them for a cache."""
        for (written,) in select(self.state, "SELECT map FROM shard_map"):
            if written != self._horizon[0]:
                self._horizon = written, snapshot.decode_map(written).horizon
            return self._horizon[1]
        return 0

    def sharding(self, table: ShardedTable) -> Sharding:
        known = self._compiled.get(table.oid)
        if known is None or known.table is not table:
            if len(self._compiled) >= COMPILED_MAX:
                self._compiled.clear()
            known = self._compiled[table.oid] = sharding_of(table)
        return known

    def begin(self, commit: Commit, index: int) -> ShardedChanges:
        """Start applying a commit to sharded tables, and return the object that tracks its changes to them.

        Raises:
            NotApplied: The transaction is too old to check for conflicts: rows changed since it began may now be stored
                only on shard nodes.
        """
        return ShardedChanges(self, commit, index)


class ShardedChanges:
    """Applies the steps of one commit that concern sharded tables.

    A table that the commit creates or converts is treated as unsharded until `finish` assigns its rows to shards. Only
    a `ShardedCommit` records when its transaction began; any other commit may change definitions, and is assumed to
    have begun before every change.
    """

    def __init__(self, tables: ShardedTables, commit: Commit, index: int) -> None:
        self._tables = tables
        self._state = tables.state
        self._index = index
        self._is_sharded_commit = isinstance(commit, ShardedCommit)
        self._since = commit.since if isinstance(commit, ShardedCommit) else 0
        self._marks = Marks(tables.state, index)
        self._changes: Sequence[Change] = ()
        self._new: set[int] = set()
        self._has_shards = self._state.connection.table_exists("main", "shard_map")
        if self._is_sharded_commit and self._has_shards:
            self._check_horizon()

    def _check_horizon(self) -> None:
        if self._since < self._tables.horizon():
            raise stale("The transaction began too long ago to be checked against sharded tables.")

    # --- before the rows --------------------------------------------------------------------------------------

    def place_images(
        self, images: Iterable[RowImages], objects: Sequence[ObjectChange], at_once: int
    ) -> Iterator[None]:
        """Insert a commit's copies of the sharded rows that it depends on into SQLite, for its conflict checks.

        Rows that changed since they were read are skipped. Call this before any DDL, because the old table definition
        determines the shard that stores each row.
        """
        for some in images:
            if (table := self._table_of(some, objects)) is None:
                continue
            sharding = self._tables.sharding(table)
            ((first_id, next_id),) = self._select("first_id, next_id", table.oid)
            stored = [place for place, number in enumerate(some.columns, 2) if number <= len(table.columns)]
            columns = tuple(some.columns[place - 2] for place in stored)
            key = some.columns.index(table.shard_key) + 2
            for rows in cut(some.rows, at_once):
                current = {}
                for row in rows:
                    if len(row) != len(some.columns) + 2 or not 0 < row[0] < next_id or not 0 < row[1] <= self._index:
                        raise ProtocolError(f"invalid image of a row of {table.name}")
                    if row[0] >= first_id and not self._marks.has(table.oid, row[0], sharding.shard_of(row[key])):
                        current[row[0]] = [*(row[place] for place in stored), row[1], row[0]]
                self._tables.rows.insert_numbered(table, columns, list(current.values()))
                self._marks.mark(sharding, runs(current))
                yield

    def _table_of(self, images: RowImages, objects: Sequence[ObjectChange]) -> ShardedTable | None:
        """Return the sharded table that these row copies in a commit belong to, or None if it is not sharded."""
        found = self._tables.catalog.find(images.table)
        entry, stored = found or (0, None)
        computed_with = stored
        if not images.definition:
            change = next((each for each in objects if each.oid == images.table), None)
            if change is None or change.before != entry:
                raise stale("The definition of a table has changed.")
            computed_with = CATALOG.decode(change.definition) if change.definition else None
        elif images.definition != entry:
            raise stale("The definition of a table has changed.")
        if not isinstance(stored, ShardedTable) or not isinstance(computed_with, Table):
            return None
        needed = {column.number for column in computed_with.columns[: len(stored.columns)] if not column.dropped}
        if not needed <= set(images.columns):
            raise ProtocolError(f"the images of rows of {stored.name} lack columns")
        return stored

    def redefine(self, changes: Sequence[Change]) -> Iterator[None]:
        """Validate schema changes to sharded tables, and delete the bookkeeping of dropped ones.

        Raises:
            NotApplied: The shard nodes could not apply a change, such as a new shard key or column type.
        """
        self._changes = changes
        for old, new in changes:
            if isinstance(old, ShardedTable) and new is None:
                yield from self._remove_rows(old.oid)
                self._state.run("DELETE FROM shard_tables WHERE oid = ?", (old.oid,))
            elif isinstance(old, ShardedTable):
                _check_redefinition(old, new)
            elif isinstance(new, ShardedTable):
                if not self._is_sharded_commit:
                    raise stale(NOT_SHARDED_COMMIT)
                if not 0 < new.shard_key <= len(new.columns):
                    raise ProtocolError(f"{new.name} has no column {new.shard_key} to be sharded by")
                self._new.add(new.oid)

    def _remove_rows(self, table: int) -> Iterator[None]:
        yield from self._marks.remove_all(table)
        self._state.run("UPDATE shard_buffer SET removed = ?", (self._index,))

    # --- the rows ---------------------------------------------------------------------------------------------

    def is_partial(self, table: int) -> bool:
        """Return whether some rows of the table are stored only on shard nodes."""
        return self._has_shards and self._select("trimmed", table) == [(1,)]

    def buffer_for(self, table: Table, changes: TableChanges) -> _Buffer | None:
        """Return the object that records a table's row changes for its shards to copy.

        Return None if the table is unsharded, or becomes sharded in this commit.

        Raises:
            NotApplied: A constraint was added after the transaction began, so it may be unchecked on the shards.
        """
        relied_on = [table.oid] if changes.inserted or changes.updated else []
        if changes.updated or changes.deleted or changes.emptied:
            relied_on += [other.oid for other, _ in self._tables.catalog.referring(table.oid)]
        for oid in relied_on if self._has_shards else ():
            for trimmed, constrained in self._select("trimmed, constrained", oid):
                if trimmed and constrained > self._since:
                    raise stale("A constraint was added to a sharded table after this transaction began.")
        if not isinstance(table, ShardedTable) or table.oid in self._new:
            return None
        return _Buffer(self, self._tables.sharding(table))

    def truncate(self, table: int) -> Iterator[None]:
        yield from self._remove_rows(table)
        text = "UPDATE shard_tables SET first_id = next_id, trimmed = 0, truncated = ? WHERE oid = ?"
        self._state.run(text, (self._index, table))

    def take_ids(self, table: int, count: int) -> int:
        ((first,),) = self._select("next_id", table)
        self._state.run("UPDATE shard_tables SET next_id = ? WHERE oid = ?", (first + count, table))
        return int(first)

    def mark(self, sharding: Sharding, rows: Runs) -> None:
        self._marks.mark(sharding, rows)

    def mark_inserted(self, sharding: Sharding, first: int, last: int) -> Iterator[None]:
        return self._marks.mark_new(sharding, (first, last))

    def _select(self, columns: str, table: int) -> list[tuple[int, ...]]:
        return select(self._state, f"SELECT {columns} FROM shard_tables WHERE oid = ?", (table,))

    # --- after the rows ---------------------------------------------------------------------------------------

    def finish(self, commit: Commit) -> Iterator[None]:
        """Finish a commit: assign the rows of newly sharded tables to shards, and update the shard map.

        Then check the size limit of the buffer, which holds changed rows until their shards have copied them.

        Raises:
            NotApplied: The buffer is full, or a new constraint may not hold for the rows on the shard nodes.
        """
        if self._new:
            create_shard_tables(self._state)
        elif not self._has_shards:
            return
        yield from self._marks.write_new()
        if self._changes:
            self._check_constraints({read.table for read in commit.reads})
        has_directories = False
        for old, new in self._changes:
            if isinstance(new, ShardedTable) and new.oid in self._new:
                yield from self._mark_all(new, is_conversion=old is not None)
            before, after = (each.directory if isinstance(each, ShardedTable) else () for each in (old, new))
            if before != after and (table := new or old) is not None:
                has_directories = True
                name_shards(self._state, table.oid, new if isinstance(new, ShardedTable) else None)
                if isinstance(old, ShardedTable) and isinstance(new, ShardedTable):
                    yield from self._mark_moved(new)
        if has_directories:
            update_named(self._state, self._index)
        self._marks.save()
        self._check_room()

    def _check_constraints(self, read: set[int]) -> None:
        """Refuse a new unique or foreign key on a sharded table if rows changed after the session validated the key."""
        for table, verified in _new_constraints(self._changes):
            self._state.run("UPDATE shard_tables SET constrained = ? WHERE oid = ?", (self._index, table))
            if not any(map(self.is_partial, verified)):
                continue
            if any(oid not in read and self._tables.last_changes.of(oid) > self._since for oid in verified):
                raise stale("A table that was read has changed since.")

    def _mark_all(self, table: ShardedTable, *, is_conversion: bool) -> Iterator[None]:
        ((last,),) = select(self._state, f"SELECT ifnull(max(_id), 0) FROM t{table.oid}")
        self._state.run(
            "INSERT INTO shard_tables VALUES (?, ?, 1, 0, 0, 0, ?)",
            (table.oid, last + 1, self._index if is_conversion else 0),
        )
        for run in self._in_steps(table):
            yield from self._marks.mark_new(self._tables.sharding(table), run)
            yield
        yield from self._marks.write_new()

    def _mark_moved(self, table: ShardedTable) -> Iterator[None]:
        """Reassign rows that await copying to shards, after the table's explicit key-to-shard mapping changed.

        The session has verified that the shard nodes store no affected rows.
        """
        shard_of = self._tables.sharding(table).shard_of
        text = f"""SELECT id, shard, c{table.shard_key} FROM shard_marks JOIN t{table.oid} ON _id = id
            WHERE oid = {table.oid} AND live AND id BETWEEN ? AND ?"""
        for run in self._in_steps(table):
            moved = [row for row, shard, key in select(self._state, text, run) if shard_of(key) != shard]
            self._marks.mark(self._tables.sharding(table), runs(moved))
            yield

    def _in_steps(self, table: Table) -> Iterator[tuple[int, int]]:
        """Yield row id ranges that split a sharded table's locally stored rows into small batches."""
        some = f"SELECT _id FROM t{table.oid} WHERE _id > ? ORDER BY _id LIMIT {ROWS_AT_ONCE}"
        last = 0
        while True:
            ((first, last),) = select(self._state, f"SELECT min(_id), max(_id) FROM ({some})", (last,))
            if first is None:
                return
            yield first, last

    def _check_room(self) -> None:
        limit = snapshot.BUFFER_BYTES_MAX
        if self._marks.grown_bytes <= 0 or (size := snapshot.buffer_size(self._state.connection)[1]) <= limit:
            return
        if (own := self._marks.own_bytes) > limit:
            detail = f"It changes {own} bytes of sharded tables; the limit is {limit}."
            raise NotApplied("54000", TRANSACTION_TOO_LARGE, detail)
        detail = f"With this transaction, {size} bytes would wait to be copied to shard holders; the limit is {limit}."
        raise NotApplied("53400", BUFFER_FULL, detail)


class _Buffer:
    """Records one commit's row changes to one sharded table, for its shards to copy; see `query.store.rows.Buffer`."""

    def __init__(self, changes: ShardedChanges, sharding: Sharding) -> None:
        self._changes = changes
        self._sharding = sharding

    def truncate(self) -> Iterator[None]:
        return self._changes.truncate(self._sharding.table.oid)

    def take_ids(self, count: int) -> int:
        return self._changes.take_ids(self._sharding.table.oid, count)

    def mark(self, rows: Runs) -> None:
        self._changes.mark(self._sharding, rows)

    def mark_inserted(self, first: int, last: int) -> Iterator[None]:
        return self._changes.mark_inserted(self._sharding, first, last)


def _check_redefinition(old: ShardedTable, new: object) -> None:
    if not isinstance(new, ShardedTable) or _placement(new) != _placement(old):
        raise NotApplied("0A000", f'cannot change the shard key or strategy of sharded table "{old.name}"')
    if new.columns[new.shard_key - 1].dropped:
        raise NotApplied("0A000", f'cannot drop the shard key of sharded table "{old.name}"')
    if is_rewritten(old, new):
        raise NotApplied("0A000", f'cannot change the type of a column of sharded table "{old.name}"')


def _placement(table: ShardedTable) -> tuple[str, int, int]:
    return table.distribution.strategy, table.shard_key, table.shard_step


def _new_constraints(changes: Sequence[Change]) -> Iterator[tuple[int, tuple[int, ...]]]:
    """Yield the table of each new unique or foreign key, with the tables whose rows the session had to verify."""
    for old, new in changes:
        if isinstance(new, Index) and new.unique:
            if not (isinstance(old, Index) and old.unique and (old.parts, old.where) == (new.parts, new.where)):
                yield new.table, (new.table,)
        elif isinstance(old, Table) and isinstance(new, Table):
            unique = [set(key.columns) for key in old.keys] + [
                {part.column for part in index.parts}
                for index, _ in changes
                if isinstance(index, Index) and index.table == old.oid and index.unique and not index.where
            ]
            if any(set(key.columns) not in unique for key in new.keys):
                yield new.oid, (new.oid,)
            known = {foreign.oid for foreign in old.foreign_keys}
            for foreign in new.foreign_keys:
                if foreign.oid not in known:
                    yield new.oid, () if foreign.oid in new.not_valid else (new.oid, foreign.target)
