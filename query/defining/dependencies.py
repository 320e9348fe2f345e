"""Find dependencies between catalog objects, and cascade drops to dependent objects.

Source: PostgreSQL 15, section 5.14; `dependency.c` (findDependentObjects, reportDependentObjects).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace

from query.catalog.catalog import constraints_of
from query.catalog.definitions import (
    Function,
    Index,
    Key,
    MaterializedView,
    ReferencedIndex,
    Relation,
    Schema,
    Sequence,
    Table,
    Trigger,
    View,
)
from query.catalog.referenced import referenced_key
from query.defining.callers import calls_overload, everything
from query.defining.draft import Draft, kind_of
from query.defining.expressions import relations_in, uses
from query.defining.queries import groups_by_key, speaks_of_column, with_columns_renamed
from query.defining.uses import ObjectAddress, used_by
from query.errors import SqlError
from query.types import ARRAY_OF, ENUMS, is_enum

SHOWN_MAX = 100
"""Of the details' lines, as in PostgreSQL."""


__all__ = ["ObjectAddress", "describe", "drop", "tables", "triggers_on", "views_on"]

Dependent = tuple[ObjectAddress, bool]
"""What depends on something, and whether it goes with it without a word."""


def drop(draft: Draft, wanted: list[ObjectAddress], *, cascade: bool) -> None:
    """Drop these, and all that can't be without them.

    Raises:
        SqlError: 2BP01, something depends on them, and `cascade` was not said.
    """
    found: dict[ObjectAddress, ObjectAddress | None] = dict.fromkeys(wanted)
    automatic = set(wanted)
    waiting = list(reversed(wanted))
    order: list[ObjectAddress] = []
    on_relations = _on_relations(draft) if wanted else {}
    while waiting:
        thing = waiting.pop()
        order.append(thing)
        new = []
        for dependent, is_automatic in sorted(
            _dependents(draft, thing, on_relations), key=lambda each: _age(draft, thing, each[0])
        ):
            if is_automatic:
                automatic.add(dependent)
            if (
                not {dependent, ObjectAddress(dependent.oid), ObjectAddress(dependent.oid, dependent.column)}
                & found.keys()
            ):
                found[dependent] = thing
                new.append(dependent)
        waiting += reversed(new)
    others = [(thing, needed) for thing in order if (needed := found[thing]) is not None and thing not in automatic]
    if others:
        _tell(draft, wanted, others, cascade=cascade)
    _remove(draft, list(found))


def _age(draft: Draft, needed: ObjectAddress, thing: ObjectAddress) -> tuple[bool, int]:
    """Order dependents as PostgreSQL reports them: the users of an enum's array type, then the older ones first."""
    return not _is_array_of(draft, thing, needed), thing.constraint or thing.oid % ENUMS


def _is_array_of(draft: Draft, column: ObjectAddress, enum: ObjectAddress) -> bool:
    table = draft.catalog.find(column.oid)
    if not is_enum(enum.oid) or not isinstance(table, Table) or not column.column or column.default:
        return False
    return table.columns[column.column - 1].type == ARRAY_OF[enum.oid]


def _tell(
    draft: Draft, wanted: list[ObjectAddress], others: list[tuple[ObjectAddress, ObjectAddress]], *, cascade: bool
) -> None:
    names = [describe(draft, thing) for thing, _ in others]
    if cascade:
        lines = [f"drop cascades to {name}" for name in names]
        text = lines[0] if len(lines) == 1 else f"drop cascades to {len(lines)} other objects"
        draft.notice(text, detail="" if len(lines) == 1 else _limited(lines))
        return
    lines = [f"{name} depends on {_as_needed(draft, *pair)}" for name, pair in zip(names, others, strict=True)]
    what = f"cannot drop {describe(draft, wanted[0])} because other objects depend on it"
    if len(wanted) > 1:
        what = "cannot drop desired object(s) because other objects depend on them"
    raise SqlError(
        "2BP01", what, detail=_limited(lines), hint="Use DROP ... CASCADE to drop the dependent objects too."
    )


def _as_needed(draft: Draft, by: ObjectAddress, thing: ObjectAddress) -> str:
    """A foreign key depends on the index of a key."""
    found = draft.catalog.find(thing.oid)
    if isinstance(found, Table | View) and isinstance(draft.catalog.find(by.oid), Function):
        return f"type {draft.shown(found)}"
    if _is_array_of(draft, by, thing):
        return f"{describe(draft, thing)}[]"
    keys = found.keys if isinstance(found, Table) else ()
    name = next((key.name for key in keys if key.oid == thing.constraint), "")
    return f"index {name}" if name and by.constraint else describe(draft, thing)


def _limited(lines: list[str]) -> str:
    more = len(lines) - SHOWN_MAX
    rest = [f"and {more} other object{'s' * (more > 1)} (see server log for list)"] if more > 0 else []
    return "\n".join(lines[:SHOWN_MAX] + rest)


def describe(draft: Draft, thing: ObjectAddress) -> str:
    """As errors call it: `view v`, `column a of table t`."""
    found = draft.catalog.find(thing.oid)
    assert found is not None, f"{thing} is in the catalog"
    whole = f"{kind_of(found)} {draft.shown(found)}"
    if isinstance(found, Trigger):
        return f"{whole} on {describe(draft, ObjectAddress(found.table))}"
    if isinstance(found, Table) and thing.constraint:
        name = next(each.name for each in constraints_of(found) if each.oid == thing.constraint)
        return f"constraint {name} on {whole}"
    if isinstance(found, Table) and thing.column:
        column = f"column {found.columns[thing.column - 1].name} of {whole}"
        return f"default value for {column}" if thing.default else column
    return whole


# --- who depends on it ----------------------------------------------------------------------------------------


def _dependents(draft: Draft, thing: ObjectAddress, on_relations: Mapping[int, list[Dependent]]) -> Iterator[Dependent]:
    """What depends on a thing, without what depends on that."""
    found = draft.catalog.find(thing.oid)
    match found:
        case Schema():
            yield from (
                (ObjectAddress(each.oid), False) for each in draft.catalog.relations(found.oid) if not _is_part(each)
            )
            defaults = draft.catalog.default_privileges(found.database)
            yield from ((ObjectAddress(each.oid), True) for each in defaults if each.schema == found.oid)
            members = draft.catalog.members(found.database)
            yield from (
                (ObjectAddress(m.oid), False) for m in members if not isinstance(m, Trigger) and m.schema == found.oid
            )
        case Function():
            users = on_relations.get(thing.oid, ())
            yield from (user for user in users if calls_overload(draft, user[0], found))
        case ReferencedIndex():
            yield from _references_to(draft, draft.catalog.table(found.table), found.oid)
        case Table() if thing.constraint:
            yield from _on_constraint(draft, found, thing.constraint)
        case Table() if thing.column and not thing.default:
            yield from _on_column(draft, found, thing.column)
        case _ if not thing.column:
            yield from on_relations.get(thing.oid, ())


def _is_part(found: Relation) -> bool:
    """Whether it goes with a table in any case."""
    return isinstance(found, Index) or (isinstance(found, Sequence) and found.table != 0)


def views_on(draft: Draft, oid: int) -> list[View | MaterializedView]:
    """The views that speak of a relation."""
    every = draft.catalog.everything(draft.context.database)
    return [view for view in every if isinstance(view, View | MaterializedView) and oid in view.needs]


def tables(draft: Draft) -> Iterator[Table]:
    every = draft.catalog.everything(draft.context.database)
    return (table for table in every if isinstance(table, Table))


def _on_relations(draft: Draft) -> Mapping[int, list[Dependent]]:
    """Find the dependents of each object in one pass, because a schema may have thousands."""
    found: dict[int, list[Dependent]] = defaultdict(list)
    for each in everything(draft):
        for part, oid in dict.fromkeys(used_by(draft.catalog, each)):
            found[oid].append((part, False))
        match each:
            case Trigger():
                found[each.table].append((ObjectAddress(each.oid), True))
            case Index() | Sequence():
                found[each.table].append((ObjectAddress(each.oid), True))
            case View() | MaterializedView():
                for oid in {*each.needs, *relations_in(each.query)}:
                    found[oid].append((ObjectAddress(each.oid), False))
            case Table():
                for foreign in each.foreign_keys:
                    if foreign.target != each.oid:
                        found[foreign.target].append((ObjectAddress(each.oid, constraint=foreign.oid), False))
                for column in each.columns:
                    for oid in relations_in(column.default) if column.default else ():
                        if isinstance(draft.catalog.find(oid), Sequence):
                            found[oid].append((ObjectAddress(each.oid, column.number, default=True), False))
    return found


def _owned_by(draft: Draft, table: Table, column: int) -> list[Sequence]:
    every = draft.catalog.everything(draft.context.database)
    return [each for each in every if isinstance(each, Sequence) and (each.table, each.column) == (table.oid, column)]


def _on_constraint(draft: Draft, table: Table, oid: int) -> Iterator[Dependent]:
    key = next((key for key in table.keys if key.oid == oid), None)
    if key is not None and key.primary:
        yield from (
            (ObjectAddress(view.oid), False) for view in views_on(draft, table.oid) if groups_by_key(draft, view, table)
        )
    alike = (other for other in table.keys if key and set(other.columns) == set(key.columns) and not other.deferrable)
    if key is None or next(alike, None) is not key:  # references go to the oldest
        return
    if isinstance(found := referenced_key(table, draft.catalog.indexes(table.oid), key.columns), Key):
        yield from _references_to(draft, table, found.oid)


def _references_to(draft: Draft, table: Table, oid: int) -> Iterator[Dependent]:
    """Yield the foreign keys that rely on this key or index of a table."""
    indexes = draft.catalog.indexes(table.oid)
    for other in tables(draft):
        for foreign in other.foreign_keys:
            found = referenced_key(table, indexes, foreign.target_columns) if foreign.target == table.oid else None
            if found is not None and found.oid == oid:
                yield ObjectAddress(other.oid, constraint=foreign.oid), False


def triggers_on(draft: Draft, table: Table, number: int) -> list[Trigger]:
    """List the triggers that name a column, in UPDATE OF or in their condition."""
    name, every = table.columns[number - 1].name, draft.catalog.triggers(table.oid)
    return [each for each in every if number in each.columns or (each.when and uses(each.when, name))]


def _on_column(draft: Draft, table: Table, number: int) -> Iterator[Dependent]:
    name = table.columns[number - 1].name
    for other in tables(draft):
        for foreign in other.foreign_keys:
            if foreign.target == table.oid and number in foreign.target_columns:
                yield ObjectAddress(other.oid, constraint=foreign.oid), False
    for constraint in constraints_of(table):
        if number in constraint.columns:
            yield ObjectAddress(table.oid, constraint=constraint.oid), True
    for index in draft.catalog.indexes(table.oid):
        texts = [index.where, *(part.expression for part in index.parts)]
        if any(part.column == number for part in index.parts) or any(text and uses(text, name) for text in texts):
            yield ObjectAddress(index.oid), True
    for column in table.columns:
        if column.generated and not column.hidden and uses(column.generated, name):
            yield ObjectAddress(table.oid, column.number), False
    yield from ((ObjectAddress(trigger.oid), False) for trigger in triggers_on(draft, table, number))
    for sequence in _owned_by(draft, table, number):
        yield ObjectAddress(sequence.oid), True
    for view in views_on(draft, table.oid):
        if speaks_of_column(draft, view, table, number):
            yield ObjectAddress(view.oid), False


# --- without them ---------------------------------------------------------------------------------------------


def _remove(draft: Draft, things: list[ObjectAddress]) -> None:
    whole = {thing.oid for thing in things if thing == ObjectAddress(thing.oid)}
    for oid in whole:
        index = draft.catalog.find(oid)
        if isinstance(index, Index) and index.table not in whole:
            table = draft.catalog.table(index.table)
            hidden = (part.column for part in index.parts if part.column and table.columns[part.column - 1].hidden)
            if gone := [ObjectAddress(table.oid, number) for number in hidden]:
                draft.put(_without(table, gone))
    for oid in whole:  # apart, for to look at the catalog behind a change copies it
        draft.remove(oid)
    parts: dict[int, list[ObjectAddress]] = {}
    for thing in things:
        if thing.oid not in whole:
            parts.setdefault(thing.oid, []).append(thing)
    for oid, gone in parts.items():
        table = draft.catalog.table(oid)
        changed = _without(table, gone)
        draft.put(changed)
        columns = {thing.column for thing in gone if thing.column and not thing.default}
        if columns:
            _adapt_views(draft, table, columns)


def _without(table: Table, gone: list[ObjectAddress]) -> Table:
    constraints = {thing.constraint for thing in gone if thing.constraint}
    columns = list(table.columns)
    for thing in gone:
        if thing.default:
            columns[thing.column - 1] = replace(columns[thing.column - 1], default="")
    for thing in gone:
        if thing.column and not thing.default:
            was = columns[thing.column - 1]
            blank = type(was)(was.number, "", was.type, was.typmod, dropped=True)
            columns[thing.column - 1] = blank
    return replace(
        table,
        columns=tuple(columns),
        keys=tuple(key for key in table.keys if key.oid not in constraints),
        foreign_keys=tuple(foreign for foreign in table.foreign_keys if foreign.oid not in constraints),
        checks=tuple(check for check in table.checks if check.oid not in constraints),
        not_valid=tuple(oid for oid in table.not_valid if oid not in constraints),
    )


def _adapt_views(draft: Draft, before: Table, gone: set[int]) -> None:
    """Views that have names of their own for a table's columns have one less."""
    names = {before.columns[number - 1].name: None for number in gone}
    schema = draft.catalog.schema_of(before).name
    for view in views_on(draft, before.oid):
        if (changed := with_columns_renamed(view, before, schema, names)) != view:
            draft.put(changed)
