"""What becomes of rows that refer to changed ones: each is changed by a planned statement, with all of its rules.

The order is PostgreSQL's: row after row, for each the foreign keys by their age, and what follows from an action behind
all that was waiting by then. So nothing here calls itself, however long a chain of rows is.

Source: PostgreSQL 15, `ri_triggers.c`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache

from mesh.dataclass import dataclass
from query.bind.actions import SET_DEFAULT, ActionBinder
from query.bind.context import Context
from query.bound.bound_changes import BoundChange
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column, Role, ShardedTable, Table
from query.context import interrupts
from query.context.settings import Settings
from query.emit.changes import ChangeEmitter, WrittenChange
from query.errors import unsupported
from query.execution.changed_rows import ChangedRow
from query.execution.changing import Changing
from query.execution.connection import Connection
from query.execution.rules import CASCADES, DISABLED, Referred, Row, Rules, moved, places_of, references_to
from query.shards.writing.prefetching import prefetch
from query.store.columns import named
from query.store.numerics import scale_of, text_of, unscaled
from query.types import NUMERIC, Value

Write = Callable[[Table, Sequence[ChangedRow], frozenset[int] | None], None]
"""Has a transaction see rows; see `Overlay.write`."""

PLANS_KEPT = 256


@dataclass(frozen=True, slots=True)
class Wave:
    """Rows of a table that were changed together, by their numbers: as they are, and see `Rules.keys_before`."""

    table: Table
    rows: dict[int, ChangedRow]
    before: dict[int, Row]


@dataclass(frozen=True, slots=True)
class Left:
    """A key that a row has no more."""

    referred: Referred
    was: Row
    now: Row | None  # None: the row is gone
    action: str
    referring: list[tuple[int, int]]  # numbers and stamps

    @property
    def kind_of_action(self) -> tuple[int, bool]:
        """The foreign key, and whether the referenced row was deleted."""
        return self.referred.key.oid, self.now is None


class Moves:
    """The updates that the actions of one statement have made, to detect an endless cycle."""

    def __init__(self) -> None:
        self._seen: set[tuple[int, int, Row, Row | None]] = set()

    def note(self, left: Left, row: int) -> None:
        if (move := (left.referred.key.oid, row, left.was, left.now)) in self._seen:
            raise unsupported("swapping key values through a cycle of ON UPDATE CASCADE foreign keys")
        self._seen.add(move)


class Cascades:
    """Those of one statement; for the arguments see `Settling`."""

    def __init__(
        self, connection: Connection, catalog: Catalog, changing: Changing, rules: Rules, write: Write
    ) -> None:
        self._connection = connection
        self._catalog = catalog
        self._changing = changing
        self._rules = rules
        self._write = write
        self._moves = Moves()
        self.done: dict[tuple[int, bool], tuple[WrittenChange, list[ChangedRow]]] = {}
        """The statement of each action, and its rows."""
        self.latest: dict[int, dict[int, ChangedRow]] = {}
        """What the actions have made of rows in the end, by table and number."""
        self.before: dict[int, dict[int, Row]] = {}
        """Likewise what they were before the statement, in tables with foreign keys."""

    def follow(self, first: Sequence[Wave]) -> None:
        """Carry out all that follows from rows which are written.

        Raises:
            SqlError: 23503, or what an UPDATE of the rows that refer would raise.
        """
        waiting = deque(first)
        while waiting:
            interrupts.check()
            following: dict[int, Wave] = {}
            if waiting[0].table.foreign_keys:
                known = self.before.setdefault(waiting[0].table.oid, {})
                known.update({number: old for number, old in waiting[0].before.items() if number not in known})
            # All are found before any is written: one row's new key may be the old one of another.
            for left in list(self.left(waiting.popleft())):
                if left.action in CASCADES:
                    table = left.referred.table
                    self._act(left, following.setdefault(table.oid, Wave(table, {}, {})))
                if left.action not in CASCADES or left.action == SET_DEFAULT:  # the default may be that very key
                    self._rules.check_left(left.referred, left.was, left.action)
            for wave in following.values():
                sets = (written.changed for written, _ in self.done.values() if written.table == wave.table.oid)
                self._rules.check_unique(wave.table, list(wave.rows.values()), frozenset().union(*sets))
            waiting += following.values()

    def left(self, wave: Wave) -> Iterator[Left]:
        """Those that somebody refers to."""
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
                        yield Left(referred, was, now, action, referring)

    def _prefetch(self, wave: Wave, referred: Referred) -> None:
        """Fetch the sharded rows that refer to the wave's old keys, and those that may have taken these keys over."""
        key = referred.key
        if isinstance(wave.table, ShardedTable) or isinstance(referred.table, ShardedTable):
            rows = moved(wave.table, key.target_columns, [wave.rows[number] for number in wave.before], wave.before)
            keys = [tuple(wave.before[row.number][column - 1] for column in key.target_columns) for row in rows]
            prefetch(self._connection, referred.table, key.columns, keys)
            if not CASCADES.issuperset((key.on_delete, key.on_update)) or SET_DEFAULT in (key.on_delete, key.on_update):
                prefetch(self._connection, wave.table, key.target_columns, keys)

    def _act(self, left: Left, wave: Wave) -> None:
        table, action = wave.table, left.kind_of_action
        if action not in self.done:
            self.done[action] = planned_action(self._catalog, left, self._connection.moment.settings), []
        written, all_rows = self.done[action]
        latest, referring = self.latest.setdefault(table.oid, {}), left.referring
        if any(number in latest for number, _ in referring):  # another action was there first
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

    def _updated(self, written: WrittenChange, left: Left, number: int, stamp: int) -> list[ChangedRow]:
        """The row keeps the stamp at which it was seen to refer: if somebody has changed it since, that is noticed."""
        self._moves.note(left, number)
        new = action_inputs(self._catalog, left)
        found = self._changing.find(written, left.referred.table, (number, *new), lambda row: None)
        return [ChangedRow(number, stamp, row.values) for row in found.rows]


def action_inputs(catalog: Catalog, left: Left) -> Row:
    """Return the new key, as the parameters of an action that follow the row's number."""
    key = left.referred.key
    return tuple(map(as_input, named(catalog.table(key.target), key.target_columns), left.now or ()))


def planned_action(catalog: Catalog, left: Left, settings: Settings) -> WrittenChange:
    """Return the statement that changes one referencing row. It is kept for later transactions."""
    return _planned(catalog, left.referred.table.oid, *left.kind_of_action, settings.within(0))


def planned_change(emitter: ChangeEmitter, change: BoundChange, catalog: Catalog, parameters: int) -> WrittenChange:
    """Write a change, with what it needs to fire triggers."""
    written = emitter.change(change)
    if not catalog.triggers():
        return written
    from query.triggers.plans import with_triggers

    return with_triggers(written, change, catalog, parameters)


@lru_cache(PLANS_KEPT)
def _planned(catalog: Catalog, oid: int, reference: int, is_gone: bool, settings: Settings) -> WrittenChange:
    table = catalog.table(oid)
    key = next(key for key in table.foreign_keys if key.oid == reference)
    owner = catalog.find(table.owner)
    assert isinstance(owner, Role), "who owns something cannot be dropped"
    binder = ActionBinder(Context(catalog, catalog.database_of(table), owner, settings=settings))
    change, parameters = binder.action(table, key, is_gone=is_gone), 1 + len(key.columns)
    return planned_change(ChangeEmitter(catalog, parameters), change, catalog, parameters)


def as_input(column: Column, value: Value) -> Value:
    """A value that lies in this column, as statements take it."""
    if column.type != NUMERIC or not isinstance(value, int | str):
        return value
    digits = scale_of(column.typmod)
    return text_of(str(value)) if digits is None else unscaled(value, digits)
