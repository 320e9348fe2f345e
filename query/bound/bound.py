"""Nodes of bound queries: names are resolved, expressions are typed, and operators are PostgreSQL functions.

Plans are built from these nodes, which do not depend on the executor or its SQL dialect. Nodes compare by value.
`source` is a number that uniquely identifies a relation within the statement.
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
    """An expression node that applies a function, operator or cast, named as in `query.functions.library`."""

    type: int
    function: str
    arguments: tuple[Bound, ...]
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Failing:
    """A constant expression whose folding failed. The error is raised only if execution reaches this node."""

    type: int
    operand: Bound
    error: SqlError = field(compare=False)  # the same expression, written twice, has two
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Relabel:
    """A binary-compatible cast, which changes the type but not the stored value."""

    type: int
    operand: Bound
    typmod: int = -1
    hides: bool = False  # it never becomes a constant, and so decides nothing before there are rows


@dataclass(frozen=True, slots=True)
class Reread:
    """An I/O conversion cast, which formats a value as text and parses it as another type."""

    type: int
    operand: Bound
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class EachElement:
    """An element-wise array cast. Within `cast`, `Input` 0 stands for the current element."""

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
    """An IS [NOT] NULL, TRUE or FALSE test in a bound expression."""

    operand: Bound
    what: str
    negated: bool
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class IsSame:
    """An IS NOT DISTINCT FROM test of two values of one type. `equal` names the equality function."""

    equal: str  # the function
    left: Bound
    right: Bound
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Choice:
    """A searched CASE expression: `CASE WHEN condition THEN …`."""

    type: int
    branches: tuple[tuple[Bound, Bound], ...]
    default: Bound | None
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class FirstKnown:
    """A COALESCE expression, which yields its first non-NULL argument."""

    type: int
    items: tuple[Bound, ...]
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Extreme:
    """GREATEST or LEAST. Both ignore NULL arguments."""

    type: int
    items: tuple[Bound, ...]
    greatest: bool
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Among:
    """An `x IN (a, b, …)` expression. `equal` names the equality function."""

    equal: str
    operand: Bound
    items: tuple[Bound, ...]
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class ComparedWith:
    """A comparison with a subquery's rows, using ANY, ALL or IN.

    `condition` is the test for one row, which it reads as the relation numbered `source`.
    """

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
    """A comparison with an array's elements, such as `x = ANY (array)` or `x > ALL (array)`.

    `condition` is the test for one element, which it reads as column 1 of the relation numbered `source`.
    """

    condition: Bound
    array: Bound
    source: int
    all: bool
    type: int = BOOL
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class HasRows:
    """An EXISTS test on a subquery."""

    query: BoundQuery
    type: int = BOOL
    typmod: int = -1
    is_joined: bool = False  # it spoke of a column around it before it was simplified


@dataclass(frozen=True, slots=True)
class OnlyValue:
    """A scalar subquery. It raises SQLSTATE 21000 if it returns more than one row."""

    type: int
    query: BoundQuery
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class ArrayOfRows:
    """An ARRAY(SELECT …) expression, which collects a subquery's rows into an array."""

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
    """ROW(…), or a whole-row reference. The latter is NULL when an outer join finds no match."""

    type: int
    items: tuple[Bound, ...]
    names: tuple[str, ...] = ()  # f1, f2 … without
    source: int = 0  # the relation whose row it is
    typmod: int = -1
    collations: tuple[str, ...] = ()  # of the items, if they are known


@dataclass(frozen=True, slots=True)
class Grouped:
    """GROUPING(…): a bit mask of the arguments absent from the current grouping set. The last is the lowest bit."""

    items: tuple[Bound, ...]
    type: int = INT4
    typmod: int = -1


@dataclass(frozen=True, slots=True)
class Aggregated:
    """A call of an aggregate function, with its DISTINCT, ORDER BY and FILTER clauses."""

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
    """A scan of a `pg_catalog` or `information_schema` table, whose rows are derived from the catalog."""

    source: int
    name: str


@dataclass(frozen=True, slots=True)
class Derived:
    """A subquery or an expanded view in FROM."""

    source: int
    query: BoundQuery
    lateral: bool = False  # it speaks of relations before it


@dataclass(frozen=True, slots=True)
class CommonScan:
    """A FROM item that reads a common table expression (CTE), identified by the number `common`."""

    source: int
    common: int


@dataclass(frozen=True, slots=True)
class FunctionScan:
    """A scan of a function's result. If `ordinality` is set, the row number is added as the last column."""

    source: int
    function: str
    arguments: tuple[Bound, ...]
    columns: int
    ordinality: bool = False
    returns_set: bool = True  # else its one value is the only row
    defined: tuple[tuple[str, int, int], ...] = ()  # what AS t (a int) says of a record: names, types and modifiers


@dataclass(frozen=True, slots=True)
class Zipped:
    """The results of several functions side by side, as in ROWS FROM. Shorter results are padded with NULL."""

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
    """A result column of a query."""

    name: str
    type: int
    typmod: int = -1
    table: int = 0  # whose column it is, if it is one
    column: int = 0
    not_null: bool = False
    fields: tuple[tuple[str, int, int, str], ...] = ()  # each `Field` of a record, if they are known
    collation: str = ""  # as in `Column`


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
