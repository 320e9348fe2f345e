"""Syntax nodes for expressions, queries and DML, before names and types are resolved.

`at` is a zero-based character offset, used for error positions. A qualified name is a tuple: `a.b.c` is ("a", "b",
"c").
"""

from __future__ import annotations

from mesh.dataclass import dataclass

# --- expressions ----------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Name:
    """A possibly qualified name in an expression, usually of a column. A last part of `*` means all columns."""

    parts: tuple[str, ...]
    at: int


@dataclass(frozen=True, slots=True)
class Literal:
    kind: str  # string, integer, decimal, bits, boolean, null
    text: str
    at: int


@dataclass(frozen=True, slots=True)
class Parameter:
    number: int
    at: int


@dataclass(frozen=True, slots=True)
class Operation:
    """An operator expression, with PostgreSQL's internal operator name: LIKE is `~~` and NOT LIKE is `!~~`."""

    operator: str
    left: Expression | None  # None: it stands before its operand
    right: Expression
    at: int


@dataclass(frozen=True, slots=True)
class Logic:
    """AND, OR or NOT. NOT has a single operand."""

    operator: str
    operands: tuple[Expression, ...]
    at: int


@dataclass(frozen=True, slots=True)
class Test:
    """The syntax node for an IS [NOT] NULL, TRUE, FALSE or UNKNOWN test."""

    operand: Expression
    what: str
    negated: bool
    at: int


@dataclass(frozen=True, slots=True)
class Distinct:
    """IS DISTINCT FROM."""

    left: Expression
    right: Expression
    negated: bool
    at: int


@dataclass(frozen=True, slots=True)
class Between:
    operand: Expression
    low: Expression
    high: Expression
    symmetric: bool
    negated: bool
    at: int


@dataclass(frozen=True, slots=True)
class Within:
    """IN with a value list or a subquery."""

    operand: Expression
    among: tuple[Expression, ...] | Query
    negated: bool
    at: int


@dataclass(frozen=True, slots=True)
class Quantified:
    """An ANY or ALL comparison with an array or a subquery, such as `x > ANY (…)`."""

    left: Expression
    operator: str
    all: bool
    right: Expression | Query
    at: int


@dataclass(frozen=True, slots=True)
class Case:
    subject: Expression | None
    branches: tuple[tuple[Expression, Expression], ...]
    default: Expression | None
    at: int


@dataclass(frozen=True, slots=True)
class Call:
    """A call of a function, aggregate or window function, or a construct with call syntax such as COALESCE."""

    name: tuple[str, ...]
    arguments: tuple[Expression, ...]
    at: int
    names: tuple[str, ...] = ()  # of the arguments at the end that have one
    star: bool = False  # count(*)
    distinct: bool = False
    variadic: bool = False
    order: tuple[SortKey, ...] = ()
    within_group: bool = False  # the order is that of WITHIN GROUP
    filter: Expression | None = None
    over: Window | str | None = None


@dataclass(frozen=True, slots=True)
class TypeName:
    name: tuple[str, ...]  # as people write it: ("double precision",), ("timestamp with time zone",), ("s", "t")
    modifiers: tuple[Expression, ...]
    dimensions: int  # of an array; 0: none
    at: int
    fields: str = ""  # of an interval: "day to second"


@dataclass(frozen=True, slots=True)
class Cast:
    operand: Expression
    type: TypeName
    at: int


@dataclass(frozen=True, slots=True)
class Row:
    items: tuple[Expression, ...]
    at: int


@dataclass(frozen=True, slots=True)
class Array:
    items: tuple[Expression, ...] | Query
    at: int


@dataclass(frozen=True, slots=True)
class SubQuery:
    """A scalar subquery or, if `exists` is set, an EXISTS test."""

    query: Query
    exists: bool
    at: int


@dataclass(frozen=True, slots=True)
class Subscript:
    operand: Expression
    lower: Expression | None
    upper: Expression | None
    is_slice: bool
    at: int


@dataclass(frozen=True, slots=True)
class Field:
    """Field selection from a composite value: `(x).name` or `(x).*`."""

    operand: Expression
    name: str
    at: int


@dataclass(frozen=True, slots=True)
class Collate:
    operand: Expression
    name: tuple[str, ...]
    at: int


@dataclass(frozen=True, slots=True)
class Default:
    """The keyword DEFAULT in place of a column's value."""

    at: int


Expression = (
    Name
    | Literal
    | Parameter
    | Operation
    | Logic
    | Test
    | Distinct
    | Between
    | Within
    | Quantified
    | Case
    | Call
    | Cast
    | Row
    | Array
    | SubQuery
    | Subscript
    | Field
    | Collate
    | Default
)


@dataclass(frozen=True, slots=True)
class SortKey:
    expression: Expression
    descending: bool = False
    nulls_first: bool | None = None  # None: as large as can be


@dataclass(frozen=True, slots=True)
class FrameEnd:
    kind: str  # unbounded preceding, preceding, current row, following, unbounded following
    offset: Expression | None = None


@dataclass(frozen=True, slots=True)
class Frame:
    unit: str  # rows, range, groups
    start: FrameEnd
    end: FrameEnd
    exclude: str = ""  # current row, group, ties
    between: bool = True  # else its end was not written


@dataclass(frozen=True, slots=True)
class Window:
    base: str  # another window that this one goes on from; "": none
    partition: tuple[Expression, ...]
    order: tuple[SortKey, ...]
    frame: Frame | None
    at: int


# --- queries --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Target:
    """An item of a SELECT or RETURNING list: an expression and its optional alias."""

    expression: Expression
    name: str
    at: int


@dataclass(frozen=True, slots=True)
class Alias:
    name: str
    columns: tuple[str, ...] = ()
    types: tuple[TypeName, ...] = ()  # of a function that gives records


@dataclass(frozen=True, slots=True)
class TableSource:
    name: tuple[str, ...]
    alias: Alias | None
    at: int


@dataclass(frozen=True, slots=True)
class QuerySource:
    query: Query
    lateral: bool
    alias: Alias | None
    at: int


@dataclass(frozen=True, slots=True)
class CallSource:
    """A function call in FROM, or several calls in ROWS FROM (…)."""

    calls: tuple[Call, ...]
    ordinality: bool
    lateral: bool
    alias: Alias | None
    at: int


@dataclass(frozen=True, slots=True)
class Join:
    kind: str  # inner, left, right, full, cross
    left: Source
    right: Source
    at: int
    on: Expression | None = None
    using: tuple[str, ...] = ()
    using_alias: str = ""
    natural: bool = False
    alias: Alias | None = None


Source = TableSource | QuerySource | CallSource | Join


@dataclass(frozen=True, slots=True)
class GroupingSets:
    """GROUPING SETS, ROLLUP or CUBE. Each item is an expression, a `Row` or a nested `GroupingSets`."""

    kind: str
    items: tuple[Expression | GroupingSets, ...]
    at: int


@dataclass(frozen=True, slots=True)
class Select:
    targets: tuple[Target, ...]
    sources: tuple[Source, ...] = ()
    distinct: tuple[Expression, ...] | None = None  # (): DISTINCT; else DISTINCT ON these
    where: Expression | None = None
    group_by: tuple[Expression | GroupingSets, ...] = ()
    group_distinct: bool = False  # no grouping set twice
    having: Expression | None = None
    windows: tuple[tuple[str, Window], ...] = ()
    into: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Values:
    rows: tuple[tuple[Expression, ...], ...]
    at: int


@dataclass(frozen=True, slots=True)
class Combined:
    operator: str  # union, intersect, except
    all: bool
    left: Query
    right: Query
    at: int


@dataclass(frozen=True, slots=True)
class CommonTable:
    """A common table expression (CTE) in a WITH clause."""

    name: str
    columns: tuple[str, ...]
    statement: Query | Insert | Update | Delete
    materialized: bool | None
    at: int


@dataclass(frozen=True, slots=True)
class Locking:
    """A row-locking clause such as FOR UPDATE."""

    strength: str  # update, no key update, share, key share
    tables: tuple[str, ...]
    wait: str  # "", nowait, skip locked


@dataclass(frozen=True, slots=True)
class Query:
    body: Select | Values | Combined
    at: int
    common: tuple[CommonTable, ...] = ()
    recursive: bool = False
    order: tuple[SortKey, ...] = ()
    limit: Expression | None = None
    offset: Expression | None = None
    with_ties: bool = False
    locking: tuple[Locking, ...] = ()


# --- changes of rows ------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Assignment:
    """An item of UPDATE's SET clause: `a = x`, or `(a, b) = …` with a row constructor or a single-row subquery."""

    columns: tuple[str, ...]
    value: Expression
    at: int
    field: str = ""  # of its column: `a.b = x`


@dataclass(frozen=True, slots=True)
class Conflict:
    """The ON CONFLICT clause of an INSERT."""

    columns: tuple[Expression, ...]
    where: Expression | None
    constraint: str
    assignments: tuple[Assignment, ...] | None  # None: DO NOTHING
    update_where: Expression | None
    at: int
    columns_at: int = 0


@dataclass(frozen=True, slots=True)
class Insert:
    table: tuple[str, ...]
    alias: str
    columns: tuple[str, ...]
    source: Query | None  # None: DEFAULT VALUES
    overriding: str  # "", system, user
    conflict: Conflict | None
    returning: tuple[Target, ...]
    at: int
    common: tuple[CommonTable, ...] = ()
    recursive: bool = False
    places: tuple[int, ...] = ()  # of the columns


@dataclass(frozen=True, slots=True)
class Update:
    table: tuple[str, ...]
    alias: str
    assignments: tuple[Assignment, ...]
    sources: tuple[Source, ...]
    where: Expression | None
    returning: tuple[Target, ...]
    at: int
    common: tuple[CommonTable, ...] = ()
    recursive: bool = False
    cursor: str = ""  # WHERE CURRENT OF it


@dataclass(frozen=True, slots=True)
class Delete:
    table: tuple[str, ...]
    alias: str
    sources: tuple[Source, ...]
    where: Expression | None
    returning: tuple[Target, ...]
    at: int
    common: tuple[CommonTable, ...] = ()
    recursive: bool = False
    cursor: str = ""  # WHERE CURRENT OF it
