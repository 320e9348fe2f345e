"""Reject the commit of a transaction that has lost its locks, as by a leader change, unless it is safe without them.

The conflict check at commit detects changes to locked rows. But an application may use a lock to protect other data,
and foreign key references, shared locks and table locks leave no trace on a row.

If the node has not noticed the loss, the commit entry reveals it by its lock epoch, a random id that changes whenever
locks may have been lost. See docs/design/sql.md.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import TYPE_CHECKING

from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.errors import SqlError
from query.execution.commit.chunks import ChangedRows
from query.execution.concurrency.holders import PLANS_MAX
from query.execution.planning.implied_reads import read_by_rules
from query.execution.planning.plans import LOCKING, Plan
from query.execution.uncommitted.overlay import tables_named
from query.store.entries import Reliance

if TYPE_CHECKING:
    from query.execution.transaction import Transaction


def refuse_lapsed(transaction: Transaction, checked: Container[int]) -> None:
    """Raise 40001 before the commit if the transaction has lost locks that it depends on.

    Locks on key values and the table locks of DDL are left to certification.

    Args:
        checked: The tables in which any concurrent change makes the commit fail.
    """
    lapsed = transaction.holder.lapsed()
    whole = {oid for oid in transaction.holder.tables_said if -oid in lapsed}
    for oid in lapsed | whole:
        table = transaction.stored.find(oid)
        if isinstance(table, Table) and not _keeps_to(transaction, table, is_whole=oid in whole and oid in checked):
            detail = "The leader changed, or the connection to the leader was lost."
            raise SqlError("40001", "could not serialize access: this transaction's locks were lost", detail=detail)


def reliance(transaction: Transaction, rows: Sequence[ChangedRows]) -> Reliance | None:
    """Describe the locks that a commit depends on, so that nodes can reject it if they were lost; None if not needed.

    The result names the locked and referenced tables, and the lock epoch, a random id that changes whenever locks may
    have been lost. The transaction must take no further locks.
    """
    referred: tuple[int, ...] = ()
    for each in rows:
        for key in transaction.catalog.table(each.table).foreign_keys:
            is_new = each.inserted or (each.updated and not set(key.columns).isdisjoint(each.columns))
            if is_new and key.target not in referred and key.target in transaction.stored.objects:
                referred += (key.target,)
    tenure = transaction.tools.locks.tenure_of(transaction.holder)
    is_revocable = tenure is not None and tenure < 0  # on a part-time node, so that no late commit fails another's
    if tenure is None or not (referred or transaction.locked.since or is_revocable):
        return None
    locked = tables_locked(transaction)
    if not (locked or referred or is_revocable):
        return None
    return Reliance(tenure, transaction.locked.since, locked, referred)


def tables_locked(transaction: Transaction) -> tuple[int, ...]:
    """Return the tables in which a committing transaction relies on LOCK TABLE, FOR UPDATE or similar locks.

    Tables whose locks were lost are omitted: an earlier check (`refuse_lapsed`) has found those locks unnecessary.
    """
    lapsed = transaction.holder.lapsed()
    said = {oid for oid in transaction.holder.tables_said if -oid not in lapsed}
    return tuple(oid for oid in said.union(transaction.locked.tables) - lapsed if oid in transaction.stored.objects)


def _keeps_to(transaction: Transaction, table: Table, *, is_whole: bool) -> bool:
    """Return whether a transaction can safely commit although it has lost its locks on this table.

    It must have used no other table, and the conflict check at commit must cover everything that it read.
    """
    plans, catalog = transaction.holder.plans, transaction.catalog
    if len(plans) == PLANS_MAX or catalog is not transaction.stored or not transaction.tools.overlay.has_only_rows:
        return False
    if not all(_concerns_only(plan, table.oid, catalog) for plan in plans):
        return False
    refers_to_itself = any(key.target == table.oid for key in table.foreign_keys)
    return is_whole or (not refers_to_itself and all(map(_locks_what_it_finds, plans)))


def _concerns_only(plan: Plan, table: int, catalog: Catalog) -> bool:
    written = plan.read or plan.change
    if written is None or plan.steps or (plan.change is not None and plan.change.table != table):
        return False
    return {*tables_named(written.text), *read_by_rules(plan, catalog, has_failed=False)} <= {table}


def _locks_what_it_finds(plan: Plan) -> bool:
    written = plan.parts[-1].does
    locks = LOCKING in written.functions if plan.change is None else plan.change.kind != "insert"
    return locks and len(tables_named(written.text)) == 1
