"""Acquire the locks for a statement's rows: locally, or in one request to the remote lock manager."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from query.access import see_newest
from query.errors import SqlError
from query.execution.concurrency.holders import CachedInsertLock, Holder
from query.execution.concurrency.locked_rows import NOWAIT
from query.execution.concurrency.locks import FEW_ROWS, KEY_SHARE, NO_LOCK, REMOVAL, Keys, Rows
from query.execution.concurrency.races import RaceDetector
from query.execution.concurrency.table_locks import WRITING
from query.execution.writing.constraints import scope_of
from query.execution.writing.deferred_references import DeferredReferences
from query.execution.writing.executor import Changed
from query.locking.client import LockResult
from query.locking.messages import Want, keys_wanted, rows_wanted

if TYPE_CHECKING:
    from query.execution.transaction import Transaction


async def take_changed(
    transaction: Transaction, found: Sequence[Changed], keys: Keys, races: RaceDetector, *, is_last: bool
) -> Holder | None:
    """Lock the rows and unique key values that a statement changes.

    Return None on success. Otherwise the statement must restart: the result is the lock state of the transaction to
    wait for, or this transaction's own if no wait is needed.
    """
    locks, holder = transaction.tools.locks, transaction.holder
    if not is_last and KEY_SHARE in keys:
        transaction.locked.rely(transaction.tools.connection.sqlite)
    if locks.keeper is not None or transaction.locked.wanted:
        if is_last and _is_permitted(transaction, found):
            transaction.timing.referring.clear()  # nothing may wait under a cached insert lock
            return None
        if keys or races.asked_for:
            _give_back_unwanted(transaction, found, keys, races)
        obtained = await _ask(transaction, found, keys, is_last=is_last)
        races.has_asked = bool(obtained.new)
        has_keys = not is_last and any(want.is_key for want in obtained.new)
        is_anew = obtained.is_anew or (has_keys and races.may_have_lost_keys()) or not transaction.keep_locked()
        return holder if is_anew else None
    other = None if transaction.keep_locked() else holder
    for parent in transaction.locked.parents:
        other = other or locks.take_table(holder, parent, WRITING)
    for each in found if locks.tables else ():  # tables reached by a cascade, or locked since the statement began
        other = other or locks.take_table(holder, each.table.oid, WRITING)
    for each in found:
        if other is None and each.numbers:
            other = locks.take(holder, {each.table.oid: each.numbers}, each.strength)
    if other is None and keys:
        if transaction.tools.runner.was_aside and not is_last and any(each.written.conflict for each in found):
            races.layer_of_keys = new_layer(transaction)
        other = locks.take_keys(holder, keys, is_last=is_last)
    return other


def take_without_waiting(transaction: Transaction, found: Sequence[Changed], keys: Keys) -> bool:
    """Lock all keys of an autocommit INSERT at once, or none. On a follower, only a granted guess can provide them."""
    locks, holder = transaction.tools.locks, transaction.holder
    if locks.keeper is not None:
        return not locks.keeper.missing(holder, wants_of(transaction, found, keys))
    layer = new_layer(transaction)
    if (other := locks.take_keys(holder, keys, is_last=True)) is not None:
        locks.release(holder, kept=layer)
    return other is None


async def is_late(transaction: Transaction, found: Sequence[Changed], races: RaceDetector) -> bool:
    """Return whether a statement got its locks too late and must restart: its rows or keys had already changed.

    If so, an upsert releases the key locks that it just took. Otherwise it could deadlock with a transaction that has
    locked the row and needs the key next.
    """
    is_lost = await races.is_lost(found)
    if races.layer_of_keys is None:
        return is_lost
    if is_lost or await races.has_lost_keys(partial(transaction.settling().check_upserted, found)):
        transaction.tools.locks.release(transaction.holder, kept=races.layer_of_keys)
        return True
    return False


def new_layer(transaction: Transaction) -> int:
    """Start a layer, a group of locks that the transaction can release separately, and return its number.

    Earlier layers since the last savepoint are merged first.
    """
    transaction.holder.forget(transaction.savepoints[-1].locks if transaction.savepoints else 0)
    return transaction.holder.save()


def _is_permitted(transaction: Transaction, found: Sequence[Changed]) -> bool:
    """Return whether a statement is a small INSERT that the leader has allowed this node to run without locking."""
    keeper, stored = transaction.tools.locks.keeper, transaction.stored
    if keeper is None or len(found) != 1 or transaction.locked.wanted:
        return False
    (change,) = found
    if stored.find(change.table.oid) is None or len(change.outcome.rows) > FEW_ROWS:
        return False
    scope = scope_of(change.written, change.table, stored)
    return bool(scope) and keeper.permits.use(transaction.holder, scope)


def _give_back_unwanted(transaction: Transaction, found: Sequence[Changed], keys: Keys, races: RaceDetector) -> None:
    """Release the previous attempt's locks if a restarted statement needs different ones.

    An upsert that waited for a key then finds the row. Keeping the key could deadlock with a transaction that has the
    row and needs the key next.

    Locks that might differ on every attempt are kept, or the statement would starve: those on many rows, and on rows
    with random keys.
    """
    rows = [each.numbers for each in found]
    wanted = rows, [len(values) if any(rows) else values for each in keys.values() for values in each.values()]
    if not races.asked_for:
        keeper = transaction.tools.locks.keeper
        if keeper is None or transaction.holder not in keeper.guessed:  # a guess has begun the layer
            new_layer(transaction)
    elif wanted != races.asked_for and sum(map(len, rows)) <= FEW_ROWS:
        give_back_keys(transaction, races)
    races.asked_for = wanted


def give_back_keys(transaction: Transaction, races: RaceDetector) -> None:
    """Release the key and row locks that a statement got from the remote lock manager, before it restarts."""
    if races.asked_for:
        transaction.tools.locks.release(transaction.holder, kept=len(transaction.holder.layers) - 1)


async def take_read(transaction: Transaction) -> bool:
    """Finish locking the rows of a FOR UPDATE or FOR SHARE query. Return False if the query must restart."""
    if transaction.locked.wanted and (await _ask(transaction, (), {}, is_last=False)).is_anew:
        return False
    locks = transaction.tools.locks
    for parent in transaction.locked.parents if locks.keeper is None else ():
        while (permit := locks.take_table(transaction.holder, parent, WRITING)) is not None:
            await transaction.wait_for(permit)
    return transaction.keep_locked()


async def take_rows(transaction: Transaction, rows: Rows, strength: int) -> bool:
    """Lock rows that a constraint check depends on. Return False if it had to wait; the caller must then retry."""
    tools, holder = transaction.tools, transaction.holder
    if tools.locks.keeper is not None:
        wants = [want for table, numbers in rows.items() for want in rows_wanted(table, strength, numbers)]
        return not (await tools.locks.keeper.obtain(holder, wants, tools.runner)).is_anew
    if (other := tools.locks.take(holder, rows, strength)) is not None:
        await transaction.wait_for(other)
    return other is None


async def take_referred(transaction: Transaction) -> None:
    """Lock the rows that deferred foreign keys reference. Raises 23503 if one is missing, or 40001 on a conflict.

    This happens only at commit, so that two transactions that each inserted a child can still lock the parent in turn.
    """
    if not transaction.timing.referring:
        return
    parents = DeferredReferences(transaction)
    locked: Rows = {}
    while True:
        entries = parents.last_entries()
        rows = await _find_parents(transaction, parents)
        if not rows or rows == locked:
            return
        while not await transaction.take_rows(rows, KEY_SHARE):
            pass
        if parents.last_entries() == entries:  # else other rows may have got the keys before these were locked
            return
        locked = rows


async def _find_parents(transaction: Transaction, parents: DeferredReferences) -> Rows:
    """Find the rows that a transaction's deferred foreign keys reference.

    If one is missing, retry after a Raft read barrier, because it may be newly committed.
    """
    tools = transaction.tools
    find = partial(tools.runner.run_between, parents.find, is_long=not tools.overlay.has_few_rows)
    try:
        return await find()
    except SqlError as error:
        if error.sqlstate != "23503" or transaction.has_snapshot:
            raise
    await see_newest(tools.access)
    try:
        return await find()
    except SqlError as error:
        if error.sqlstate == "23503":
            parents.refuse_redefined()
        raise


async def wait_for(transaction: Transaction, other: Holder) -> None:
    """Wait until another transaction releases its locks. The caller then restarts the statement.

    Raises:
        SqlError: 40001 if the other transaction committed changes that this one's snapshot must not see.
    """
    tools = transaction.tools
    await tools.runner.wait_lock(partial(tools.locks.wait, transaction.holder, other))
    if transaction.has_snapshot and other.has_committed and not _were_only_locked(transaction):
        raise SqlError("40001", "could not serialize access due to concurrent update")


def _were_only_locked(transaction: Transaction) -> bool:
    """Return whether the rows that a transaction waited for are unchanged since its snapshot, so it can continue.

    Return False also if there are too many to check, or if the transaction wants to delete them or change their keys.
    """
    tools, (rows, strength) = transaction.tools, transaction.holder.refused or (0, NO_LOCK)
    if isinstance(rows, int) or strength == REMOVAL or sum(map(len, rows.values())) > FEW_ROWS:
        return False
    stamps = ((table, tools.short_reads.stamp(table, row)) for table, numbers in rows.items() for row in numbers)
    return all(stamp is not None and stamp <= tools.connection.changed_by(table) for table, stamp in stamps)


async def take_table(transaction: Transaction, table: int, mode: str, *, wait: bool = True) -> None:
    """Acquire a table lock. Raises 55P03 if it is not available and `wait` is false."""
    locks, holder = transaction.tools.locks, transaction.holder
    while not locks.tables.has(holder, table, mode):
        if locks.keeper is not None and transaction.stored.find(table) is not None:
            want = Want(table, mode, wait="" if wait else NOWAIT)
            if (await locks.keeper.obtain(holder, [want], transaction.tools.runner)).refused is None:
                continue
        elif (other := locks.take_table(holder, table, mode)) is None:
            return
        elif wait or isinstance(other, CachedInsertLock):
            if not wait:  # wait only for the cached lock's recall, without queueing for the table
                holder.refused = None
            await transaction.wait_for(other)
            continue
        raise SqlError("55P03", f'could not obtain lock on relation "{transaction.catalog.table(table).name}"')


def wants_of(transaction: Transaction, found: Sequence[Changed], keys: Keys) -> list[Want]:
    """Return the locks that a statement needs from the remote lock manager, in the order in which they are taken."""
    locked = transaction.locked
    shared = [each for each in found if transaction.stored.find(each.table.oid) is not None]
    targets: set[int] = set()
    if not shared:  # a new table is private, but the tables it references are not, and the commit needs the lock epoch
        targets = {key.target for each in found for key in each.table.foreign_keys} & transaction.stored.objects.keys()
        keys = {KEY_SHARE: {oid: rows for oid, rows in keys.get(KEY_SHARE, {}).items() if oid in targets}}
    tables = {each.table.oid for each in shared} | {table for table, _, _ in locked.wanted}
    wants = [Want(table, WRITING) for table in sorted(tables.union(targets, locked.parents))]
    for (table, strength, wait), numbers in locked.wanted.items():
        wants += rows_wanted(table, strength, numbers, wait)
    for each in shared:
        wants += rows_wanted(each.table.oid, each.strength, each.numbers)
    return [*wants, *keys_wanted(keys)]


def has_few_rows(transaction: Transaction, found: Sequence[Changed], keys: Keys) -> bool:
    """Return whether a statement locks so few rows that `wants_of` may run on the event loop."""
    rows = sum(map(len, transaction.locked.wanted.values())) + sum(len(each.numbers) for each in found)
    return rows + sum(map(len, keys.get(KEY_SHARE, {}).values())) <= FEW_ROWS


async def _ask(transaction: Transaction, found: Sequence[Changed], keys: Keys, *, is_last: bool) -> LockResult:
    tools, locked, wanted = transaction.tools, transaction.locked, partial(wants_of, transaction, found, keys)
    wants = wanted() if has_few_rows(transaction, found, keys) else await tools.runner.run(wanted, is_long=True)
    if tools.locks.keeper is None:  # this node has become the leader meanwhile
        return LockResult(is_anew=True)
    obtained = await tools.locks.keeper.obtain(transaction.holder, wants, tools.runner, is_last=is_last)
    transaction.check_plan()  # the blocking transaction may have altered the table
    if (refused := obtained.refused) is not None:
        locked.pass_over(transaction.catalog.table(refused.oid), obtained.taken, refused.wait)
    return obtained
