"""Binds the variables of procedural code as parameters of a statement."""

from __future__ import annotations

from collections.abc import Iterator

from query.bind import records
from query.bind.context import STORED_CLAUSES
from query.bind.scope import Relation, Scope, VisibleColumn
from query.bound.bound import Bound, Constant, Input, RowOf
from query.errors import SqlError
from query.parse import tree
from query.routines.host import Datum, Variables
from query.types import RECORD, UNKNOWN, Value
from query.values.record_form import unpack

Name = tuple[str, ...]


def fields_of(datum: Datum) -> tuple[tuple[str, Datum], ...] | None:
    """Return the fields of a row; None for NULL and for any other type."""
    if datum.fields is not None or datum.type != RECORD or datum.value is None:
        return datum.fields
    fields, values = unpack(datum.value)
    return tuple((name, Datum(type_, value)) for (name, type_), value in zip(fields, values, strict=True))


def flatten(datum: Datum | None, values: list[Value]) -> object:
    """Append a variable's parameter values, and return all that a plan assumes about the variable."""
    if datum is None:
        return None
    if datum.type == UNKNOWN:
        return UNKNOWN, datum.value
    if (fields := fields_of(datum)) is not None:
        return [(name, flatten(field, values)) for name, field in fields]
    values.append(datum.value)
    return datum.type, datum.typmod, datum.collation


class VariableBinder:
    """Turns references to a function's variables, in one SQL statement of its body, into statement parameters.

    It records each lookup, so that a cached plan can be checked against the variables of a later call.
    """

    def __init__(self, variables: Variables) -> None:
        self._variables = variables
        self._on_conflict: str = getattr(variables, "on_conflict", "error")
        self._bound: dict[Name, Bound | None] = {}
        self.assumed: list[tuple[Name, object]] = []
        """Each name that was looked up, with the result of `flatten`, in the order of the parameters."""
        self.types: list[int] = []
        self.values: list[Value] = []
        self.used: dict[int, tuple[Name, Datum]] = {}
        """The references that mean a variable, by position."""

    def parameter(self, found: tree.Parameter) -> Bound:
        """Bind `$1`."""
        value = self._find((f"${found.number}",))
        if value is None:
            raise SqlError("42P02", f"there is no parameter ${found.number}", position=found.at + 1)
        return self._use((f"${found.number}",), found.at, value)

    def name(self, found: tree.Name, scope: Scope, *, is_expanded: bool = False) -> Bound | None:
        """Bind a name if it means a variable; raise 42702 if it may mean a column as well.

        Args:
            is_expanded: `variable.*` stands for a list of fields, which even a NULL row has, and not for one value.
        """
        if scope.clause.name in STORED_CLAUSES:
            return None
        is_column = _is_column(found, scope)
        if is_column and self._on_conflict == "use_column":
            return None
        has_star = found.parts[-1] == "*"
        value = self._find(found.parts) if is_expanded or not has_star else None
        if value is None and has_star:
            value = self._find(found.parts[:-1])
        if value is None:
            return None
        if is_column and self._on_conflict != "use_variable":
            detail = "It could refer to either a PL/pgSQL variable or a table column."
            what = f'column reference "{".".join(found.parts)}" is ambiguous'
            raise SqlError("42702", what, detail=detail, position=found.at + 1)
        return self._use(found.parts, found.at, value)

    def relation(self, found: tree.Name, scope: Scope) -> Relation | None:
        """Return the fields of `variable.*` as the columns of a relation."""
        row = self.name(found, scope, is_expanded=True)
        if not isinstance(row, RowOf):
            return None
        pairs = zip(row.items, records.outputs_of(records.fields_of(row)), strict=True)
        return Relation("", "", tuple(VisibleColumn(output.name, item, output) for item, output in pairs))

    def meant_by(self, found: tree.Name | tree.Parameter) -> Datum | None:
        """Return the variable that a bound reference means, or None if it means a column."""
        name, datum = self.used.get(found.at, ((), None))
        return datum if isinstance(found, tree.Parameter) or name == found.parts else None

    def _use(self, name: Name, at: int, value: Bound) -> Bound:
        if (datum := self._variables.find(name)) is not None:
            self.used[at] = name, datum
        return value

    def _find(self, name: Name) -> Bound | None:
        if name not in self._bound:
            datum = self._variables.find(name)
            self.assumed.append((name, flatten(datum, self.values)))
            self._bound[name] = None if datum is None else self._inputs(datum)
        return self._bound[name]

    def _inputs(self, datum: Datum) -> Bound:
        if datum.type == UNKNOWN:
            return Constant(UNKNOWN, datum.value)
        if (fields := fields_of(datum)) is not None:
            items, names = tuple(self._inputs(field) for _, field in fields), tuple(name for name, _ in fields)
            return RowOf(RECORD, items, names, collations=tuple(field.collation for _, field in fields))
        self.types.append(datum.type)
        return Input(datum.type, len(self.types), datum.typmod)


def _is_column(found: tree.Name, scope: Scope) -> bool:
    *qualifiers, name = found.parts
    if not qualifiers:
        return any(column.name == name for level in _levels(scope) for column in level.namespace.columns) or any(
            relation.name == name for level in _levels(scope) for relation in level.namespace.relations
        )
    relations = (each for level in _levels(scope) for each in level.namespace.relations if each.name == qualifiers[-1])
    relation = next(relations, None)
    return relation is not None and (name == "*" or any(column.name == name for column in relation.columns))


def _levels(scope: Scope | None) -> Iterator[Scope]:
    while scope is not None:
        yield scope
        scope = scope.outer
