"""A transaction whose locks have lapsed is refused, unless the check of its entry makes up for them.

That check sees whether locked rows were changed. But a lock may stand for anything else that its holders read or write,
and who refers to a row, shares it, or locks its table leaves no trace on it.
Of a lapse that its node has not heard of the ledger finds out, by its `reliance`. See docs/design/sql.md.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import TYPE_CHECKING

from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.errors import SqlError
from query.execution.holders import PLANS_MAX
from query.execution.implied_reads import read_by_rules
from query.execution.overlay import tables_named
from query.execution.pieces import ChangedRows
from query.execution.plans import LOCKING, Plan
from query.store.entries import Reliance

if TYPE_CHECKING:
    from query.execution.transaction import Transaction


def refuse_lapsed(transaction: Transaction, checked: Container[int]) -> None:
    """It is about to propose its changes. Values of keys, and tables that definitions lock, are left to the store.

    Args:
        checked: Its entry is refused if anything in these tables has changed.

    Raises:
        SqlError: 40001.
    """
    lapsed = transaction.holder.lapsed()
    whole = {oid for oid in transaction.holder.tables_said if -oid in lapsed}
    for oid in lapsed | whole:
        table = transaction.stored.find(oid)
        if isinstance(table, Table) and not _keeps_to(transaction, table, is_whole=oid in whole and oid in checked):
            detail = "The leader changed, or the connection to the leader was lost."
            raise SqlError("40001", "could not serialize access: this transaction's locks were lost", detail=detail)


def reliance(transaction: Transaction, rows: Sequence[ChangedRows]) -> Reliance | None:
    """What the entry with these rows has to say of its locks, if anything; it takes no more of them."""
    referred: tuple[int, ...] = ()
    for each in rows:
        for key in transaction.catalog.table(each.table).foreign_keys:
            is_new = each.inserted or (each.updated and not set(key.columns).isdisjoint(each.columns))
            if is_new and key.target not in referred and key.target in transaction.stored.objects:
                referred += (key.target,)
    if not (referred or transaction.locked.since):
        return None
    tenure, locked = transaction.tools.locks.tenure_of(transaction.holder), tables_locked(transaction)
    if tenure is None or not (locked or referred):
        return None
    return Reliance(tenure, transaction.locked.since, locked, referred)


def tables_locked(transaction: Transaction) -> tuple[int, ...]:
    """See `Reliance.locked`. Without those whose locks have lapsed: `refuse_lapsed` has found that it needs none."""
    lapsed = transaction.holder.lapsed()
    said = {oid for oid in transaction.holder.tables_said if -oid not in lapsed}
    return tuple(oid for oid in said.union(transaction.locked.tables) - lapsed if oid in transaction.stored.objects)


def _keeps_to(transaction: Transaction, table: Table, *, is_whole: bool) -> bool:
    """Whether it has to do with this table alone, and all that it has found there is checked with its entry."""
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
