"""Read the committed rows of one sharded table, as one connection's snapshot sees them.

They are the rows in the node's buffer of recent changes, plus a replica's rows that are not marked as outdated. The
replica must have every change that has left the buffer, and none newer than the snapshot. The same rule applies to rows
that this session has cached in memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, islice
from operator import itemgetter

import apsw

from mesh.dataclass import dataclass
from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable
from query.context import interrupts
from query.errors import SqlError
from query.shards.keys import shards_of
from query.shards.reading.copies import Copy, CopyTooLarge, is_worth_a_copy
from query.shards.reading.local_copy import Indexes, read_locally, search_for
from query.shards.reading.merging import merged, unmarked
from query.shards.reading.pruning import EQUALITIES, Condition, comparisons_of, select_shards
from query.shards.reading.routing import Router
from query.shards.reading.row_cache import BY_ID, Key, RowCache
from query.shards.reading.scanning import ROW_ID, Batch, Scanning, StoredRow
from query.shards.reading.selecting import Selection, Stopwatch, column_list, has_key_form, key_form, where
from query.shards.snapshot import TableSnapshot, read_table
from query.types import Value

KEYS_PER_REQUEST = 1000
COMPOUND_KEYS_PER_REQUEST = 200
"""A request has one list for each column, so it matches all their combinations."""

KEY_BYTES_PER_REQUEST = 128 * 1024
PARALLEL_REQUESTS = 4

_SIZED = (str, bytes)

SKIPPED_ROW_S = 1e-6
"""The time that a holder needs to test a row. Hedging a scan any sooner would only repeat its work on other holders."""


@dataclass(frozen=True, slots=True)
class Source:
    """A session's resources for reading sharded tables: its SQLite connection, request router and memory limits."""

    sqlite: apsw.Connection
    router: Router
    copies_bytes_max: int
    remembered_bytes_max: int


@dataclass(frozen=True, slots=True)
class AccessPath:
    """The shape of one scan of a sharded table: the columns that it reads and whether an index serves it."""

    columns: tuple[int, ...]  # in order, including those that are compared
    is_indexed: bool
    name: str


def changed_meanwhile() -> SqlError:
    detail = "A sharded table was dropped or altered while this statement was starting."
    return SqlError("40001", "could not serialize access due to concurrent update", detail=detail)


class CommittedRows:
    """Reads the committed rows of one sharded table, for one version of its schema."""

    def __init__(self, source: Source, table: ShardedTable, catalog: Catalog) -> None:
        self.table = table
        self.all_columns = tuple(column.number for column in table.columns)
        self.row_estimate = 0
        self._source, self._sqlite = source, source.sqlite
        self._snapshot: TableSnapshot | None = None
        self._data_version = -1
        self._floor: int | None = None  # the highest one in `_snapshot`
        self._remembered = RowCache(source.remembered_bytes_max)
        self._copies: list[Copy] = []
        self._spent: dict[str, Stopwatch] = {}
        self._is_too_large = False
        self.follow(catalog)

    def follow(self, catalog: Catalog) -> None:
        self.indexes = Indexes(self.table, catalog)

    def end_statement(self) -> None:
        self._copies, self._spent, self._is_too_large = [], {}, False

    def end_transaction(self) -> None:
        self._remembered = RowCache(self._source.remembered_bytes_max)

    def snapshot(self) -> TableSnapshot:
        """Return the table's state. A statement must be running on the connection, or the state may change at once."""
        text = "SELECT next_id - first_id FROM shard_tables WHERE oid = ?"
        rows = self._sqlite.execute(text, (self.table.oid,)).get
        if rows is None:
            raise changed_meanwhile()
        version = self._sqlite.data_version("store")
        if self._snapshot is None or version != self._data_version:
            before, self._snapshot = self._snapshot, read_table(self._sqlite, self.table.oid)
            if before is None or before.map is not self._snapshot.map:
                self._floor = None
            self.row_estimate, self._data_version = rows, version
        return self._snapshot

    # --- the rows of a statement ------------------------------------------------------------------------------

    def rows(
        self, snapshot: TableSnapshot, access: AccessPath, conditions: Sequence[Condition], *, may_write: bool
    ) -> Iterable[Batch]:
        """Return at least the rows that match, in `_id` order.

        Args:
            may_write: The transaction may need the images of these rows.
        """
        columns = access.columns
        if not snapshot.is_trimmed and access.is_indexed:
            return self._buffered(columns, conditions)
        if self._remembered and (known := self._recalled(snapshot, conditions)) is not None:
            return [self._projected(known, columns)]
        spent = self._spent.get(access.name) or self._spent.setdefault(access.name, Stopwatch())
        try:
            if (copy := self._copy(snapshot, columns, spent)) is not None:
                return self._current(snapshot, copy.as_of, copy.rows(columns, conditions), columns, conditions)
        except CopyTooLarge:
            self._copies, self._is_too_large = [], True
            if not access.is_indexed:
                raise
        if may_write and snapshot.is_trimmed:
            return spent.timed(self._fetched_for_writing(snapshot, columns, conditions))
        return spent.timed(self._fetched(snapshot, columns, conditions))

    def _copy(self, snapshot: TableSnapshot, columns: tuple[int, ...], spent: Stopwatch) -> Copy | None:
        for copy in self._copies:
            if copy.columns.issuperset(columns) and self._counts(snapshot, copy.as_of):
                return copy
        if self._is_too_large or not is_worth_a_copy(spent, self.row_estimate):
            return None
        self._copies = [each for each in self._copies if self._counts(snapshot, each.as_of)]
        rows, source = self._fetched(snapshot, columns, (), reads_all=True, with_shards=True), self._source
        self._copies.append(Copy(self.table, columns, rows, snapshot.index, source.copies_bytes_max))
        spent.lookups, spent.seconds = 0, 0.0
        return self._copies[-1]

    def _fetched(
        self,
        snapshot: TableSnapshot,
        columns: Sequence[int],
        conditions: Sequence[Condition],
        *,
        reads_all: bool = False,
        with_shards: bool = False,
        shards: Sequence[int] | None = None,
    ) -> Iterable[Batch]:
        """Send the first requests to the holders, and return their rows merged with the buffer's."""
        buffered: Iterable[Batch] = self._buffered(columns, conditions, with_shards=with_shards)
        if not snapshot.is_trimmed:
            return buffered
        interrupts.check()
        search = search_for(self.table, self.indexes, columns, conditions)
        local, remote = read_locally(self._source.router.holders, snapshot, *search) if search else ([], None)
        buffered = merged(buffered, [unmarked(self._sqlite, self.table.oid, local)])
        if remote is not None and not remote:
            return buffered
        shards = select_shards(self.table, conditions) if shards is None else shards
        if remote is not None and not (shards := sorted(remote.intersection(shards))):
            return buffered
        equal = {each.column for each in conditions if each.operator in EQUALITIES}
        may_skip = bool(conditions) and not any(index[0] in equal for index in self.indexes.all)
        work_s = self.row_estimate * SKIPPED_ROW_S if may_skip else 0.0
        router, comparisons = self._source.router, comparisons_of(conditions)
        pages = Scanning(router, snapshot, shards, columns, comparisons, reads_all=reads_all, work_s=work_s)
        return merged(buffered, (unmarked(self._sqlite, self.table.oid, batch) for batch in pages))

    def _fetched_for_writing(
        self, snapshot: TableSnapshot, columns: tuple[int, ...], conditions: Sequence[Condition]
    ) -> Iterator[Batch]:
        """Fetch rows, and remember what saves the commit from asking for them again."""
        values = self._equal_values(conditions)
        unique = next((each for each in self.indexes.unique if values.keys() >= set(each)), None)
        if unique is not None and (self.table.shard_key in unique or self.table.shard_key not in values):
            yield self._projected(self.lookup(snapshot, unique, [tuple(values[number] for number in unique)]), columns)
            return
        is_whole = bool(values) or all(each.dropped or each.number in columns for each in self.table.columns)
        for batch in self._fetched(snapshot, self.all_columns if is_whole else columns, conditions, with_shards=True):
            self._remembered.add_shards(batch)
            if is_whole:
                self._remembered.add_rows(snapshot.index, batch)
            yield self._projected(batch, columns) if is_whole else batch

    def _buffered(
        self, columns: Sequence[int], conditions: Sequence[Condition], *, with_shards: bool = False
    ) -> Selection:
        oid, (match, values) = self.table.oid, where(self.table, conditions)
        shard = f"(SELECT shard FROM shard_marks WHERE oid = {oid} AND id = _id AND live)" if with_shards else "NULL"
        text = f"SELECT _id, {shard}, _stamp{column_list(columns)} FROM store.t{oid} WHERE {match} ORDER BY _id"
        return Selection(self._sqlite, text, values)

    def _projected(self, rows: Batch, columns: tuple[int, ...]) -> Batch:
        if columns == self.all_columns:
            return rows
        return list(map(itemgetter(0, 1, 2, *(number + 2 for number in columns)), rows))

    # --- rows that were read earlier --------------------------------------------------------------------------

    def _counts(self, snapshot: TableSnapshot, as_of: int) -> bool:
        """Return whether the buffer still has every change since the rows were read."""
        if as_of == snapshot.index:
            return True
        if self._floor is None:
            self._floor = snapshot.scope(shards_of(self.table)).floor
        return max(self._floor, snapshot.truncated) <= as_of < snapshot.index

    def _current(
        self,
        snapshot: TableSnapshot,
        as_of: int,
        rows: Iterable[Batch],
        columns: Sequence[int],
        conditions: Sequence[Condition],
    ) -> Iterable[Batch]:
        """Bring rows that were read earlier up to the snapshot."""
        if as_of == snapshot.index:
            return rows
        unchanged = (unmarked(self._sqlite, self.table.oid, batch) for batch in rows)
        return merged(self._buffered(columns, conditions, with_shards=True), unchanged)

    def _recalled(self, snapshot: TableSnapshot, conditions: Sequence[Condition]) -> Batch | None:
        for columns, key, _ in self._remembered.matching(self._equal_values(conditions)):
            if (rows := self._recalled_key(snapshot, columns, key)) is not None:
                return rows
        return None

    def _recalled_key(self, snapshot: TableSnapshot, columns: tuple[int, ...], key: Key) -> Batch | None:
        found = self._remembered.get(columns, key)
        if found is None or not self._counts(snapshot, found[0]):
            return None
        as_of, rows = found
        if as_of == snapshot.index:
            return rows
        current = self._current(snapshot, as_of, [rows], self.all_columns, self._conditions(columns, [key]))
        return list(chain.from_iterable(current))

    def _equal_values(self, conditions: Sequence[Condition]) -> dict[int, Value]:
        equal = (each for each in conditions if each.operator in EQUALITIES and len(each.values) == 1)
        return {each.column: self._key_form(each.column, each.values[0]) for each in equal}

    def _key_form(self, number: int, value: Value) -> Value:
        return key_form(self.table.columns[number - 1], value) if number else value

    # --- lookups by key ---------------------------------------------------------------------------------------

    def lookup(self, snapshot: TableSnapshot, columns: tuple[int, ...], keys: Iterable[Key]) -> Batch:
        """Return all columns of the rows that have one of these keys, in `_id` order, and remember them."""
        found: Batch = []
        missing: list[Key] = []
        for key in dict.fromkeys(self._keys(columns, keys)):
            if None in key or (columns == BY_ID and isinstance(key[0], int) and key[0] < 0):
                continue
            known = self._recalled_key(snapshot, columns, key) if self._remembered else None
            if known is None:
                missing.append(key)
            else:
                found += known
        if columns == BY_ID and self._remembered.shards:
            seen = self._where_last_seen(snapshot, missing)
            missing = list(set(missing).difference(row[:1] for row in seen))
            found += seen
        for key, rows in self._fetched_keys(snapshot, columns, missing):
            found += rows
            if snapshot.is_trimmed:
                self._remembered.add(columns, key, snapshot.index, rows)
        return sorted(found, key=ROW_ID)

    def has_any(self, snapshot: TableSnapshot, columns: tuple[int, ...], keys: Iterable[Key]) -> bool:
        """Return whether a row has one of these keys, which have no NULL."""
        for chunk, scan in self._scans(snapshot, columns, self._keys(columns, keys), columns):
            for batch in scan:
                if not set(chunk).isdisjoint(self._keys(columns, (row[3:] for row in batch))):
                    return True
        return False

    def _where_last_seen(self, snapshot: TableSnapshot, ids: Sequence[Key]) -> Batch:
        """Look for rows only in the shards where they were seen, because other shards may be unavailable."""
        known = self._remembered.shards
        seen = {key: known[key[0]] for key in ids if isinstance(key[0], int) and key[0] in known}
        fetched = self._fetched_keys(snapshot, BY_ID, list(seen), sorted(set(seen.values())))
        rows = [row for _, some in fetched for row in some]
        self._remembered.add_rows(snapshot.index, rows)
        return rows

    def _fetched_keys(
        self, snapshot: TableSnapshot, columns: tuple[int, ...], keys: list[Key], shards: Sequence[int] | None = None
    ) -> Iterator[tuple[Key, Batch]]:
        places = [number + 2 if number else 0 for number in columns]
        for chunk, scan in self._scans(snapshot, columns, keys, self.all_columns, shards):
            found: dict[Key, list[StoredRow]] = {key: [] for key in chunk}
            for batch in scan:
                of_rows = self._keys(columns, (tuple([row[place] for place in places]) for row in batch))
                for key, row in zip(of_rows, batch, strict=True):
                    if key in found:
                        found[key].append(row)
            yield from found.items()

    def _scans(
        self,
        snapshot: TableSnapshot,
        columns: tuple[int, ...],
        keys: Iterable[Key],
        returned: tuple[int, ...],
        shards: Sequence[int] | None = None,
    ) -> Iterator[tuple[list[Key], Iterable[Batch]]]:
        """Yield the keys in chunks, each with at least its rows. Several chunks are requested at a time."""
        chunks = _chunks(keys, KEYS_PER_REQUEST if len(columns) == 1 else COMPOUND_KEYS_PER_REQUEST)
        fetch = partial(self._fetched, snapshot, returned, reads_all=True, with_shards=True, shards=shards)
        while some := list(islice(chunks, PARALLEL_REQUESTS)):
            yield from [(chunk, fetch(self._conditions(columns, chunk))) for chunk in some]

    def _keys(self, columns: tuple[int, ...], keys: Iterable[Key]) -> Iterable[Key]:
        if not any(map(self._has_key_form, columns)):
            return keys
        return (tuple(map(self._key_form, columns, key, strict=False)) for key in keys)

    def _conditions(self, columns: tuple[int, ...], keys: Sequence[Key]) -> list[Condition]:
        return [
            Condition(number, "key" if self._has_key_form(number) else "in", tuple(dict.fromkeys(values)))
            for number, values in zip(columns, zip(*keys, strict=True), strict=True)
        ]

    def _has_key_form(self, number: int) -> bool:
        return number > 0 and has_key_form(self.table.columns[number - 1])


def _chunks(keys: Iterable[Key], count_max: int) -> Iterator[list[Key]]:
    chunk: list[Key] = []
    size = 0
    for key in keys:
        chunk.append(key)
        for value in key:
            if isinstance(value, _SIZED):
                size += len(value)
        if len(chunk) == count_max or size > KEY_BYTES_PER_REQUEST:
            yield chunk
            chunk, size = [], 0
    if chunk:
        yield chunk
