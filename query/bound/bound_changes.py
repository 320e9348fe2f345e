"""Nodes of bound INSERT, UPDATE and DELETE statements: the affected rows and their new column values.

`source` is the number of the target table within the statement. In `returning` and `checks`, its columns refer to the
new row.
"""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.bound.bound import Bound, BoundCommon, BoundQuery, BoundSource, Output
from query.catalog.definitions import Table


@dataclass(frozen=True, slots=True)
class Checked:
    """A condition that each written row is checked against: a CHECK constraint, or a view's WITH CHECK OPTION."""

    name: str
    condition: Bound


@dataclass(frozen=True, slots=True)
class OnConflict:
    """A bound ON CONFLICT clause. `excluded` is the relation number of the row proposed for insertion."""

    keys: tuple[int, ...]  # numbers of keys and indexes that count; (): all
    excluded: int
    values: tuple[tuple[int, Bound], ...] | None  # column and its new value; None: nothing happens
    where: Bound | None = None
    given: tuple[int, ...] = ()  # the columns that SET names


@dataclass(frozen=True, slots=True)
class BoundChange:
    """A bound INSERT, UPDATE or DELETE.

    `values` covers every column for an INSERT, and the assigned columns for an UPDATE. `rows` supplies the input rows;
    if it is None, there is a single row.
    """

    kind: str  # insert, update, delete
    table: int
    source: int
    rows: BoundSource | None
    values: tuple[tuple[int, Bound], ...]
    outputs: tuple[Output, ...] = ()
    returning: tuple[Bound, ...] = ()
    where: Bound | None = None
    checks: tuple[Checked, ...] = ()
    common: tuple[BoundCommon, ...] = ()
    conflict: OnConflict | None = None
    into: Table | None = None  # the definition that the new rows have; None: that of the old ones
    given: tuple[int, ...] = ()  # columns for which the statement has a value
    has_inlined_triggers: bool = False  # the values include the effect of all BEFORE triggers


@dataclass(frozen=True, slots=True)
class BoundStep:
    """One CTE of a data-modifying WITH clause, run as a separate step before the main statement.

    Later steps and the main statement find its result rows by `number`.
    """

    number: int
    statement: BoundQuery | BoundChange
