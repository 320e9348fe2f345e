"""Turn what a transaction has done into one commit, and propose it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from query.access import see_newest
from query.execution.commit.chunks import ChangedRows
from query.execution.commit.ddl_conflicts import Defined
from query.execution.commit.proposal import Sharding, changed_rows, propose, propose_defined
from query.execution.concurrency.acquisition import take_referred
from query.execution.concurrency.lost_locks import refuse_lapsed, reliance
from query.execution.writing.executor import Changed
from query.shards.writing.involvement import defines_involved, involved_tables
from query.store.entries import Commit, TableRead

if TYPE_CHECKING:
    from query.execution.transaction import Transaction

FEW_ROWS = 1000
"""Work on this many rows is too short to delay other sessions."""


async def commit_changes(
    transaction: Transaction, objects: Defined, direct: Changed | None, reads: Mapping[int, int]
) -> bool:
    """Commit the transaction's non-temporary changes through Raft, and return whether there were any.

    Args:
        objects: The transaction's catalog changes, including those of temporary objects.
        direct: The rows of its only statement, if they were not stored for later statements to see.
        reads: The tables that no other transaction may have changed; see `Transaction.lock`.
    """
    tools = transaction.tools
    await take_referred(transaction)
    if transaction.timing.put_off:  # a referenced row may have been committed since the last statement
        await see_newest(tools.access)
    find = partial(_changed_rows, transaction, direct, has_objects=bool(objects))
    if direct is not None and len(direct.outcome.rows) <= FEW_ROWS:
        rows = find()
    else:
        rows = await tools.runner.run(find, is_long=direct is not None)
    defined = {}
    if objects:
        tools.temporary.refuse_references(objects.values(), transaction.catalog)
        defined = {oid: now for oid, now in objects.items() if not transaction.is_temporary(oid)}
    if not (defined or rows):
        return False
    sharding = await _sharding(transaction, rows, defined)
    if transaction.holder.has_lapsed:
        refuse_lapsed(transaction, reads)
    if defined:
        stands = (each for own in (transaction.own, *transaction.restarts.values()) for each in own.stand())
        entry = Commit((), (), tables_read(reads), b"", tuple(at for at in stands if defined.get(at.sequence)))
        await propose_defined(tools, entry, rows, defined, transaction.stored, reliance(transaction, rows), sharding)
    else:
        shared = () if objects else transaction.locked.to_look_at(rows, transaction.catalog)
        entry = Commit((), (), tables_read(reads))
        await propose(tools, entry, rows, transaction.stored, shared, reliance(transaction, rows), sharding)
    return True


def tables_read(reads: Mapping[int, int]) -> tuple[TableRead, ...]:
    return tuple([TableRead(oid, changed) for oid, changed in reads.items()])


def _changed_rows(transaction: Transaction, direct: Changed | None, *, has_objects: bool) -> list[ChangedRows]:
    """Run the deferred constraint checks, and return the row changes to replicate."""
    tools, catalog = transaction.tools, transaction.catalog
    assert not transaction.has_snapshot or tools.connection.sqlite.in_transaction, "else rows have gone with it"
    if transaction.timing.put_off:
        transaction.timing.set(None, deferred=False)
        transaction.settling().check_put_off()
    if direct is not None:
        found = [changed_rows(direct.written, direct.table, direct.outcome, catalog)]
    else:
        changes = tools.overlay.changes(catalog)
        found = [each for each in changes if not transaction.is_temporary(each.table) and catalog.find(each.table)]
    if found or has_objects:
        found += transaction.locked.unchanged(found, catalog, shares=not has_objects)
    return found


async def _sharding(transaction: Transaction, rows: Sequence[ChangedRows], defined: Defined) -> Sharding | None:
    """Return the extra data for a commit's conflict checks on sharded tables, or None if it involves no such table."""
    involved = involved_tables(transaction.catalog)
    if not involved and not defined:
        return None
    tables = (*(each.table for each in rows), *transaction.locked.tables)
    if involved.isdisjoint(tables) and not defines_involved(defined, transaction.stored, transaction.catalog):
        return None
    since = transaction.registration.begin()
    images = partial(
        transaction.images.for_commit, transaction.stored, transaction.catalog, rows, transaction.locked.shared
    )
    return Sharding(since, await transaction.tools.runner.run(images))
