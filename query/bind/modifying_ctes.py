"""Bind data-modifying CTEs as steps that run before the main statement, which reads their RETURNING rows.

The read-only CTEs of the same WITH clause also become steps, so each runs once however many statements read it.

Source: PostgreSQL 15, section 7.8.4, "Data-Modifying Statements in WITH"; `parse_cte.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.bind.changes import ChangeBinder
from query.bind.context import Context
from query.bind.queries import renamed
from query.bind.scope import Scope, VisibleCte
from query.bound.bound import (
    BoundCommon,
    BoundQuery,
    CommonScan,
    Constant,
    FunctionScan,
)
from query.bound.bound_changes import BoundStep
from query.bound.bound_parts import all_of
from query.errors import SqlError
from query.parse import tree
from query.types import INT8


class StatementBinder(ChangeBinder):
    """Binds any query or DML statement, including data-modifying CTEs. Use one instance per statement."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.steps: list[BoundStep] = []
        """What is to be done before the statement itself, in this order."""

    def _common(self, query: tree.Query, scope: Scope) -> tuple[BoundCommon, ...]:
        if all(isinstance(each.statement, tree.Query) for each in query.common):
            return super()._common(query, scope)
        if scope.outer is not None or self.steps:
            at = next(each.at for each in query.common if not isinstance(each.statement, tree.Query))
            what = "WITH clause containing a data-modifying statement must be at the top level"
            raise SqlError("0A000", what, position=at + 1)
        self.context.has_steps = True
        kept: list[BoundCommon] = []
        for each in query.common:
            if isinstance(each.statement, tree.Query):
                (found,) = super()._common(replace(query, common=(each,)), scope)
                known = scope.common[each.name]
                asked = all_of(CommonScan(self.context.new_source(), found.number), known.outputs)
                self.steps.append(BoundStep(found.number, replace(asked, common=(*kept, found))))
            else:
                if each.name in scope.common:
                    what = f'WITH query name "{each.name}" specified more than once'
                    raise SqlError("42712", what, position=each.at + 1)
                change = self.change(each.statement, scope.common)
                outputs = renamed(change.outputs, each.columns, each.name, each.at)
                known = VisibleCte(self.context.new_source(), outputs)
                self.steps.append(BoundStep(known.number, replace(change, common=(*kept, *change.common))))
            number = self.context.new_source()
            scope.common[each.name] = VisibleCte(number, known.outputs)
            if known.outputs:
                kept.append(BoundCommon(number, self._rows_of(known), materialized=True))
        return tuple(kept)

    def _rows_of(self, step: VisibleCte) -> BoundQuery:
        """What a step has returned."""
        number = (Constant(INT8, step.number),)
        defined = tuple((f"c{place}", output.type, output.typmod) for place, output in enumerate(step.outputs, 1))
        scan = FunctionScan(self.context.new_source(), "rows_of_step", number, len(defined), defined=defined)
        return all_of(scan, step.outputs)
