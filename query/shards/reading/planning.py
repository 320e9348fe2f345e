"""Tell SQLite's planner which comparisons a sharded table can use and what they cost, and evaluate them later.

SQLite checks every comparison again, so returning too many rows is harmless. A comparison is therefore used only if
its value has the column's own storage class, in which case SQLite converts neither side.

Source: SQLite, "The Virtual Table Mechanism of SQLite", section 2.3, and "Datatypes In SQLite", section 4.2.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from functools import lru_cache
from itertools import takewhile
from typing import Any, NamedTuple

import apsw

from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.shards.reading.committed import AccessPath, CommittedRows
from query.shards.reading.pruning import EQUALITIES, PYTHON_TYPES, VALUES_MAX, Condition
from query.shards.reading.selecting import has_key_form
from query.store.columns import stored_type

STAMP = -1

OPERATORS = {
    apsw.SQLITE_INDEX_CONSTRAINT_EQ: "in",
    apsw.SQLITE_INDEX_CONSTRAINT_IS: "in",
    apsw.SQLITE_INDEX_CONSTRAINT_LT: "<",
    apsw.SQLITE_INDEX_CONSTRAINT_LE: "<=",
    apsw.SQLITE_INDEX_CONSTRAINT_GT: ">",
    apsw.SQLITE_INDEX_CONSTRAINT_GE: ">=",
}

LAST_REPORTED_COLUMN = 63
"""SQLite reports the use of any later column as a use of this one."""

ROW_COST = 10.0
LOOKUP_COST = 200.0
"""In SQLite's unit, a row of an ordinary table. A lookup costs this much once a join has made a copy."""

ROWS_MIN = 100
ROWS_PER_KEY = 10
LIST_VALUES = 25
"""SQLite assumes the same about ordinary tables and lists."""


class Declared(NamedTuple):
    """A column of the SQLite virtual table through which a sharded table is read."""

    number: int  # 0: `_id`
    type: str
    is_key: bool = False  # a hidden column with the `compared` form of this column


class Term(NamedTuple):
    """A column comparison in the scan plan of a sharded table. SQLite supplies the value when the scan starts."""

    column: int
    operator: str
    type: str
    is_list: bool
    matches_null: bool


def declared_columns(table: Table) -> tuple[Declared, ...]:
    columns = [Declared(column.number, stored_type(column)) for column in table.columns]
    keys = [Declared(column.number, stored_type(column), True) for column in table.columns if has_key_form(column)]
    return Declared(0, "INTEGER"), Declared(STAMP, "INTEGER"), *columns, *keys


def declaration(columns: Sequence[Declared]) -> str:
    """Return the CREATE TABLE statement that gives each column the affinity that it has in a stored table."""
    parts = ["_id INTEGER", "_stamp INTEGER"]
    for column in columns[2:]:
        affinity = "BLOB" if column.type == "ANY" else column.type
        parts.append(f"k{column.number} BLOB HIDDEN" if column.is_key else f"c{column.number} {affinity}")
    return f"CREATE TABLE x({', '.join(parts)})"


@dataclass(frozen=True, slots=True)
class ScanPlan:
    path: AccessPath
    terms: tuple[Term, ...]

    def conditions(self, arguments: Sequence[Any]) -> list[Condition] | None:
        """Return the conditions for these values of the terms, or None if no row can match."""
        found, count = [], 0
        for term, argument in zip(self.terms, arguments, strict=True):
            if argument is None and term.matches_null:
                continue
            values = tuple([each for each in argument or () if each is not None]) if term.is_list else (argument,)
            if not values or argument is None:
                return None
            types = PYTHON_TYPES[term.type]
            if count + len(values) <= VALUES_MAX and all(isinstance(value, types) for value in values):
                found.append(Condition(term.column, term.operator, values))
                count += len(values)
        return found


@lru_cache(1000)
def decode_plan(text: str) -> ScanPlan:
    columns, is_indexed, terms = json.loads(text)
    return ScanPlan(AccessPath(tuple(columns), is_indexed, text), tuple(Term(*each) for each in terms))


def choose_plan(info: Any, columns: Sequence[Declared], committed: CommittedRows) -> None:
    """Fill in an `apsw.IndexInfo`. Its `idxStr` is the argument for `decode_plan`."""
    terms = _useful(_usable(info, columns), committed)
    for argument, (place, term) in enumerate(terms.items(), 1):
        info.set_aConstraintUsage_argvIndex(place, argument)
        if term.is_list:
            info.set_aConstraintUsage_in(place, True)
    places = info.colUsed
    if LAST_REPORTED_COLUMN in places:
        places |= set(range(LAST_REPORTED_COLUMN, len(columns)))
    used = {columns[place].number for place in places} | {term.column for term in terms.values()}
    is_indexed, rows, cost = _estimate(terms.values(), committed)
    info.estimatedRows, info.estimatedCost = rows, cost
    info.idxStr = json.dumps([sorted(used - {0, STAMP}), is_indexed, list(terms.values())])


def _usable(info: Any, columns: Sequence[Declared]) -> dict[int, Term]:
    found = {}
    for place in range(info.nConstraint):
        code, position = info.get_aConstraint_op(place), info.get_aConstraint_iColumn(place)
        if code not in OPERATORS or position < 0 or not info.get_aConstraint_usable(place):
            continue
        column, operator = columns[position], OPERATORS[code]
        if column.number == STAMP or (column.is_key and operator != "in"):
            continue
        if info.get_aConstraint_collation(place).upper() == "BINARY":
            is_list, matches_null = info.get_aConstraintUsage_in(place), code == apsw.SQLITE_INDEX_CONSTRAINT_IS
            found[place] = Term(column.number, "key" if column.is_key else operator, column.type, is_list, matches_null)
    return found


def _useful(terms: dict[int, Term], committed: CommittedRows) -> dict[int, Term]:
    """Drop the lists that add little to an indexed lookup, because a join would pass them again for each row."""
    single = {term.column for term in terms.values() if term.operator in EQUALITIES and not term.is_list}
    indexes = [index for index in committed.indexes.all if index[0] in single]
    wanted = {committed.table.shard_key}.union(*indexes) - single
    return {place: term for place, term in terms.items() if not (term.is_list and indexes) or term.column in wanted}


def _estimate(terms: Collection[Term], committed: CommittedRows) -> tuple[bool, int, float]:
    """Return whether an index serves an equality, the number of rows, and the cost."""
    total = max(committed.row_estimate, ROWS_MIN)
    equal = {term.column for term in terms if term.operator in EQUALITIES}
    prefix = max(len(list(takewhile(equal.__contains__, index))) for index in committed.indexes.all)
    values = LIST_VALUES if any(term.is_list for term in terms) else 1
    bounds = sum(term.operator not in EQUALITIES for term in terms)
    if any(equal.issuperset(key) for key in committed.indexes.unique):
        return True, values, LOOKUP_COST + values * ROW_COST
    if prefix:
        rows = min(total, values * max(2, ROWS_PER_KEY - 2 * (len(equal) + bounds - 1)))
        return True, rows, LOOKUP_COST + rows * ROW_COST
    rows = max(ROWS_PER_KEY, total // (20 ** len(equal) * 3**bounds))
    scanned = total / 10 if equal else total  # by the holders; a join pays for it only until it has made a copy
    return False, rows, LOOKUP_COST + scanned + rows * ROW_COST
