"""A statement that is understood: each name is an object of the catalog, each expression has a type, and each operator
is one of PostgreSQL's own functions.

It is what plans are made of; nothing here knows who executes it, or in which language. Equal expressions are equal.
`source` is the number of a relation in the statement, and no two of them have the same.
"""

from __future__ import annotations

from dataclasses import field

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.types import BOOL, INT4, Value

# --- expressions ----------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Constant:
    type: int
    value: Value  # in stored form
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Input:
    """A parameter of the statement."""

    type: int
    number: int  # from 1
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class ColumnOf:
    """A column of one of the statement's relations."""

    type: int
    source: int
    column: int  # of a table: its number, 0 for the row's own (`ctid`), -1 for its stamp; else its place, from 1
    typmod: int = -1
    not_null: bool = False


@dataclass(frozen=True, slots=True)
class Apply:
    """A function, an operator or a cast, by its name in `query.functions.library`."""

    type: int
    function: str
    arguments: tuple[Bound, ...]
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Failing:
    """A constant that cannot be computed: whoever comes by it is told the error."""

    type: int
    operand: Bound
    error: SqlError = field(compare=False)  # the same expression, written twice, has two
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Relabel:
    """The same stored form, taken for another type."""

    type: int
    operand: Bound
    typmod: int = -1
    hides: bool = False  # it never becomes a constant, and so decides nothing before there are rows


@dataclass(frozen=True, slots=True)
class Reread:
    """A value written as text, and read as another type."""

    type: int
    operand: Bound
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class EachElement:
    """A cast of an array's elements: `cast` speaks of one, which it calls `Input` 0."""

    type: int
    operand: Bound
    cast: Bound
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Logic:
    operator: str  # and, or, not
    operands: tuple[Bound, ...]
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class IsWhat:
    """IS NULL, TRUE, FALSE."""

    operand: Bound
    what: str
    negated: bool
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class IsSame:
    """IS NOT DISTINCT FROM, of two values of one type that `equal` compares."""

    equal: str  # the function
    left: Bound
    right: Bound
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Choice:
    """CASE with conditions alone."""

    type: int
    branches: tuple[tuple[Bound, Bound], ...]
    default: Bound | None
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class FirstKnown:
    """COALESCE."""

    type: int
    items: tuple[Bound, ...]
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Extreme:
    """GREATEST and LEAST, which pass over NULL."""

    type: int
    items: tuple[Bound, ...]
    greatest: bool
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Among:
    """IN, of a list whose values are compared by `equal`."""

    equal: str
    operand: Bound
    items: tuple[Bound, ...]
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class ComparedWith:
    """ANY, ALL and IN of a query's rows: `condition` speaks of one row, whose columns it calls those of `source`."""

    condition: Bound
    query: BoundQuery
    source: int
    all: bool
    type: int = BOOL
    typmod: int = -1
    plain: tuple[Bound, ...] = ()  # if it is IN, and equality is SQLite's own: what is looked for
    is_joined: bool = False  # see `HasRows`


@dataclass(frozen=True, slots=True)
class ComparedWithItems:
    """ANY and ALL of an array: `condition` speaks of one element, which it calls column 1 of `source`."""

    condition: Bound
    array: Bound
    source: int
    all: bool
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class HasRows:
    """EXISTS."""

    query: BoundQuery
    type: int = BOOL
    typmod: int = -1
    is_joined: bool = False  # it spoke of a column around it before it was simplified


@dataclass(frozen=True, slots=True)
class OnlyValue:
    """A query that gives one value: 21000 if it has several rows."""

    type: int
    query: BoundQuery
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class ArrayOfRows:
    """ARRAY(SELECT …)."""

    type: int
    query: BoundQuery
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class ArrayOfItems:
    type: int
    items: tuple[Bound, ...]
    nested: bool  # the items are arrays of the same type
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class RowOf:
    """ROW(…), or the whole row of a relation, which is NULL where an outer join has found none."""

    type: int
    items: tuple[Bound, ...]
    names: tuple[str, ...] = ()  # f1, f2 … without
    source: int = 0  # the relation whose row it is
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Grouped:
    """GROUPING: a bit for each of these, the last one the lowest, which is set where the row is not grouped by it."""

    items: tuple[Bound, ...]
    type: int = INT4
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Aggregated:
    """An aggregate of a group's rows."""

    type: int
    function: str
    arguments: tuple[Bound, ...]
    distinct: bool = False
    order: tuple[Sorting, ...] = ()
    filter: Bound | None = None
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class FrameLimit:
    kind: str  # as in `parse.tree.FrameEnd`
    offset: Bound | None = None


@dataclass(frozen=True, slots=True)
class Windowed:
    """A window function, or an aggregate over a window."""

    type: int
    call: Apply | Aggregated
    partition: tuple[Bound, ...]
    order: tuple[Sorting, ...]
    unit: str = ""  # rows, range, groups; "": the default frame
    start: FrameLimit | None = None
    end: FrameLimit | None = None
    exclude: str = ""
    typmod: int = -1


Bound = (
    Constant
    | Input
    | ColumnOf
    | Apply
    | Failing
    | Relabel
    | Reread
    | EachElement
    | Logic
    | IsWhat
    | IsSame
    | Choice
    | FirstKnown
    | Extreme
    | Among
    | ComparedWith
    | ComparedWithItems
    | HasRows
    | OnlyValue
    | ArrayOfRows
    | ArrayOfItems
    | RowOf
    | Grouped
    | Aggregated
    | Windowed
)


@dataclass(frozen=True, slots=True)
class Sorting:
    expression: Bound
    descending: bool
    nulls_first: bool
    target: int = 0  # the place of the result's column that this is, from 1; 0: it is none


# --- relations ------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class TableScan:
    source: int
    table: int


@dataclass(frozen=True, slots=True)
class SystemScan:
    """A table of `pg_catalog` or `information_schema`, whose rows follow from the catalog."""

    source: int
    name: str


@dataclass(frozen=True, slots=True)
class Derived:
    """A query in FROM; a view, too."""

    source: int
    query: BoundQuery
    lateral: bool = False  # it speaks of relations before it


@dataclass(frozen=True, slots=True)
class CommonScan:
    """A query of WITH, by its number."""

    source: int
    common: int


@dataclass(frozen=True, slots=True)
class FunctionScan:
    """The rows of a function; with its number as the last column if `ordinality`."""

    source: int
    function: str
    arguments: tuple[Bound, ...]
    columns: int
    ordinality: bool = False
    returns_set: bool = True  # else its one value is the only row
    defined: tuple[tuple[str, int, int], ...] = ()  # what AS t (a int) says of a record: names, types and modifiers


@dataclass(frozen=True, slots=True)
class Zipped:
    """The rows of several functions side by side, NULL where one of them has no more."""

    source: int
    scans: tuple[FunctionScan, ...]
    ordinality: bool = False


@dataclass(frozen=True, slots=True)
class Joined:
    kind: str  # inner, left, right, full; cross: all rows of the right for the first of the left, then for the next
    left: BoundSource
    right: BoundSource
    condition: Bound | None  # None: all with all


BoundSource = TableScan | SystemScan | Derived | CommonScan | FunctionScan | Zipped | Joined


# --- queries --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class BoundSelect:
    targets: tuple[Bound, ...]
    source: BoundSource | None
    where: Bound | None = None
    group: tuple[Bound, ...] = ()
    groups: tuple[tuple[int, ...], ...] | None = None  # GROUPING SETS, as places in `group`
    is_grouped: bool = False  # also without `group`: an aggregate alone gives one row
    having: Bound | None = None
    distinct: bool = False
    distinct_on: tuple[Bound, ...] = ()
    rows: FunctionScan | Zipped | None = None  # functions in SELECT's list that give rows: for each row all of theirs


@dataclass(frozen=True, slots=True)
class BoundValues:
    rows: tuple[tuple[Bound, ...], ...]


@dataclass(frozen=True, slots=True)
class BoundSet:
    operator: str  # union, intersect, except
    all: bool
    left: BoundQuery
    right: BoundQuery


@dataclass(frozen=True, slots=True)
class Output:
    """A column of a query's rows."""

    name: str
    type: int
    typmod: int = -1
    table: int = 0  # whose column it is, if it is one
    column: int = 0
    not_null: bool = False
    fields: tuple[tuple[str, int, int], ...] = ()  # names, types and modifiers, of a record whose fields are known


@dataclass(frozen=True, slots=True)
class BoundCommon:
    number: int
    query: BoundQuery
    recursive: bool = False  # it speaks of itself: its body is a BoundSet whose right side does
    materialized: bool | None = None


@dataclass(frozen=True, slots=True)
class BoundQuery:
    body: BoundSelect | BoundValues | BoundSet
    outputs: tuple[Output, ...]
    common: tuple[BoundCommon, ...] = ()
    order: tuple[Sorting, ...] = ()
    limit: Bound | None = None
    offset: Bound | None = None
    with_ties: bool = False
    locked: tuple[tuple[int, int], ...] = ()  # the sources whose rows FOR UPDATE locks, and how strongly
    lock_wait: str = ""
