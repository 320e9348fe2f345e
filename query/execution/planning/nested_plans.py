"""Plan and cache the SQL statements and assignment casts inside user-defined functions, triggers and DO blocks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from mesh.dataclass import dataclass
from query.bind.char_padding import with_blanks
from query.bind.coercions import Coercions
from query.bind.variables import Name, VariableBinder, flatten
from query.bound.bound import Bound, BoundQuery, BoundSelect, Input, Output, Reread
from query.catalog.catalog import Catalog
from query.emit.queries import EmittedQuery, Emitter, write_query
from query.errors import unsupported
from query.execution.planning.plans import PLAN_TEXT_MAX, Plan, PlanEnvironment, make_plan
from query.parse import tree
from query.parse.definition_tree import CreateTableAs
from query.parse.rewriting import rewritten
from query.parse.statement import Statement, parse, parse_expression
from query.resolution.casts import Context as Occasion
from query.resolution.types import format_type
from query.routines.host import Datum, Variables
from query.types import RECORD, Value
from query.values.codecs import codec_of

TEXTS_MAX = 200
VARIANTS_MAX = 16
"""Plans of one text, for different variable types: one trigger function may serve many tables."""


@dataclass(frozen=True, slots=True)
class _Cached:
    plan: Plan
    place: PlanEnvironment
    assumed: Sequence[tuple[Name, object]]
    on_conflict: str


class NoVariables:
    def find(self, parts: tuple[str, ...]) -> Datum | None:
        return None


class NestedPlans:
    """One session's cache of plans for procedural code. It is cleared when the catalog changes."""

    def __init__(self) -> None:
        self._catalog: Catalog | None = None
        self._plans: dict[str, list[_Cached]] = {}
        self._casts: dict[tuple[int, int, int, int], EmittedQuery] = {}

    def cached(
        self, text: str, variables: Variables, catalog: Catalog, place: PlanEnvironment
    ) -> tuple[Plan, list[Value]] | None:
        """Return a cached plan that fits the PL/pgSQL variables' current types, and their values; or None."""
        if catalog is not self._catalog:
            self._catalog, self._plans = catalog, {}
        on_conflict = getattr(variables, "on_conflict", "")
        for known in self._plans.get(text, ()):
            values: list[Value] = []
            if (
                (known.place is place or known.place == place)
                and known.on_conflict == on_conflict
                and all(flatten(variables.find(name), values) == assumed for name, assumed in known.assumed)
            ):
                return known.plan, values
        return None

    def plan(
        self, text: str, variables: Variables, catalog: Catalog, place: PlanEnvironment
    ) -> tuple[Plan, list[Value]]:
        """Plan and cache a statement of a function or DO block. Return the plan and the values of its variables."""
        statement, binder = parse(text), VariableBinder(variables)
        if isinstance(statement, CreateTableAs):
            return Plan(_with_constants(statement, binder, catalog, place)), []
        plan = make_plan(statement, (), catalog, place, variables=binder)
        if len(text) <= PLAN_TEXT_MAX:
            known = _Cached(plan, place, binder.assumed, getattr(variables, "on_conflict", ""))
            self._plans[text] = [known, *self._plans.pop(text, ())][:VARIANTS_MAX]
            if len(self._plans) > TEXTS_MAX:
                del self._plans[next(iter(self._plans))]
        return plan, binder.values

    def cast(self, datum: Datum, type_: int, typmod: int, catalog: Catalog, place: PlanEnvironment) -> EmittedQuery:
        """Return a query that casts its one parameter to the given type, by the rules of a PL/pgSQL assignment."""
        key = datum.type, datum.typmod, type_, typmod
        if key not in self._casts:
            casts = Coercions(place.context(catalog))
            given: Bound = Input(datum.type, 1, datum.typmod)
            given = with_blanks(given) if datum.type == type_ else given
            value = casts.cast(given, type_, Occasion.ASSIGNMENT, typmod=typmod)
            value = value or casts.cast(Reread(type_, given), type_, Occasion.ASSIGNMENT, typmod=typmod)
            assert value is not None, "a type can be cast to itself"
            if len(self._casts) >= TEXTS_MAX:
                self._casts.clear()
            query = BoundQuery(BoundSelect((value,), None), (Output("value", type_, typmod),))
            self._casts[key] = write_query(Emitter(catalog), query)
        return self._casts[key]


def _with_constants(
    statement: CreateTableAs, binder: VariableBinder, catalog: Catalog, place: PlanEnvironment
) -> Statement:
    """Put the values of variables into the query of CREATE TABLE AS, which takes no parameters."""
    make_plan(statement.query, (), catalog, place, variables=binder)

    def constant(node: Any) -> Any:
        if isinstance(node, tree.Target) and not node.name and isinstance(node.expression, tree.Name):
            value = constant(node.expression)
            return node if value is node.expression else replace(node, expression=value, name=node.expression.parts[-1])
        if not isinstance(node, tree.Name | tree.Parameter) or node.at not in binder.used:
            return node
        _, datum = binder.used[node.at]
        if datum.type == RECORD or (isinstance(node, tree.Name) and node.parts[-1] == "*"):
            raise unsupported("a record variable in CREATE TABLE AS")
        literal = "NULL"
        if datum.value is not None:
            text = codec_of(datum.type).write_text(datum.value, datum.typmod, place.settings)
            literal = "'" + text.replace("'", "''") + "'"
        return parse_expression(f"{literal}::{format_type(datum.type, datum.typmod)}")

    return replace(statement, query=rewritten(statement.query, constant))
