"""Bind IN lists and IS NOT DISTINCT FROM.

SQLite compares the stored representations directly, so both operands are converted to the same representation.

Source: PostgreSQL 15, `transformAExprIn` and `make_distinct_op` in `parse_expr.c`.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.coercions import Coercions, located
from query.bind.row_comparisons import is_missing
from query.bind.scope import Scope
from query.bound.bound import Among, Bound, ColumnOf, Constant, Input, IsSame, Logic, RowOf
from query.bound.bound_parts import within
from query.errors import SqlError
from query.resolution.casts import find_cast, select_common_type
from query.resolution.operators import find_operator
from query.resolution.types import type_of
from query.types import DATE, INT2, INT4, INT8, TIMESTAMP, TIMESTAMPTZ

INTEGERS = (INT2, INT4, INT8)
MOMENTS = (DATE, TIMESTAMP, TIMESTAMPTZ)
"""Of two the later one holds both. Only moments have an `=` between types whose equal values are stored differently."""


class Equalities(Coercions):
    """Builds IN lists and IS NOT DISTINCT FROM tests from operands that are already bound."""

    def same(self, left: Bound, right: Bound, at: int) -> Bound:
        """IS NOT DISTINCT FROM."""
        if isinstance(left, RowOf) and isinstance(right, RowOf):
            if len(left.items) != len(right.items):
                raise SqlError("42601", "unequal number of entries in row expressions", position=at + 1)
            pairs = list(zip(left.items, right.items, strict=True))
            if left.source or right.source:  # a missing row differs from a row of NULLs
                pairs.append((is_missing(left), is_missing(right)))
            return Logic("and", tuple(self.same(one, other, at) for one, other in pairs))
        function, first, second = _equality(left.type, right.type, at)
        return IsSame(function, self.wanted(left, first, at), self.wanted(right, second, at))

    def among(self, operand: Bound, items: Sequence[Bound], scope: Scope, at: int) -> Bound:
        """IN: one list for each equality that its items call for."""
        items = self._listed(operand, items, scope, at)
        equalities = {type_: _equality(operand.type, type_, at) for type_ in dict.fromkeys(it.type for it in items)}
        lists: dict[tuple[str, int, int], list[Bound]] = {}
        for item in items:
            equality = equalities[item.type]
            lists.setdefault(equality, []).append(self.wanted(item, equality[2], at))
        if operand.type in INTEGERS and all(right in INTEGERS for *_, right in lists):  # one list does for all widths
            widest = max(operand.type, *(right for *_, right in lists), key=INTEGERS.index)
            whole = [self.wanted(self.wanted(item, equalities[item.type][2], at), widest, at) for item in items]
            lists = {_equality(operand.type, widest, at): whole}
        tests = [Among(equal, self.wanted(operand, left, at), tuple(each)) for (equal, left, _), each in lists.items()]
        return tests[0] if len(tests) == 1 else Logic("or", tuple(tests))

    def _listed(self, operand: Bound, items: Sequence[Bound], scope: Scope, at: int) -> Sequence[Bound]:
        """Several items without a column of this query get one type, with the operand; any other keeps its own."""
        if all(item.type == operand.type for item in items):
            return items
        fixed = {place: item.type for place, item in enumerate(items) if not _has_own_column(item, scope)}
        types = list(dict.fromkeys((operand.type, *fixed.values())))
        common = select_common_type(types)
        if len(fixed) < 2 or not isinstance(common, int) or type_of(common).element:
            return items
        if not all(find_cast(type_, common) for type_ in types):
            return items
        return [self.wanted(item, common, at) if place in fixed else item for place, item in enumerate(items)]


def _equality(left: int, right: int, at: int) -> tuple[str, int, int]:
    """Its function, and the types that it takes."""
    if left in MOMENTS and right in MOMENTS:
        left = right = max(left, right, key=MOMENTS.index)
    with located(at):
        operator = find_operator("=", left, right)
    assert operator.left is not None, "= stands between two"
    return operator.function, operator.left, operator.right


def _has_own_column(item: Bound, scope: Scope) -> bool:
    if isinstance(item, Constant | Input) or not (used := {column.source for column in within(item, ColumnOf)}):
        return False
    visible = (column for relation in scope.namespace.relations for column in relation.columns)
    return any(part.source in used for column in visible for part in within(column.value, ColumnOf))
