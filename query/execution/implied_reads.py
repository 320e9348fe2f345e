"""Tables that a change goes by without naming them. Under SERIALIZABLE they count as read."""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.catalog import Catalog
from query.emit.changes import WrittenChange
from query.execution.plans import Plan
from query.execution.rules import NO_ACTION, references_to


def read_by_rules(plan: Plan, catalog: Catalog, *, has_failed: bool) -> Iterator[int]:
    """Where its actions look for rows; the store sees to other rules itself.

    Args:
        has_failed: It has broken a rule, and so its client knows something of all tables that rules look at.
    """
    changes = [part.does for part in plan.parts if isinstance(part.does, WrittenChange)]
    waiting = [each.table for each in changes if has_failed or _may_remove_keys(each, catalog)]
    done: set[int] = set()
    while waiting:
        if (oid := waiting.pop()) not in done:
            done.add(oid)
            table = catalog.table(oid)
            yield oid
            if has_failed:
                yield from (key.target for key in table.foreign_keys)
            for each in references_to(catalog, table):
                acts = {each.key.on_delete, each.key.on_update} != {NO_ACTION}
                waiting += [each.table.oid] if has_failed or acts else []


def _may_remove_keys(change: WrittenChange, catalog: Catalog) -> bool:
    if change.kind == "update":
        references = references_to(catalog, catalog.table(change.table))
        return any(not change.changed.isdisjoint(each.key.target_columns) for each in references)
    return change.kind == "delete" or (change.conflict is not None and change.conflict.updates)
