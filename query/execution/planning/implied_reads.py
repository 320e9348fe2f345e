"""Find the tables that a write reads implicitly through foreign keys. Under SERIALIZABLE they join the read set."""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.catalog import Catalog
from query.emit.changes import EmittedChange
from query.execution.planning.plans import Plan
from query.execution.writing.constraints import NO_ACTION, references_to


def read_by_rules(plan: Plan, catalog: Catalog, *, has_failed: bool) -> Iterator[int]:
    """Yield the tables that a statement reads implicitly through foreign key actions such as CASCADE.

    Other constraints do not count, because they are checked again when the commit is applied.

    Args:
        has_failed: The statement violated a constraint, which reveals to the client something about every table that
            its constraints read.
    """
    changes = [part.does for part in plan.parts if isinstance(part.does, EmittedChange)]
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


def _may_remove_keys(change: EmittedChange, catalog: Catalog) -> bool:
    if change.kind == "update":
        references = references_to(catalog, catalog.table(change.table))
        return any(not change.changed.isdisjoint(each.key.target_columns) for each in references)
    return change.kind == "delete" or (change.conflict is not None and change.conflict.updates)
