"""Run the referential actions of foreign keys: CASCADE, SET NULL and SET DEFAULT.

Each referencing row is changed by a planned statement, so all its constraints apply. The order is PostgreSQL's: row by
row, oldest foreign key first, with follow-up actions added to the end of a queue. A long chain of rows therefore needs
no recursion.

Source: PostgreSQL 15, `ri_triggers.c`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache

from mesh.dataclass import dataclass
from query.bind.context import Context
from query.bind.foreign_key_actions import SET_DEFAULT, ActionBinder
from query.bound.bound_changes import BoundChange
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column, Role, ShardedTable, Table
from query.context import interrupts
from query.context.settings import Settings
from query.emit.changes import ChangeEmitter, EmittedChange
from query.errors import unsupported
from query.execution.connection import Connection
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.writing.constraints import (
    CASCADES,
    DISABLED,
    ConstraintChecker,
    IncomingForeignKey,
    Row,
    moved,
    places_of,
    references_to,
)
from query.execution.writing.row_evaluator import RowEvaluator
from query.shards.writing.prefetching import prefetch
from query.store.columns import named
from query.store.numerics import scale_of, text_of, unscaled
from query.types import NUMERIC, Value

Write = Callable[[Table, Sequence[ChangedRow], frozenset[int] | None], None]
"""A callback that makes changed rows visible to their transaction; see `Overlay.write`."""

PLANS_KEPT = 256


@dataclass(frozen=True, slots=True)
class ChangeBatch:
    """Changed rows of one table that may trigger foreign key actions, with their new and old values by row id."""

    table: Table
    rows: dict[int, ChangedRow]
    before: dict[int, Row]


@dataclass(frozen=True, slots=True)
class RemovedKey:
    """A referenced key value that a DELETE or UPDATE has removed, with the rows that still reference it."""

    referred: IncomingForeignKey
    was: Row
    now: Row | None  # None if the row was deleted
    action: str
    referring: list[tuple[int, int]]  # row ids and stamps

    @property
    def kind_of_action(self) -> tuple[int, bool]:
        """Identifies the referential action to run: the foreign key's oid, and True for ON DELETE."""
        return self.referred.key.oid, self.now is None


class CycleDetector:
    """Records the updates that one statement's foreign key actions have made, to detect an endless cascade."""

    def __init__(self) -> None:
        self._seen: set[tuple[int, int, Row, Row | None]] = set()

    def note(self, left: RemovedKey, row: int) -> None:
        if (move := (left.referred.key.oid, row, left.was, left.now)) in self._seen:
            raise unsupported("swapping key values through a cycle of ON UPDATE CASCADE foreign keys")
        self._seen.add(move)


class Cascades:
    """Runs the referential actions of one statement. See `WriteExecutor` for the arguments."""

    def __init__(
        self, connection: Connection, catalog: Catalog, changing: RowEvaluator, rules: ConstraintChecker, write: Write
    ) -> None:
        self._connection = connection
        self._catalog = catalog
        self._changing = changing
        self._rules = rules
        self._write = write
        self._moves = CycleDetector()
        self.done: dict[tuple[int, bool], tuple[EmittedChange, list[ChangedRow]]] = {}
        """The planned statement of each referential action, and the rows that it changed."""
        self.latest: dict[int, dict[int, ChangedRow]] = {}
        """The final version of each row that an action changed, by table and row id."""
        self.before: dict[int, dict[int, Row]] = {}
        """The values of changed rows before the statement, by table and row id; only tables with foreign keys."""

    def follow(self, first: Sequence[ChangeBatch]) -> None:
        """Run all referential actions that the written rows trigger, directly or indirectly.

        Raises:
            SqlError: 23503, or any error of an UPDATE of the referencing rows.
        """
        waiting = deque(first)
        while waiting:
            interrupts.check()
            following: dict[int, ChangeBatch] = {}
            if waiting[0].table.foreign_keys:
                known = self.before.setdefault(waiting[0].table.oid, {})
                known.update({number: old for number, old in waiting[0].before.items() if number not in known})
            # Find all referencing rows before writing any: one row's new key may be another's old key.
            for left in list(self.left(waiting.popleft())):
                if left.action in CASCADES:
                    table = left.referred.table
                    self._act(left, following.setdefault(table.oid, ChangeBatch(table, {}, {})))
                if left.action not in CASCADES or left.action == SET_DEFAULT:  # the default may be the removed key
                    self._rules.check_left(left.referred, left.was, left.action)
            for wave in following.values():
                sets = (written.changed for written, _ in self.done.values() if written.table == wave.table.oid)
                self._rules.check_unique(wave.table, list(wave.rows.values()), frozenset().union(*sets))
            waiting += following.values()

    def left(self, wave: ChangeBatch) -> Iterator[RemovedKey]:
        """Yield the key values that a batch of changes removed and that other rows still reference."""
        references, places = references_to(self._catalog, wave.table), places_of(wave.table)
        is_disabled = bool(references) and self._rules.are_disabled(wave.table)
        for referred in references:
            self._prefetch(wave, referred)
        for number, old in interrupts.checked(wave.before.items()):
            values = wave.rows[number].values
            for referred in references:
                key = referred.key
                was = tuple(old[column - 1] for column in key.target_columns)
                now = None if values is None else tuple(values[places[column]] for column in key.target_columns)
                if None not in was and now != was:
                    self._rules.note_left(key, was)
                    action = key.on_delete if now is None else key.on_update
                    if is_disabled:
                        action = DISABLED
                    if action in CASCADES:
                        self._rules.refuse_unseen(referred, was)
                    if referring := self._rules.referring(referred, was):
                        yield RemovedKey(referred, was, now, action, referring)

    def _prefetch(self, wave: ChangeBatch, referred: IncomingForeignKey) -> None:
        """Fetch from the shards, in bulk, the child and parent rows that a foreign key cascade is about to look up."""
        key = referred.key
        if isinstance(wave.table, ShardedTable) or isinstance(referred.table, ShardedTable):
            rows = moved(wave.table, key.target_columns, [wave.rows[number] for number in wave.before], wave.before)
            keys = [tuple(wave.before[row.number][column - 1] for column in key.target_columns) for row in rows]
            prefetch(self._connection, referred.table, key.columns, keys)
            if not CASCADES.issuperset((key.on_delete, key.on_update)) or SET_DEFAULT in (key.on_delete, key.on_update):
                prefetch(self._connection, wave.table, key.target_columns, keys)

    def _act(self, left: RemovedKey, wave: ChangeBatch) -> None:
        table, action = wave.table, left.kind_of_action
        if action not in self.done:
            self.done[action] = planned_action(self._catalog, left, self._connection.moment.settings), []
        written, all_rows = self.done[action]
        latest, referring = self.latest.setdefault(table.oid, {}), left.referring
        if any(number in latest for number, _ in referring):  # an earlier action has changed some of the rows
            still = set(self._rules.referring(left.referred, left.was))
            referring = [each for each in referring if each in still]
        if written.kind == "delete":
            rows = [ChangedRow(number, stamp, None) for number, stamp in referring]
        else:
            rows = [row for number, stamp in referring for row in self._updated(written, left, number, stamp)]
        for number, old in self._rules.keys_before(table, rows).items():
            wave.before.setdefault(number, old)
        self._write(table, rows, None)
        all_rows += rows
        for row in interrupts.checked(rows):
            latest[row.number] = wave.rows[row.number] = row

    def _updated(self, written: EmittedChange, left: RemovedKey, number: int, stamp: int) -> list[ChangedRow]:
        """Compute one referencing row's new values for CASCADE, SET NULL or SET DEFAULT.

        The result keeps `stamp`, the row's version when it was first read, so that a concurrent change is detected.
        """
        self._moves.note(left, number)
        new = action_inputs(self._catalog, left)
        found = self._changing.find(written, left.referred.table, (number, *new), lambda row: None)
        return [ChangedRow(number, stamp, row.values) for row in found.rows]


def action_inputs(catalog: Catalog, left: RemovedKey) -> Row:
    """Return the new key values, which a referential action takes as parameters after the row id."""
    key = left.referred.key
    return tuple(map(as_input, named(catalog.table(key.target), key.target_columns), left.now or (), strict=False))


def planned_action(catalog: Catalog, left: RemovedKey, settings: Settings) -> EmittedChange:
    """Return the cached statement that applies CASCADE, SET NULL or SET DEFAULT to one referencing row."""
    return _planned(catalog, left.referred.table.oid, *left.kind_of_action, settings.within(0))


def planned_change(emitter: ChangeEmitter, change: BoundChange, catalog: Catalog, parameters: int) -> EmittedChange:
    """Translate a bound INSERT, UPDATE or DELETE to SQLite, including what it needs to fire triggers."""
    written = emitter.change(change)
    if not catalog.triggers():
        return written
    from query.triggers.plans import with_triggers

    return with_triggers(written, change, catalog, parameters)


@lru_cache(PLANS_KEPT)
def _planned(catalog: Catalog, oid: int, reference: int, is_gone: bool, settings: Settings) -> EmittedChange:
    table = catalog.table(oid)
    key = next(key for key in table.foreign_keys if key.oid == reference)
    owner = catalog.find(table.owner)
    assert isinstance(owner, Role), "who owns something cannot be dropped"
    binder = ActionBinder(Context(catalog, catalog.database_of(table), owner, settings=settings))
    change, parameters = binder.action(table, key, is_gone=is_gone), 1 + len(key.columns)
    return planned_change(ChangeEmitter(catalog, parameters), change, catalog, parameters)


def as_input(column: Column, value: Value) -> Value:
    """Convert a column's stored value to the form of a statement parameter."""
    if column.type != NUMERIC or not isinstance(value, int | str):
        return value
    digits = scale_of(column.typmod)
    return text_of(str(value)) if digits is None else unscaled(value, digits)
