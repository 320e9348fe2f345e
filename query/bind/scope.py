"""Name scopes for binding: the FROM items, outer queries and CTEs visible at a point in a statement.

Source: PostgreSQL 15, `parse_relation.c`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable
from dataclasses import field, replace

from mesh.dataclass import dataclass
from query.bind.set_returning import SetReturningCalls
from query.bound.bound import Bound, ColumnOf, Output
from query.errors import SqlError, unsupported
from query.parse import tree

OF_VERSIONS = ("xmin", "xmax", "cmin", "cmax")
"""Columns that each of PostgreSQL's tables has."""


@dataclass(frozen=True, slots=True)
class VisibleColumn:
    """A column that is in scope, with the expression that its name resolves to."""

    name: str
    value: Bound
    output: Output


@dataclass(frozen=True, slots=True)
class Relation:
    """A FROM item with its columns, under its name or alias."""

    name: str  # "": none, such as a join
    schema: str  # of a table without an alias
    columns: tuple[VisibleColumn, ...]
    hidden: tuple[VisibleColumn, ...] = ()
    """System columns, which `*` does not mean."""
    is_scalar: bool = False
    """Whether it is a single function with a scalar result: its name then means that value, not a record."""


@dataclass(frozen=True, slots=True)
class Namespace:
    """The relations and columns that a FROM clause, or part of one, brings into scope.

    Args:
        relations: The relations whose names can qualify a column.
        columns: The columns that `*` expands to, in order. Unqualified column names are looked up here.
    """

    relations: tuple[Relation, ...] = ()
    columns: tuple[VisibleColumn, ...] = ()

    def around(self, other: Namespace) -> Namespace:
        """Both of them for a lateral relation within; an alias may still hide names that come twice."""
        return Namespace(self.relations + other.relations, self.columns + other.columns)

    def with_nulls(self) -> Namespace:
        """The same behind an outer join, where there may be no row: each column can be NULL."""
        known: dict[int, VisibleColumn] = {}

        def column(visible: VisibleColumn) -> VisibleColumn:
            if id(visible) not in known:
                value, output = visible.value, visible.output
                value = replace(value, not_null=False) if isinstance(value, ColumnOf) else value
                known[id(visible)] = VisibleColumn(visible.name, value, replace(output, not_null=False))
            return known[id(visible)]

        relations = (replace(each, columns=tuple(map(column, each.columns))) for each in self.relations)
        return Namespace(tuple(relations), tuple(map(column, self.columns)))

    def beside(self, other: Namespace) -> Namespace:
        """Both of them."""
        names = {relation.name for relation in self.relations if relation.name}
        for relation in other.relations:
            if relation.name in names:
                raise SqlError("42712", f'table name "{relation.name}" specified more than once')
        return Namespace(self.relations + other.relations, self.columns + other.columns)


@dataclass(frozen=True, slots=True)
class VisibleCte:
    """A CTE that is in scope."""

    number: int
    outputs: tuple[Output, ...]


@dataclasses.dataclass(slots=True)
class Clause:
    """The clause being bound: whether it allows aggregates and window functions, and whether it contains any."""

    name: str  # as errors have it: WHERE, GROUP BY …
    aggregates: bool = False  # whether they may stand here
    windows: bool = False
    has_aggregates: bool = False
    has_windows: bool = False


@dataclasses.dataclass(slots=True)
class Scope:
    """The names visible in one query, linked to the scope of the enclosing query.

    Args:
        namespace: The query's own relations that have been bound so far.
        outer: The scope of the enclosing query.
        common: The CTEs, by name.
        lateral: Whether this is the scope of a LATERAL item, which may reference earlier FROM items.
    """

    namespace: Namespace = field(default_factory=Namespace)
    outer: Scope | None = None
    common: dict[str, VisibleCte] = field(default_factory=dict)
    clause: Clause = field(default_factory=lambda: Clause("SELECT"))
    lateral: bool = False
    was_used: bool = False  # from a query within
    windows: dict[str, tree.Window] = field(default_factory=dict)
    rows: SetReturningCalls | None = None
    """Functions of SELECT's list that give rows, as they are found; None: none can stand here."""
    queries: dict[object, Bound] | None = None
    """Expressions with a query, by their shapes; None: it does not matter here which of them are equal."""
    ambiguous: str | None = None
    """A name that two of its relations have, which is wrong only for who uses it."""

    def column(self, name: str, at: int) -> VisibleColumn | None:
        """A column by its own name alone; None: there is none of it."""
        found = [column for column in self.namespace.columns if column.name == name]
        if not found:
            hidden = (column for relation in self.namespace.relations for column in relation.hidden)
            found = [column for column in hidden if column.name == name]
        if len(found) > 1:
            raise SqlError("42702", f'column reference "{name}" is ambiguous', position=at + 1)
        if found:
            return found[0]
        inner = self.outer.column(name, at) if self.outer is not None else None
        if inner is not None and self.outer is not None:
            self.outer.was_used = True
        return inner

    def column_of(self, relation: str, name: str, at: int, schema: str = "") -> VisibleColumn | None:
        """A column by its relation's name and its own.

        Raises:
            SqlError: 42703, the relation has none of this name; 42702, it has several.
        """
        known = self.relation(relation, schema, at)
        if known is None:
            return None
        found = [column for column in known.columns if column.name == name]
        found = found or [column for column in known.hidden if column.name == name]
        if len(found) == 1:
            return found[0]
        if found:
            raise SqlError("42702", f'column reference "{name}" is ambiguous', position=at + 1)
        if name in OF_VERSIONS:
            raise unsupported(f'the system column "{name}"', position=at + 1)
        raise SqlError("42703", f"column {relation}.{name} does not exist", position=at + 1)

    def relation(self, name: str, schema: str = "", at: int = -1) -> Relation | None:
        """The relation of this name, here or in a query around this one."""
        for known in self.namespace.relations:
            if known.name == name and (not schema or known.schema == schema):
                if name == self.ambiguous and not schema:
                    raise SqlError("42P09", f'table reference "{name}" is ambiguous', position=at + 1)
                return known
        if self.outer is None:
            return None
        found = self.outer.relation(name, schema, at)
        if found is not None:
            self.outer.was_used = True
        return found

    def with_name(self, name: str) -> VisibleCte | None:
        """The query of WITH that has this name here."""
        if name in self.common:
            return self.common[name]
        return self.outer.with_name(name) if self.outer is not None else None


def renamed(columns: Iterable[VisibleColumn], names: tuple[str, ...], relation: str) -> tuple[VisibleColumn, ...]:
    """The columns under the names of an alias: `t AS x(a, b)`; those without one keep theirs."""
    known = tuple(columns)
    if len(names) > len(known):
        what = f'table "{relation}" has {len(known)} columns available but {len(names)} columns specified'
        raise SqlError("42P10", what)
    new = (VisibleColumn(name, column.value, column.output) for name, column in zip(names, known, strict=False))
    return (*new, *known[len(names) :])
