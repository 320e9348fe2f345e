"""Definitions written as the statements that would make them: what `pg_get_indexdef` and its like say.

"Pretty" is how PostgreSQL calls the form for people: fewer brackets, and no schema where a name is enough.

Source: PostgreSQL 15, `ruleutils.c`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from query.bind.context import Context
from query.bind.result_names import name_of
from query.bind.scope import Scope
from query.catalog import PG_TEMP, constraints_of
from query.defining.expressions import with_names
from query.defining.queries import query_of, with_later_columns_aside
from query.definitions import Check, Column, ForeignKey, Index, IndexPart, Key, Table, View
from query.errors import SqlError
from query.parse import tree
from query.parse.statement import parse_expression
from query.parse.written import quoted
from query.parse.written_queries import written
from query.resolution.system_tables import system_table_named
from query.resolution.types import format_type
from query.spelling.meanings import Meanings
from query.spelling.queries import Speller
from query.spelling.terms import in_lines
from query.system.library import Record, Seen
from query.system.names import qualified, relation_name, shown_relation
from query.values.array_form import unpack

ACTIONS = {"r": "RESTRICT", "c": "CASCADE", "n": "SET NULL", "d": "SET DEFAULT"}
"""By the letters of `pg_constraint`; "a", to do nothing, goes without saying."""

MODES = {"i": "", "o": "OUT", "b": "INOUT", "v": "VARIADIC"}
"""Of a function's parameters, by the letters of `pg_proc`."""

_CAST = re.compile(r"""('(?:[^']|'')*'|"(?:[^"]|"")*")|\(([\w.]+)\)::""")
"""A cast of one word, which needs no brackets; what is in quotes is passed over."""


def expression(seen: Seen, text: str, *, is_pretty: bool = False) -> str:
    """An expression as the catalog keeps it, for people: relations have their names instead of their numbers."""
    shown = with_names(text, lambda number: shown_relation(seen, number))
    if not is_pretty:
        return shown
    return _CAST.sub(lambda found: found[1] or f"{found[2]}::", without_brackets(shown))


def condition(seen: Seen, table: Table, text: str, *, is_pretty: bool = False) -> str:
    """That of a check, as PostgreSQL spells it."""
    found, speller = parse_expression(text), _speller(seen, is_pretty=is_pretty)
    try:
        speller.meanings.bind(found, Scope(speller.meanings.table_scan(table, None, "", 0)[1]))
        return in_lines(speller.condition(found))
    except (SqlError, RecursionError):  # a backup needs it all the same
        return expression(seen, text, is_pretty=is_pretty)


def _speller(seen: Seen, *, is_pretty: bool) -> Speller:
    path = (PG_TEMP, *seen.moment.search_path)
    context = Context(seen.catalog, seen.database.oid, seen.role, path, seen.moment.settings, may_fail=True)

    def shown(name: Sequence[str]) -> str:
        found = system_table_named(name, path) or context.find_relation(name)
        assert found is not None, "the binder has found it"
        return shown_relation(seen, found.oid)

    return Speller(Meanings(context), shown, is_pretty=is_pretty)


def without_brackets(text: str) -> str:
    """An expression without the pair of brackets that is around all of it."""
    if not (text.startswith("(") and text.endswith(")")):
        return text
    try:
        parse_expression(text[1:-1])
    except SqlError:  # they were two pairs: (a) + (b)
        return text
    return text[1:-1]


def _in_brackets(text: str) -> str:
    return text if without_brackets(text) != text else f"({text})"


# --- indexes --------------------------------------------------------------------------------------------------


def index(seen: Seen, number: int, *, is_pretty: bool = False) -> str | None:
    """CREATE INDEX for an index, that of a key, too; None: there is none of this number."""
    found, owner = seen.catalog.find(number), seen.catalog.owner_of(number)
    if isinstance(found, Index):
        table = seen.catalog.table(found.table)
        parts = [_part(seen, table, part) for part in found.parts]
        where = found.where and expression(seen, found.where, is_pretty=is_pretty)
        where = f" WHERE {where if is_pretty else _in_brackets(where)}" if where else ""
        return _create_index(seen, found.name, table, parts, unique=found.unique, is_pretty=is_pretty) + where
    if owner is not None:
        for key in owner.keys:
            if key.oid == number:
                parts = [quoted(owner.columns[column - 1].name) for column in key.columns]
                return _create_index(seen, key.name, owner, parts, unique=True, is_pretty=is_pretty)
    return None


def _create_index(seen: Seen, name: str, table: Table, parts: list[str], *, unique: bool, is_pretty: bool) -> str:
    kind = "UNIQUE INDEX" if unique else "INDEX"
    on = shown_relation(seen, table.oid) if is_pretty else qualified(relation_name(seen, table.oid) or ())
    return f"CREATE {kind} {quoted(name)} ON {on} USING btree ({', '.join(parts)})"


def _part(seen: Seen, table: Table, part: IndexPart) -> str:
    text = _what_is_indexed(seen, table, part)
    if part.descending:
        return f"{text} DESC" if part.nulls_first else f"{text} DESC NULLS LAST"
    return f"{text} NULLS FIRST" if part.nulls_first else text


def _what_is_indexed(seen: Seen, table: Table, part: IndexPart) -> str:
    if not part.expression:
        return quoted(table.columns[part.column - 1].name)
    text = expression(seen, part.expression)
    is_call = text.endswith(")") and text.partition("(")[0].replace("_", "a").isalnum()
    return text if is_call else _in_brackets(text)


def index_column(seen: Seen, number: int, place: int) -> str | None:
    """What stands at one place of an index, from 1; None: nothing."""
    found, owner = seen.catalog.find(number), seen.catalog.owner_of(number)
    if isinstance(found, Index):
        table = seen.catalog.table(found.table)
        return _what_is_indexed(seen, table, found.parts[place - 1]) if 0 < place <= len(found.parts) else ""
    key = next((key for key in owner.keys if key.oid == number), None) if owner is not None else None
    if owner is None or key is None:
        return None
    return quoted(owner.columns[key.columns[place - 1] - 1].name) if 0 < place <= len(key.columns) else ""


# --- constraints ----------------------------------------------------------------------------------------------


def constraint(seen: Seen, number: int, *, is_pretty: bool = False) -> str | None:
    """What stands behind CONSTRAINT and its name; None: there is none of this number."""
    table = seen.catalog.owner_of(number)
    if table is None:
        return None
    found = next(part for part in constraints_of(table) if part.oid == number)
    validity = " NOT VALID" * (number in table.not_valid)
    match found:
        case Check():
            return f"CHECK ({condition(seen, table, found.expression, is_pretty=is_pretty)}){validity}"
        case Key():
            kind = "PRIMARY KEY" if found.primary else "UNIQUE"
            return f"{kind} ({_columns(table, found.columns)}){_when(found)}"
        case ForeignKey():
            return _foreign_key(seen, table, found, is_pretty=is_pretty) + validity


def _foreign_key(seen: Seen, table: Table, foreign: ForeignKey, *, is_pretty: bool) -> str:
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


def default(seen: Seen, column: Column) -> str | None:
    """What a column has where nothing is said; None: NULL."""
    text = column.default or column.generated
    return expression(seen, text, is_pretty=True) if text else None


# --- views and functions --------------------------------------------------------------------------------------


def query(seen: Seen, view: View, *, is_pretty: bool = False) -> str:
    """What a view stands for, as a statement whose columns have the view's names."""
    found, speller = query_of(view), _speller(seen, is_pretty=is_pretty)
    speller.meanings.context.seen = dict(zip(view.needs, view.seen, strict=True))
    try:
        speller.meanings.query(found, None)
        text = in_lines(speller.query(found, is_named=True, names=[column.name for column in view.columns]))
        speller.meanings.context.seen = {}
        speller.meanings.query(query_of(replace(view, query=text)), None)  # or it could not be restored here
        return f"{text};"
    except (SqlError, RecursionError):  # a backup needs it all the same
        return expression(seen, _as_kept(with_later_columns_aside(seen.catalog, view)))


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
