"""Prints catalog objects as DDL, for `pg_get_indexdef` and related functions.

As in PostgreSQL, the "pretty" form omits unneeded parentheses and schema names.

Source: PostgreSQL 15, `ruleutils.c`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from query.bind.context import Context
from query.bind.equivalents import comparable
from query.bind.result_names import name_of
from query.bind.scope import Scope
from query.bound.bound import Bound
from query.catalog.catalog import PG_TEMP, constraints_of
from query.catalog.definitions import Check, Column, ForeignKey, Index, IndexPart, Key, Table, UnbuiltIndex, View
from query.defining.expressions import with_names
from query.defining.queries import query_of, with_later_columns_aside
from query.errors import SqlError
from query.extensions.stored_names import with_extension_schemas
from query.parse import tree
from query.parse.statement import parse_expression
from query.parse.written import quoted
from query.parse.written_queries import written
from query.resolution.system_tables import system_table_named
from query.resolution.types import format_type
from query.spelling.enum_names import with_enum_names
from query.spelling.queries import Deparser
from query.spelling.recording_binder import RecordingBinder
from query.spelling.terms import in_lines, listed
from query.system.library import CatalogContext, Record
from query.system.names import qualified, relation_name, shown_relation, type_path
from query.system.unbuilt_indexes import class_clause, with_clause
from query.types import BOOL, TEXT
from query.values.array_form import unpack

ACTIONS = {"r": "RESTRICT", "c": "CASCADE", "n": "SET NULL", "d": "SET DEFAULT"}
"""By the letters of `pg_constraint`; "a", to do nothing, goes without saying."""

MODES = {"i": "", "o": "OUT", "b": "INOUT", "v": "VARIADIC"}
"""Of a function's parameters, by the letters of `pg_proc`."""

_ASSIGNED = re.compile(r"\{(\d+) (-?\d+)\} (.*)", re.DOTALL)
"""See `default_node`."""


def default_node(column: Column) -> str:
    """`pg_attrdef.adbin`: the column's type and modifier, which decide about brackets, and the expression."""
    return f"{{{column.type} {column.typmod}}} {column.default or column.generated}"


def node(seen: CatalogContext, table: Table | None, text: str, *, is_pretty: bool = False) -> str:
    """A `pg_node_tree` of the system's tables: a default, a condition, or the expressions of an index."""
    speller = new_speller(seen, is_pretty=is_pretty)
    if assigned := _ASSIGNED.fullmatch(text):
        text = assigned[3]
    try:
        found = parse_expression(f"ROW({text})")
        assert isinstance(found, tree.Row), "so it begins"
        speller.meanings.bind(found, _scope(speller, table))
        terms = [speller.term(each) for each in found.items]
        if assigned:
            return in_lines(speller.assigned(terms[0], int(assigned[1]), int(assigned[2])))
        return in_lines(listed(speller.typed(term, BOOL) for term in terms))
    except SqlError, RecursionError:  # a backup needs it all the same
        return with_relation_names(seen, text)


def _meanings(seen: CatalogContext, table: Table, *texts: str) -> list[Bound]:
    """Of expressions over the columns of a table."""
    speller = new_speller(seen, is_pretty=False)
    scope = _scope(speller, table)
    return [speller.meanings.bind(parse_expression(text), scope) for text in texts]


def with_relation_names(seen: CatalogContext, text: str) -> str:
    """As the catalog keeps it, but relations have their names instead of their numbers."""
    text = with_enum_names(seen.catalog, seen.database.oid, type_path(seen), text)
    text = with_extension_schemas(seen.catalog, seen.database.oid, text)
    return with_names(text, lambda number: shown_relation(seen, number))


def _scope(speller: Deparser, table: Table | None) -> Scope:
    return Scope() if table is None else Scope(speller.meanings.table_scan(table, None, "", 0)[1])


def new_speller(seen: CatalogContext, *, is_pretty: bool) -> Deparser:
    path = (PG_TEMP, *seen.moment.search_path)
    context = Context(seen.catalog, seen.database.oid, seen.role, path, seen.moment.settings, may_fail=True)

    def shown(name: Sequence[str]) -> str:
        found = system_table_named(name, path) or context.find_relation(name)
        assert found is not None, "the binder has found it"
        return shown_relation(seen, found.oid)

    return Deparser(RecordingBinder(context), shown, is_pretty=is_pretty)


# --- indexes --------------------------------------------------------------------------------------------------


def index(seen: CatalogContext, number: int, *, is_pretty: bool = False) -> str | None:
    """CREATE INDEX for an index, that of a key, too; None: there is none of this number."""
    found, owner = seen.catalog.find(number), seen.catalog.owner_of(number)
    if isinstance(found, Index):
        table = seen.catalog.table(found.table)
        parts = [_what_is_indexed(seen, found, part, is_pretty=is_pretty) + _order(part) for part in found.parts]
        where = found.where and f" WHERE {_of_index(seen, found, found.where, is_pretty=is_pretty)}"
        method = "btree"
        if isinstance(found, UnbuiltIndex):
            method, where = found.method, with_clause(found) + where
            for place, part in enumerate(found.parts):
                parts[place] += class_clause(seen, found, place, part_type(seen, table, part)[0])
        return _create_index(seen, found.name, table, parts, method, unique=found.unique, is_pretty=is_pretty) + where
    if owner is not None:
        for key in owner.keys:
            if key.oid == number:
                parts = [quoted(owner.columns[column - 1].name) for column in key.columns]
                return _create_index(seen, key.name, owner, parts, "btree", unique=True, is_pretty=is_pretty)
    return None


def _create_index(
    seen: CatalogContext, name: str, table: Table, parts: list[str], method: str, *, unique: bool, is_pretty: bool
) -> str:
    kind = "UNIQUE INDEX" if unique else "INDEX"
    on = shown_relation(seen, table.oid) if is_pretty else qualified(relation_name(seen, table.oid) or ())
    return f"CREATE {kind} {quoted(name)} ON {on} USING {method} ({', '.join(parts)})"


def part_type(seen: CatalogContext, table: Table, part: IndexPart) -> tuple[int, int]:
    """With its modifier."""
    try:
        found = _meanings(seen, table, part.expression)[0] if part.expression else table.columns[part.column - 1]
    except SqlError:  # a date in it may be none with this session's settings
        return TEXT, -1
    return found.type, found.typmod


def _order(part: IndexPart) -> str:
    if part.descending:
        return " DESC" if part.nulls_first else " DESC NULLS LAST"
    return " NULLS FIRST" * part.nulls_first


def _what_is_indexed(seen: CatalogContext, found: Index, part: IndexPart, *, is_pretty: bool) -> str:
    if not part.expression:
        return quoted(seen.catalog.table(found.table).columns[part.column - 1].name)
    text = _of_index(seen, found, part.expression, is_pretty=is_pretty)
    with suppress(SqlError):  # the pretty form is not made to be read again
        if isinstance(parse_expression(text), tree.Call | tree.Name):
            return text
    return f"({text})"


def _of_index(seen: CatalogContext, found: Index, kept: str, *, is_pretty: bool) -> str:
    """A unique one that is restored has to be found by the same ON CONFLICT; else it is shown as it is kept."""
    table = seen.catalog.table(found.table)
    text = node(seen, table, kept, is_pretty=is_pretty)
    if is_pretty or not found.unique:
        return text
    with suppress(SqlError, RecursionError):
        before, after = map(comparable, _meanings(seen, table, kept, text))
        if before == after:
            return text
    return with_relation_names(seen, kept)


def index_column(seen: CatalogContext, number: int, place: int, *, is_pretty: bool) -> str | None:
    """What stands at one place of an index, from 1; None: nothing."""
    found, owner = seen.catalog.find(number), seen.catalog.owner_of(number)
    if isinstance(found, Index):
        is_there = 0 < place <= len(found.parts)
        return _what_is_indexed(seen, found, found.parts[place - 1], is_pretty=is_pretty) if is_there else ""
    key = next((key for key in owner.keys if key.oid == number), None) if owner is not None else None
    if owner is None or key is None:
        return None
    return quoted(owner.columns[key.columns[place - 1] - 1].name) if 0 < place <= len(key.columns) else ""


# --- constraints ----------------------------------------------------------------------------------------------


def constraint(seen: CatalogContext, number: int, *, is_pretty: bool = False) -> str | None:
    """What stands behind CONSTRAINT and its name; None: there is none of this number."""
    table = seen.catalog.owner_of(number)
    if table is None:
        return None
    found = next(part for part in constraints_of(table) if part.oid == number)
    validity = " NOT VALID" * (number in table.not_valid)
    match found:
        case Check():
            return f"CHECK ({node(seen, table, found.expression, is_pretty=is_pretty)}){validity}"
        case Key():
            kind = "PRIMARY KEY" if found.primary else "UNIQUE"
            return f"{kind} ({_columns(table, found.columns)}){_when(found)}"
        case ForeignKey():
            return _foreign_key(seen, table, found, is_pretty=is_pretty) + validity


def _foreign_key(seen: CatalogContext, table: Table, foreign: ForeignKey, *, is_pretty: bool) -> str:
    target = seen.catalog.table(foreign.target)
    text = f"FOREIGN KEY ({_columns(table, foreign.columns)}) REFERENCES {shown_relation(seen, target.oid)}"
    text += f"({_columns(target, foreign.target_columns)})" + " MATCH FULL" * (foreign.match == "f")
    for event, action in (("UPDATE", foreign.on_update), ("DELETE", foreign.on_delete)):
        text += f" ON {event} {ACTIONS[action]}" if action in ACTIONS else ""
    return text + _when(foreign)


def _columns(table: Table, numbers: tuple[int, ...]) -> str:
    return ", ".join(quoted(table.columns[number - 1].name) for number in numbers)


def _when(part: Key | ForeignKey) -> str:
    return " DEFERRABLE" * part.deferrable + " INITIALLY DEFERRED" * part.deferred


# --- views and functions --------------------------------------------------------------------------------------


def query(seen: CatalogContext, view: View, *, is_pretty: bool = False) -> str:
    """What a view stands for, as a statement whose columns have the view's names."""
    found, speller = query_of(view), new_speller(seen, is_pretty=is_pretty)
    speller.meanings.context.seen = dict(zip(view.needs, view.seen, strict=True))
    try:
        speller.meanings.query(found, None)
        text = in_lines(speller.query(found, is_named=True, names=[column.name for column in view.columns]))
        speller.meanings.context.seen = {}
        speller.meanings.query(query_of(replace(view, query=text)), None)  # or it could not be restored here
        return f"{text};"
    except SqlError, RecursionError:  # a backup needs it all the same
        return with_relation_names(seen, _as_kept(with_later_columns_aside(seen.catalog, view)))


def _as_kept(view: View) -> str:
    found = query_of(view)
    named = _with_names(found, tuple(column.name for column in view.columns))
    return f" {(view.query if named is found else written(named)).strip()};"


def _with_names(found: tree.Query, names: tuple[str, ...]) -> tree.Query:
    first = body = found.body
    while isinstance(first, tree.Combined):
        first = first.left.body
    if isinstance(first, tree.Select):
        own = tuple(each.name or name_of(each.expression) or "?column?" for each in first.targets)
    else:
        own = tuple(f"column{place}" for place in range(1, len(names) + 1))
    if own == names:
        return found
    if isinstance(body, tree.Select) and not (found.order or body.group_by or body.distinct):  # which may use the names
        renamed = zip(body.targets, own, names, strict=True)
        targets = tuple(each if old == new else replace(each, name=new) for each, old, new in renamed)
        return replace(found, body=replace(body, targets=targets))
    columns = tuple(tree.Target(tree.Name((name,), 0), "", 0) for name in names)
    return tree.Query(tree.Select(columns, (tree.QuerySource(found, False, tree.Alias("named", names), 0),)), 0)


def arguments(function: Record) -> str:
    """The parameters of a function of `pg_proc`: with their names, if they have any."""
    types = unpack(function["proallargtypes"] or function["proargtypes"])[1]
    names = unpack(function["proargnames"])[1] if function["proargnames"] else [""] * len(types)
    modes = unpack(function["proargmodes"])[1] if function["proargmodes"] else ["i"] * len(types)
    found = []
    for type_, name, mode in zip(types, names, modes, strict=True):
        if mode != "t":  # a column of what it returns
            words = (MODES[str(mode)], quoted(str(name)) if name else "", format_type(int(str(type_))))
            found.append(" ".join(word for word in words if word))
    return ", ".join(found)
