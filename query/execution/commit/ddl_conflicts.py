"""Detect conflicts between a transaction's DDL and DDL that was committed concurrently.

When a node applies a commit, it checks that no definition is overwritten unseen and that dependencies exist. It cannot
check, for example, that an index still fits its table's columns. So the proposing node checks, and the Raft entry names
the catalog version that was checked.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from query.catalog.catalog import Catalog
from query.catalog.definitions import Index, MaterializedView, Object, Role, Sequence, Table, View
from query.errors import SqlError

Defined = Mapping[int, Object | None]
"""New object definitions by oid; None for a dropped object."""


def refuse_clashes(own: Defined, before: Catalog, newest: Catalog) -> None:
    """Raise 40001 if the transaction's DDL conflicts with DDL committed between the catalogs `before` and `newest`."""
    if newest is before or not own:
        return
    numbers = before.objects.keys() | newest.objects.keys()
    others = {oid: newest.find(oid) for oid in numbers if before.entry_of(oid) != newest.entry_of(oid)}
    is_same = any(not _is_moved(before.find(oid), others[oid]) for oid in own.keys() & others.keys())
    if is_same or _rest_on(own, others, before) or _rest_on(others, own, before):
        raise SqlError("40001", "could not serialize access due to concurrent update")


def _is_moved(old: Object | None, new: Object | None) -> bool:
    """Return whether a catalog change only moved a sequence's position, as `setval` does. That is no DDL conflict."""
    return isinstance(old, Sequence) and old == new


def _rest_on(these: Defined, those: Defined, before: Catalog) -> bool:
    needed = {oid for made in these.values() for oid in _ground(made)} & those.keys()
    return any(_shape(before.find(oid)) != _shape(those[oid]) for oid in needed)


def _ground(made: Object | None) -> Iterable[int]:
    match made:
        case Index():
            return (made.table,)
        case View() | MaterializedView():
            return made.needs
        case Table():
            return (key.target for key in made.foreign_keys)
        case Role():
            return made.member_of
    return ()


def _shape(made: Object | None) -> object:
    """Return the parts of an object's definition that other objects may depend on."""
    match made:
        case Table():
            return made.schema, made.name, [(each.name, each.type, each.typmod, each.dropped) for each in made.columns]
        case View():
            return made.schema, made.name, made.query, made.columns
        case Role():
            return made.member_of
    return made
