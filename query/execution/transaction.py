"""A SQL transaction: its snapshot, uncommitted writes, savepoints and commit.

If a statement is the whole transaction, its rows can go straight into the commit's Raft entry. Otherwise they are kept
in the overlay, the session's store of uncommitted rows, where later statements see them. See docs/design/sql.md.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Iterable, Iterator
from collections.abc import Sequence as Several
from contextlib import contextmanager
from dataclasses import field
from functools import partial
from itertools import chain

from query.bind.locking import STRENGTHS
from query.catalog.catalog import Catalog
from query.catalog.definitions import Object, ShardedTable, Table
from query.context.parameters import Parameters
from query.emit.changes import EmittedChange
from query.errors import SqlError
from query.execution.commit.ddl_conflicts import refuse_clashes
from query.execution.commit.preparation import commit_changes
from query.execution.concurrency.acquisition import (
    give_back_keys,
    is_late,
    take_changed,
    take_rows,
    take_table,
    take_without_waiting,
    wait_for,
)
from query.execution.concurrency.holders import Holder, Scope, as_parent
from query.execution.concurrency.locked_rows import LockedRows, RowLockConflict
from query.execution.concurrency.locks import KEY_SHARE, NO_LOCK, UPDATE, Keys, Rows
from query.execution.concurrency.races import RaceDetector
from query.execution.concurrency.table_locks import WRITING
from query.execution.planning.implied_reads import read_by_rules
from query.execution.planning.invalidation import is_affected
from query.execution.planning.plans import Plan, StalePlan
from query.execution.resources import SessionResources
from query.execution.savepoints import Savepoint, place_of
from query.execution.sequence.drawing import Draws, ValuesReserved
from query.execution.sequence.private_sequences import OwnSequences
from query.execution.sequence.values import NoValueLeft, Taken
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.writing.constraints import is_plain, parents_of, scope_of
from query.execution.writing.deferred_constraints import DeferredConstraints
from query.execution.writing.executor import Changed, WriteExecutor, changed
from query.execution.writing.row_evaluator import Outcome, RowEvaluator
from query.prepared import Row
from query.shards.writing.images import Images
from query.shards.writing.involvement import defines_involved, involved_tables, sharded_tables
from query.shards.writing.new_keys import may_commit, needs_only_free_keys
from query.shards.writing.registration import Registration
from query.shards.writing.row_limit import check_row_sizes
from query.store.entries import SetSequence
from query.types import Value

READ_COMMITTED = "read committed"
SERIALIZABLE = "serializable"

CARRIED_ROWS_MAX = 100


@dataclasses.dataclass(slots=True)
class Transaction:
    """One explicit or implicit transaction of a session.

    Args:
        tools: The session's resources.
        catalog: The committed catalog. The attribute later includes the transaction's own DDL.
        isolation: The isolation level, by PostgreSQL's name.
        is_read_only: Whether writes are forbidden.
    """

    tools: SessionResources
    catalog: Catalog
    isolation: str = READ_COMMITTED
    is_read_only: bool = False
    has_begun: bool = False
    """Whether a statement has run, after which the isolation level is fixed."""
    locked: LockedRows = field(init=False)
    """The rows locked with FOR UPDATE, FOR SHARE and their variants."""
    registration: Registration = field(init=False)
    """Registers the transaction as a user of sharded tables: with its snapshot, or before it first writes or locks a
    table that involves them.
    """
    has_snapshot: bool = False
    """Whether the transaction reads from a fixed snapshot, taken at its first statement."""
    stored: Catalog = field(init=False)
    """The catalog without this transaction's changes."""
    granted: Catalog | None = None
    """The latest catalog, for privilege checks, if DDL was committed after the snapshot."""
    savepoints: list[Savepoint] = field(default_factory=list)
    taken: list[Taken] = field(default_factory=list)
    """The sequence values that the current statement has drawn."""
    restarts: dict[int, OwnSequences] = field(default_factory=dict)
    """The sequences that this transaction has restarted. Other sessions see the restart after the commit."""
    returned: dict[int, Several[Row]] = field(default_factory=dict)
    """The result rows of each part of the last statement with a data-modifying WITH."""
    own: OwnSequences = field(default_factory=OwnSequences)
    timing: DeferredConstraints = field(default_factory=DeferredConstraints)
    bulk_insert: Callable[[Plan], Awaitable[int]] | None = None
    """During a COPY: inserts a batch of rows in place of the statement's own, and returns their number."""
    definitions: int = 0
    """The number of times that the transaction has changed the catalog."""
    _objects: dict[int, Object | None] = field(default_factory=dict)
    _direct: Changed | None = None
    _images: Images | None = None
    _reads: dict[int, int] = field(default_factory=dict)
    holder: Holder = field(default_factory=Holder)
    _version: int = 0  # the overlay's version at the start; earlier versions hold the rows of temporary tables

    def __post_init__(self) -> None:
        self.locked = LockedRows(self.tools.locks, self.holder, self.tools.short_reads)
        self.registration = Registration(self.tools)
        self.stored = self.catalog
        self.catalog = self.tools.temporary.over(self.stored)
        self._version = self.tools.overlay.version

    # --- reading ----------------------------------------------------------------------------------------------

    def begin_statement(self, newest: Catalog) -> None:
        """Start a statement. Above READ COMMITTED, the first one takes the transaction's snapshot."""
        self.has_begun = True
        self.taken.clear()
        if self._direct is not None:  # the previous statement was expected to be the last
            direct, self._direct = self._direct, None
            self.write(direct.table, direct.outcome.rows)
        if self.isolation != READ_COMMITTED and not self.has_snapshot:
            if sharded_tables(newest):
                self.registration.begin()
            self.tools.connection.sqlite.execute("BEGIN")
            self.has_snapshot = True
        if self.has_snapshot:  # sequences and privileges ignore the snapshot
            self.tools.sequences.follow_all(now := self.tools.short_reads.newest_catalog())
            self.granted = None if now.version == newest.version else self._with_own(self.tools.temporary.over(now))
            if newest.version == self.stored.version:  # an old catalog is reread each time, as a different object
                newest = self.stored
        self.know(newest)

    def know(self, newest: Catalog) -> None:
        """Adopt a newer committed catalog, and reapply the transaction's own DDL to it.

        Raises:
            SqlError: 40001 if concurrent DDL changed the same objects, or a table that this transaction has written.
        """
        self.tools.overlay.follow(newest)
        if newest is self.stored:
            return
        refuse_clashes(self._objects, self.stored, newest)
        newly_involved = involved_tables(newest) - involved_tables(self.stored)  # their writes lack a `since`
        for oid in (table.oid for table in self.tools.overlay.tables):
            is_other = newest.entry_of(oid) != self.stored.entry_of(oid) or oid in newly_involved
            if is_other and not self.tools.overlay.let_go(oid):
                raise SqlError("40001", "could not serialize access due to concurrent update")
        catalog = self._with_own(self.tools.temporary.over(newest))
        if newly_involved and self.registration.since is None and defines_involved(self._objects, catalog):
            raise SqlError("40001", "could not serialize access due to concurrent update")  # new keys lack one too
        self.stored, self.catalog = newest, catalog

    def _with_own(self, catalog: Catalog) -> Catalog:
        return catalog.with_changes(self._objects.items()) if self._objects else catalog

    @contextmanager
    def planned(self) -> Iterator[None]:
        """Raise `StalePlan` after the block if DDL invalidated the statement's plan meanwhile.

        The daemon may apply DDL at any time. `StalePlan` replaces any error from the block, which the DDL may have
        caused.
        """
        error: SqlError | None = None
        try:
            yield
        except SqlError as raised:
            error = raised
        self.check_plan(error)

    def check_plan(self, error: SqlError | None = None, *, is_strict: bool = False) -> None:
        """Raise `StalePlan` if DDL has invalidated the statement's plan, or else `error` if there is one.

        Args:
            is_strict: The catalog may have been stale when the statement began, so any DDL counts.
        """
        row = self.tools.connection.sqlite.execute("SELECT entry FROM changed WHERE oid = 0").fetchone()
        if row is None or (row[0] != self.stored.version and self._is_outdated(is_strict=is_strict)):
            raise StalePlan from error
        if error is not None:
            raise error

    def _is_outdated(self, *, is_strict: bool) -> bool:
        """Return whether the statement must restart after concurrent DDL, or a `setval` on a sequence that it used."""
        newest = self.tools.short_reads.newest_catalog()
        shared = (each for each in self.taken if self.own_sequences(each[0]) is None)
        is_old = not newest.plans_as(self.stored) if is_strict else is_affected(self.holder.needs, self.stored, newest)
        return is_old or any(self.tools.sequences.is_void(each, newest) for each in shared)

    def note_read(self, plan: Plan, *, has_failed: bool = False) -> None:
        """Record the relations that a plan uses. Under SERIALIZABLE, those it reads must be unchanged at commit."""
        self.holder.needs |= plan.privileges
        if self.isolation == SERIALIZABLE:
            self.lock([*plan.relations_read, *read_by_rules(plan, self.catalog, has_failed=has_failed)])
            self.timing.read.update(plan.relations_read)

    def lock(self, tables: Several[int]) -> None:
        """Add tables to the read set: the commit fails if another transaction changes them from now on."""
        for oid in tables:
            if oid not in self._reads and isinstance(self.stored.find(oid), Table):
                self._reads[oid] = self.tools.connection.changed_by(oid)

    def lock_row(self, table: int, row: int, stamp: int, strength: int, wait: str) -> bool:
        """Lock a row for FOR UPDATE or FOR SHARE; see `LockedRows.take`. New and temporary rows need no lock."""
        if row < 0 or self.is_temporary(table):
            return True
        if self.is_read_only:
            what = f"SELECT FOR {STRENGTHS[strength].upper()}"
            raise SqlError("25006", f"cannot execute {what} in a read-only transaction")
        if strength == UPDATE and self.catalog.is_referred_to(table):
            self.locked.parents.add(as_parent(table))
        return self.locked.take(self.catalog.table(table), row, stamp, strength, wait)

    def keep_locked(self) -> bool:
        """Record the versions of the rows just locked. Return False if one has changed, so the statement restarts."""
        return self.locked.keep(self.tools.connection.sqlite, self.stored, is_snapshot=self.has_snapshot)

    async def wait_for(self, other: Holder) -> None:
        """Wait until another transaction releases its locks; see `query.execution.concurrency.acquisition.wait_for`."""
        await wait_for(self, other)

    async def take_rows(self, rows: Rows, strength: int) -> bool:
        """Lock rows for a constraint check; see `query.execution.concurrency.acquisition.take_rows`."""
        return await take_rows(self, rows, strength)

    async def _let_refer(self, parents: Scope) -> bool:
        return self.tools.locks.let_refer(self.holder, parents)

    def let_go(self) -> None:
        """Handle a failed statement: release the locks taken since the last savepoint, as that work cannot commit."""
        if not self.savepoints:
            self.registration.end()
        self.tools.locks.release(self.holder, kept=self.savepoints[-1].locks if self.savepoints else None)

    # --- sequences --------------------------------------------------------------------------------------------

    def give_back(self) -> None:
        """Put back the statement's reserved sequence values, so that its restart draws them again."""
        if (routines := self.tools.connection.routines) is not None:
            routines.restart()
        taken, self.taken = self.taken, []
        for _, value, values in reversed(taken):
            values.appendleft(value)
        self.tools.sequences.drop_predicted()

    async def fetch_values(self, sequence: int, undo: Callable[[], object]) -> None:
        """Undo a statement that ran out of a sequence's values, and reserve more through Raft."""
        needed = self.tools.sequences.count_predicted(sequence) + 1
        undo()
        await self.tools.sequences.fetch(sequence, needed)

    def may_carry_values(self, found: Several[Changed]) -> bool:
        """Return whether an autocommit statement is of the kind whose commit can reserve its predicted values.

        It must be a small, plain INSERT into a stored table, which cannot fail later because of a wrong value.
        """
        if len(found) != 1 or self._objects or self.timing.put_off or not self.tools.sequences.can_carry:
            return False
        (change,) = found
        if self.is_temporary(change.table.oid) or not 0 < len(change.outcome.rows) <= CARRIED_ROWS_MAX:
            return False
        return bool(scope_of(change.written, change.table, self.catalog))

    def _carry_values(self, keys: Keys, found: Several[Changed]) -> bool:
        """Try to leave the reservation of an autocommit statement's predicted values to its commit.

        The statement must not wait for a lock, because the values may turn out to belong to the lock's holder.
        """
        if not self.may_carry_values(found):
            return False
        (change,), keeper, values = found, self.tools.locks.keeper, self.tools.sequences
        scope = scope_of(change.written, change.table, self.catalog)
        needs_no_locks = keeper.permits.covers(scope) if keeper else not (keys or self.timing.referring)
        if needs_no_locks:
            values.allow_correction(change.written.serial, len(change.outcome.rows))
            return True
        if self.timing.referring or self.locked.found or self.locked.wanted:  # it may still wait for those rows
            return False
        if not (has_locks := take_without_waiting(self, found, keys)):
            values.note_miss()
        return has_locks

    def restart(self, sequences: Several[tuple[int, int]]) -> None:
        """Restart sequences within this transaction, given (oid, start value) pairs."""
        for oid, value in sequences:
            self.restarts[oid] = OwnSequences()  # a new object, because a savepoint may hold the old one
            self.restarts[oid].set(SetSequence(oid, value, is_called=False))
            self.define([(oid, self.catalog.find(oid))])  # see `query.execution.sequence.values`

    def own_sequences(self, sequence: int) -> OwnSequences | None:
        """Return the allocator of `nextval` values for a private sequence, or None if Raft allocates them.

        A sequence is private if it is temporary, or if this transaction created or restarted it.
        """
        if sequence in self.stored.objects or sequence in self.restarts:
            return self.restarts.get(sequence)
        return self.tools.temporary.sequences if self.is_temporary(sequence) else self.own

    def is_temporary(self, oid: int) -> bool:
        return bool(self.tools.temporary or self._objects) and self.tools.temporary.has(oid, self.catalog)

    # --- changing rows ----------------------------------------------------------------------------------------

    async def change(self, written: EmittedChange, inputs: Several[Value], *, is_last: bool) -> Outcome:
        """Execute an INSERT, UPDATE or DELETE.

        Args:
            written: The translated statement.
            inputs: The parameter values.
            is_last: The transaction commits right after it.
        """
        table = self.catalog.table(written.table)
        is_stored = not self._objects and not self.is_temporary(table.oid)
        if self.registration.since is not None:
            is_stored &= written.kind == "insert" and needs_only_free_keys(table, self.catalog)
        locks_keys = self.tools.locks.have_keys or self.tools.locks.keeper is not None
        if is_last and is_stored and not locks_keys and is_plain(written, table, self.catalog):
            for found in await self._changed([written], lambda _: self._find_direct(written, inputs), is_last=is_last):
                if not table.foreign_keys or await self._let_refer(parents_of(written, table)):
                    self._direct = found if found.outcome.rows else None
                    return found.outcome
            self.give_back()
            self.tools.runner.replay.position = 0
        *_, found = await self._changed([written], lambda each: each.change(written, inputs), is_last=is_last)
        return found.outcome

    def _find_direct(self, written: EmittedChange, inputs: Several[Value]) -> list[Changed]:
        """Compute rows that go straight into the commit. Return nothing if a sharded row may have one of their keys."""
        connection, table = self.tools.connection, self.catalog.table(written.table)
        outcome = RowEvaluator(connection, self.tools.overlay).find(written, table, inputs, lambda row: None)
        if not may_commit(connection, table, self.catalog, outcome.rows):
            return []
        return [changed(written, table, outcome, self.catalog)]

    async def carry_out(self, plan: Plan, inputs: Several[Value], *, is_last: bool) -> tuple[int, Several[Row]]:
        """Execute a data-modifying plan, including WITH parts and triggers. Return its row count and result rows."""
        if self.bulk_insert is not None:
            return await self.bulk_insert(plan), ()
        if plan.fires_triggers:
            from query.triggers.statement import run_with_triggers

            return await run_with_triggers(self, plan, inputs)
        if not plan.steps:
            assert plan.change is not None, "else it only reads"
            outcome = await self.change(plan.change, inputs, is_last=is_last)
            return outcome.count, outcome.returned
        parts, self.returned = plan.parts, {}
        changes = [part.does for part in parts if isinstance(part.does, EmittedChange)]
        found = await self._changed(
            changes, lambda settling: settling.together(parts, inputs, self.returned), is_last=is_last
        )
        return found[-1].outcome.count if plan.change else len(self.returned[0]), self.returned[0]

    def settling(self) -> WriteExecutor:
        """Create the executor for one write of this transaction."""
        newest = self.tools.short_reads if self.has_snapshot else None
        return WriteExecutor(self.tools.connection, self.tools.overlay, self.catalog, self.write, self.timing, newest)

    async def _changed(
        self, changes: Several[EmittedChange], job: Callable[[WriteExecutor], list[Changed]], *, is_last: bool
    ) -> list[Changed]:
        """Execute a write and lock its rows, restarting after a lock wait or concurrent update. Return its changes."""
        for written in changes:
            if self.is_read_only and not self.is_temporary(written.table):
                raise SqlError("25006", f"cannot execute {written.kind.upper()} in a read-only transaction")
        version, races = self.tools.overlay.version, RaceDetector(self.tools, (each.table for each in changes))
        again, draws = partial(self._again, version), Draws(self.tools, changes)
        self.locked.skip_none()
        job = self.tools.runner.replay.restartable(job)
        while True:
            for written in changes if self.tools.locks.tables and self.tools.locks.keeper is None else ():
                await take_table(self, written.table, WRITING)
            settling = self.settling()
            races.begin()
            try:
                self.locked.begin_statement()
                find, error = partial(self._checked, job, settling), None
                try:
                    found = await draws.run(
                        find, again, partial(self._carry_values, settling.keys) if is_last else None
                    )
                except SqlError as raised:
                    in_the_way = settling.keys.get(NO_LOCK) if raised.sqlstate in ("23503", "23505") else None
                    is_race = races.may_have_missed_conflict(changes, raised, in_the_way or {})
                    if is_race or (in_the_way and not await self.take_rows(in_the_way, NO_LOCK)):
                        again()
                        continue
                    error = raised
                self.check_plan(error)
                other = await take_changed(self, found, settling.keys, races, is_last=is_last)
            except StalePlan:
                give_back_keys(self, races)
                again()
                raise
            except RowLockConflict as error:
                other = error.holder
            except ValuesReserved:
                other = self.holder
            except NoValueLeft as error:
                await self.fetch_values(error.sequence, again)
                continue
            if other is None and not await self._are_old(found, races):
                if not draws.precede_rows(found):
                    return found
                again()
                self.tools.sequences.drop_overtaken()
            again()
            if other is not None and other is not self.holder:
                await self.wait_for(other)

    async def _are_old(self, found: Several[Changed], races: RaceDetector) -> bool:
        if self.has_snapshot:  # a restart would find the same rows
            self.locked.refuse_old(each for change in found for each in change.rows)
        return not self.has_snapshot and await is_late(self, found, races)

    def _checked(self, job: Callable[[WriteExecutor], list[Changed]], settling: WriteExecutor) -> list[Changed]:
        found = job(settling)
        self.locked.check(each for change in found for each in change.rows)
        self.take_images(found, settling.keys.get(KEY_SHARE, {}))
        return found

    def take_images(self, changes: Several[Changed], referenced: Rows) -> None:
        """Save copies of the sharded rows that a statement changed, locked or referenced, for checks at commit."""
        if self.registration.since is not None:
            self.locked.fetch_keys(self.tools.connection, self.stored)
            self.images.take(self.stored, chain(self.locked.found, *(change.rows for change in changes)))
            self.images.take_referenced(self.stored, referenced)

    @property
    def images(self) -> Images:
        if self._images is None:
            self._images = Images(self.tools.connection, self.registration)
        return self._images

    def undo_writes(self, version: int) -> None:
        """Undo the statement's writes, but keep its sequence values."""
        self.tools.overlay.undo(version)
        self.timing.undo(version)

    def _again(self, version: int) -> None:
        """Undo the statement's writes and put back its sequence values, before it restarts."""
        self.undo_writes(version)
        self.give_back()

    def write(self, table: Table, rows: Several[ChangedRow], touched: frozenset[int] | None = None) -> None:
        """Record changed rows so that the transaction's later statements see them; see `Overlay.write`."""
        if isinstance(table, ShardedTable):
            check_row_sizes(table, rows)
        stored = self.stored.find(table.oid)
        self.tools.overlay.write(table, stored if isinstance(stored, Table) else None, rows, touched)

    def empty(self, table: Table) -> None:
        """Truncate a table within this transaction."""
        stored = self.stored.find(table.oid)
        self.tools.overlay.empty(table, stored if isinstance(stored, Table) else None)

    # --- the catalog ------------------------------------------------------------------------------------------

    def define(self, changes: Several[tuple[int, Object | None]]) -> None:
        """Apply catalog changes within this transaction. None drops an object."""
        self.catalog = self.catalog.with_changes(changes)
        self.granted = self.granted and self.granted.with_changes(changes)
        self._objects.update(changes)
        self.definitions += 1
        self._show(oid for oid, _ in changes)

    def _show(self, changed: Iterable[int]) -> None:
        for oid in changed:
            if isinstance(now := self.catalog.find(oid), Table):
                stored = self.stored.find(oid)
                self.tools.overlay.show(now, stored if isinstance(stored, Table) else None)

    # --- savepoints and the end -------------------------------------------------------------------------------

    def save(self, name: str, parameters: Parameters) -> None:
        """Create a savepoint."""
        version, objects, restarts = self.tools.overlay.version, dict(self._objects), dict(self.restarts)
        locks, reads, timing, locked = self.holder.save(), dict(self._reads), self.timing.save(), self.locked.save()
        made = Savepoint(name, version, locks, self.catalog, objects, restarts, parameters, reads, timing, locked)
        self.savepoints.append(made)

    def release(self, name: str) -> Parameters:
        """Release a savepoint and all later ones. Return the session parameters saved with it."""
        found = self.savepoints[place := place_of(name, self.savepoints)]
        del self.savepoints[place:]
        self.holder.forget(self.savepoints[-1].locks if self.savepoints else 0)
        return found.parameters

    def roll_back_to(self, name: str) -> Parameters:
        """Roll back to a savepoint, which stays defined. Return the session parameters saved with it."""
        place = place_of(name, self.savepoints)
        found = self.savepoints[place]
        del self.savepoints[place + 1 :]
        self.tools.overlay.undo(found.version)
        self.timing.roll_back_to(found.timing, found.version)
        self.tools.locks.release(self.holder, kept=found.locks)
        self.locked.roll_back_to(found.locked)
        if self.isolation != SERIALIZABLE:  # under SERIALIZABLE, rolled-back reads still count
            self._reads = dict(found.reads)
        changed, self._objects, self.restarts = self._objects, dict(found.objects), dict(found.restarts)
        is_old = found.catalog.version != self.stored.version
        self.catalog = self._with_own(self.tools.temporary.over(self.stored)) if is_old else found.catalog
        self._show(changed)
        return found.parameters

    async def commit(self) -> None:
        """Commit through Raft and wait until the result is visible.

        Raises:
            SqlError: 40001 on a conflict, or a constraint violation.
        """
        try:
            self.holder.has_committed = await commit_changes(self, self._objects, self._direct, self._reads)
            if self._objects or self.tools.temporary:
                self.tools.temporary.commit(self._objects, self.restarts, self.catalog, self.tools.overlay)
                self._version = self.tools.overlay.version if self.tools.temporary else self._version
        finally:
            self.end()

    def end(self) -> None:
        """Release the snapshot and locks, and discard the session's private rows except committed temporary ones."""
        self.registration.end()
        self.tools.sequences.drop_predicted()
        if self.has_snapshot and self.tools.connection.sqlite.in_transaction:
            self.tools.connection.sqlite.execute("COMMIT")  # affects only SQLite's temporary tables
            self.has_snapshot = False
        self.tools.overlay.clear(self.tools.temporary.tables(), self._version)
        self.tools.locks.release(self.holder)
