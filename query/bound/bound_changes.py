"""INSERT, UPDATE and DELETE, understood: which rows, and what becomes of each column.

`source` is the changed table's number in the statement. In `returning` and `checks` its columns are those of the new
row.
"""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.bound.bound import Bound, BoundCommon, BoundQuery, BoundSource, Output
from query.catalog.definitions import Table


@dataclass(frozen=True, slots=True)
class Checked:
    """A CHECK constraint, or that of a view."""

    name: str
    condition: Bound


@dataclass(frozen=True, slots=True)
class OnConflict:
    """What happens where a row with the same key is there; `excluded` is the number of the one that was to be new."""

    keys: tuple[int, ...]  # numbers of keys and indexes that count; (): all
    excluded: int
    values: tuple[tuple[int, Bound], ...] | None  # column and its new value; None: nothing happens
    where: Bound | None = None
    given: tuple[int, ...] = ()  # the columns that SET names


@dataclass(frozen=True, slots=True)
class BoundChange:
    """One of the three.

    An INSERT gives a value for each column, an UPDATE for those that it sets. Rows are those of `rows`, without it a
    single one.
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


@dataclass(frozen=True, slots=True)
class BoundStep:
    """A statement of WITH that is carried out before the others can read its rows, which they do by its number."""

    number: int
    statement: BoundQuery | BoundChange
