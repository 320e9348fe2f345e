"""Bind SELECT, VALUES, set operations and WITH. Clauses are bound in the same order as in PostgreSQL.

Source: PostgreSQL 15, chapter 7; `analyze.c`, `parse_clause.c`, `parse_cte.c`, `parse_agg.c`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from query.bind.calls import nulls_first
from query.bind.char_padding import PADDED, with_blanks
from query.bind.coercions import common_typmod, located
from query.bind.collations import collation_of, common_collation
from query.bind.expanded_values import expanded_values
from query.bind.folding import refuse_failing
from query.bind.grouping import Grouping
from query.bind.locking import with_locks
from query.bind.name_hints import missing_relation
from query.bind.records import fields_of, outputs_of
from query.bind.recursion import explained, in_order, no_aggregates, speaks_of
from query.bind.result_names import name_of
from query.bind.scope import Clause, Scope, VisibleColumn, VisibleCte
from query.bind.set_returning import SetReturningCalls
from query.bind.sources import Sources
from query.bound.bound import (
    Aggregated,
    Bound,
    BoundCommon,
    BoundQuery,
    BoundSelect,
    BoundSet,
    BoundValues,
    ColumnOf,
    Constant,
    Derived,
    Logic,
    Output,
    Sorting,
)
from query.bound.bound_parts import common_uses, within
from query.context import interrupts
from query.errors import SqlError, unsupported
from query.parse import tree
from query.resolution.casts import Context as Occasion
from query.resolution.types import format_type
from query.types import BOOL, INT8, UNKNOWN

NAMELESS = "?column?"


class Binder(Sources, Grouping):
    """Resolves the names and types in a query. Use one instance per statement."""

    resolves_unknown = True
    """Whether results of the next query whose type nothing tells are texts; INSERT and UNION may know better."""

    def query(self, query: tree.Query, scope: Scope | None) -> BoundQuery:
        interrupts.check()
        resolves, self.resolves_unknown = self.resolves_unknown, True  # whatever it is, queries within do it
        inner = Scope(outer=scope)
        common = self._common(query, inner) if query.common else ()
        match query.body:
            case tree.Select():
                found = self._select(query.body, query, inner, resolves=resolves)
            case tree.Values():
                found = self._ordered_outputs(self._values(query.body, inner), query)
            case tree.Combined():
                if query.locking:
                    word = f"FOR {query.locking[0].strength.upper()}"
                    raise SqlError("0A000", f"{word} is not allowed with UNION/INTERSECT/EXCEPT")
                found = self._ordered_outputs(self._combined(query.body, inner), query)
        limit = self._count(query.limit, inner, "LIMIT")
        offset = self._count(query.offset, inner, "OFFSET")
        if query.with_ties:
            _check_ties(query)
        whole = replace(found, common=common, limit=limit, offset=offset, with_ties=query.with_ties)
        if scope is None and self.context.has_failing:
            self._note_failure(whole)
        return whole

    def _note_failure(self, query: BoundQuery) -> None:
        try:
            refuse_failing(query)
        except SqlError as error:
            if not self.context.may_fail:
                raise
            self.context.failure = error

    def columns_of(self, query: BoundQuery) -> tuple[int, tuple[Bound, ...]]:
        source = self.context.new_source()
        columns = enumerate(query.outputs, 1)
        return source, tuple(ColumnOf(output.type, source, place, output.typmod) for place, output in columns)

    def _count(self, written: tree.Expression | None, scope: Scope, clause: str) -> Bound | None:
        """LIMIT and OFFSET: the same for all rows."""
        if written is None:
            return None
        inner = Scope(outer=scope.outer, common=scope.common, clause=Clause(clause))
        value = self.bind(written, inner)
        if isinstance(value, Constant) and value.value is None:
            return None
        found = self.cast(value, INT8, Occasion.ASSIGNMENT)
        if found is None:
            what = f"argument of {clause} must be type bigint, not type {format_type(value.type)}"
            raise SqlError("42804", what)
        return found

    # --- WITH -------------------------------------------------------------------------------------------------

    def _common(self, query: tree.Query, scope: Scope) -> tuple[BoundCommon, ...]:
        found = []
        for each in in_order(query.common) if query.recursive else query.common:
            if each.name in scope.common:
                raise SqlError("42712", f'WITH query name "{each.name}" specified more than once', position=each.at + 1)
            if not isinstance(each.statement, tree.Query):  # `query.bind.modifying_ctes` has all that can stand here
                raise unsupported("a data-modifying statement in this WITH clause", position=each.at + 1)
            number = self.context.new_source()
            bound = self._recursive(each, each.statement, number, scope) if query.recursive else None
            with explained(query.common):
                inner = bound or BoundCommon(number, self.query(each.statement, scope), materialized=each.materialized)
            outputs = renamed(inner.query.outputs, each.columns, each.name, each.at)
            scope.common[each.name] = VisibleCte(number, outputs)
            found.append(inner)
        return tuple(found)

    def _recursive(self, each: tree.CommonTable, query: tree.Query, number: int, scope: Scope) -> BoundCommon | None:
        """A query that speaks of itself: what comes first tells the columns. None: it does not."""
        if not isinstance(query.body, tree.Combined) or query.body.operator != "union":
            return None
        scope = Scope(outer=scope)
        common = self._common(query, scope)
        first = self.query(query.body.left, scope)
        outputs = renamed(first.outputs, each.columns, each.name, each.at)
        known = tuple(replace(output, type=self.known(Constant(output.type, None)).type) for output in outputs)
        inner = Scope(outer=scope)
        inner.common[each.name] = VisibleCte(number, known)
        second = self.query(query.body.right, inner)
        if isinstance(second.body, BoundSelect) and second.body.is_grouped and speaks_of(each.name, query.body.right):
            raise no_aggregates(query.body.right)
        is_distinct = isinstance(second.body, BoundSelect) and second.body.distinct
        if is_distinct and query.body.all and speaks_of(each.name, query.body.right):  # SQLite recurses row by row
            raise unsupported("DISTINCT in the recursive term of UNION ALL", position=each.at + 1)
        body = self._set(BoundSet("union", query.body.all, first, second), query.body.at)
        for place, (before, behind) in enumerate(zip(first.outputs, body.outputs, strict=True), 1):
            if before.type not in (behind.type, UNKNOWN):
                types = f"{format_type(before.type)} in non-recursive term but type {format_type(behind.type)} overall"
                what = f'recursive query "{each.name}" column {place} has type {types}'
                raise SqlError("42804", what, hint="Cast the output of the non-recursive term to the correct type.")
            if before.type in PADDED and common_uses(second)[number]:
                if before.typmod != behind.typmod:
                    raise unsupported(
                        "a recursive query that changes the length of a char(n) column", position=each.at + 1
                    )
                if behind.typmod < 0 and not query.body.all:
                    raise unsupported("a recursive UNION on a bpchar column without a length", position=each.at + 1)
        if query.order or query.limit or query.offset:
            raise SqlError("0A000", "ORDER BY in a recursive query is not implemented", position=each.at + 1)
        return BoundCommon(number, replace(body, common=common), recursive=True, materialized=each.materialized)

    # --- VALUES and set operations ----------------------------------------------------------------------------

    def _values(self, written: tree.Values, scope: Scope) -> BoundQuery:
        scope.clause = Clause("VALUES")
        expanded = expanded_values(written, self.bind_for_fields, scope).rows
        rows = [[self.bind(item, scope) for item in row] for row in expanded]
        if len({len(row) for row in rows}) > 1:
            raise SqlError("42601", "VALUES lists must all be the same length", position=written.at + 1)
        columns, outputs = [], []
        for place, column in enumerate(zip(*rows, strict=True), 1):
            type_, values = self.alike(column, "VALUES", written.at)
            columns.append(values)
            collations = (collation_of(row[place - 1], type_, self.context) for row in expanded)
            collation = common_collation(type_, collations) if self.context.has_collations else ""
            outputs.append(Output(f"column{place}", type_, common_typmod(values), collation=collation))
        return BoundQuery(BoundValues(tuple(zip(*columns, strict=True))), tuple(outputs))

    def _combined(self, written: tree.Combined, scope: Scope) -> BoundQuery:
        self.resolves_unknown = False
        left = self.query(written.left, scope)
        self.resolves_unknown = False
        right = self.query(written.right, scope)
        return self._set(BoundSet(written.operator, written.all, left, right), written.at)

    def _set(self, body: BoundSet, at: int) -> BoundQuery:
        """Both sides with the same types."""
        left, right, word = body.left, body.right, body.operator.upper()
        if len(left.outputs) != len(right.outputs):
            raise SqlError("42601", f"each {word} query must have the same number of columns", position=at + 1)
        types = []
        for one, other in zip(left.outputs, right.outputs, strict=True):
            with located(at):
                types.append(self.alike([Constant(one.type, None), Constant(other.type, None)], word, at)[0])
        outputs = tuple(
            Output(
                one.name,
                type_,
                one.typmod if one.typmod == other.typmod and one.type == other.type else -1,
                collation=common_collation(type_, (one.collation, other.collation)),
            )
            for one, other, type_ in zip(left.outputs, right.outputs, types, strict=True)
        )
        left, right = self.as_types(left, outputs), self.as_types(right, outputs)
        return BoundQuery(replace(body, left=left, right=right), outputs)

    def as_types(self, query: BoundQuery, wanted: Sequence[Output]) -> BoundQuery:
        """The same query, whose columns have the types of these; a char has their length, too."""
        outputs = tuple(
            replace(own, type=to.type, typmod=to.typmod if to.type in PADDED else own.typmod)
            for own, to in zip(query.outputs, wanted, strict=True)
        )
        if outputs == query.outputs:
            return query

        def fitted(row: Sequence[Bound]) -> tuple[Bound, ...]:
            cast = ((self.wanted(item, to.type, 0), to) for item, to in zip(row, wanted, strict=True))
            return tuple(with_blanks(item) if to.typmod < 0 else item for item, to in cast)

        pads = any(new.type in PADDED and new != own for new, own in zip(outputs, query.outputs, strict=True))
        body = query.body
        match body:
            case BoundSelect() if not query.order and not body.distinct:
                return replace(query, body=replace(body, targets=fitted(body.targets)), outputs=outputs)
            case BoundValues() if not (pads and query.order):
                return replace(query, body=BoundValues(tuple(map(fitted, body.rows))), outputs=outputs)
            case BoundSet() if not (pads or query.order):
                both = replace(body, left=self.as_types(body.left, wanted), right=self.as_types(body.right, wanted))
                return replace(query, body=both, outputs=outputs)
        source, columns = self.columns_of(query)
        return BoundQuery(BoundSelect(fitted(columns), Derived(source, query)), outputs)

    def _ordered_outputs(self, found: BoundQuery, written: tree.Query) -> BoundQuery:
        """ORDER BY of what is no SELECT: by the result's columns alone."""
        order = []
        for key in written.order:
            place = self._place_of(key.expression, found.outputs)
            if place is None:
                what = "invalid UNION/INTERSECT/EXCEPT ORDER BY clause"
                detail = "Only result column names can be used, not expressions or functions."
                raise SqlError("0A000", what, detail=detail)
            output = found.outputs[place - 1]
            column = ColumnOf(output.type, 0, place, output.typmod)
            order.append(Sorting(column, key.descending, nulls_first(key), place))
        return replace(found, order=tuple(order))

    def _place_of(self, written: tree.Expression, outputs: Sequence[Output]) -> int | None:
        """Which of the result's columns a name or a number in ORDER BY or GROUP BY means; None: none."""
        if isinstance(written, tree.Literal) and written.kind == "integer":
            place = int(written.text)
            if not 0 < place <= len(outputs):
                raise SqlError("42P10", f"ORDER BY position {place} is not in select list", position=written.at + 1)
            return place
        if isinstance(written, tree.Name) and len(written.parts) == 1:
            found = [place for place, output in enumerate(outputs, 1) if output.name == written.parts[0]]
            return found[0] if found else None
        return None

    # --- SELECT -----------------------------------------------------------------------------------------------

    def _select(self, written: tree.Select, query: tree.Query, scope: Scope, *, resolves: bool) -> BoundQuery:
        if written.into:
            raise SqlError("42601", "SELECT ... INTO is not allowed here")
        scope.clause = Clause("FROM")
        source = self.sources(written.sources, scope)
        self.name_windows(written.windows, scope)
        where = wrong = None
        if written.where is not None:
            scope.clause = Clause("WHERE")
            try:
                where = self.truth(self.bind(written.where, scope), "WHERE", query.at)
            except SqlError as error:  # PostgreSQL tells first what is wrong with the list
                wrong = error
        scope.clause = clause = Clause("SELECT", aggregates=True, windows=True)
        scope.queries = {} if written.group_by or written.distinct is not None else None
        scope.rows = rows = SetReturningCalls(self.context.new_source())
        targets, outputs = self._targets(written.targets, scope, resolves=resolves or written.distinct is not None)
        if wrong is not None:
            raise wrong
        rows.list_is_bound = True
        order = self._order(query.order, written, targets, outputs, scope)
        group, groups = self.group(written, targets, outputs, scope)
        scope.clause = clause
        distinct_on = self._distinct_on(written, targets, outputs, order, scope)
        scope.rows = None
        source, listed = rows.beside(source, group)
        having = None
        if written.having is not None:
            scope.clause = of_groups = Clause("HAVING", aggregates=True)
            having = self.truth(self.bind(written.having, scope), "HAVING", query.at)
            reads_rows = written.group_by or written.distinct or clause.has_aggregates or of_groups.has_aggregates
            if where is not None and not reads_rows and not within((*targets, *order, having), Aggregated):
                where = Logic("and", (where, Constant(BOOL, 0)))  # one group whatever the rows are, so none can fail
        is_grouped = bool(group) or groups is not None or clause.has_aggregates or having is not None
        if is_grouped:
            keys = [key.expression for key in order]
            self.check_grouped([*targets, *keys, *([having] if having else [])], group, scope, written)
        body = BoundSelect(
            tuple(targets), source, where, tuple(group), groups, is_grouped, having,
            written.distinct == (), distinct_on, listed,
        )  # fmt: skip
        found = BoundQuery(body, tuple(outputs), order=tuple(order))
        return with_locks(found, query.locking, scope.namespace.relations, self.context) if query.locking else found

    def _targets(
        self, written: Sequence[tree.Target], scope: Scope, *, resolves: bool = True
    ) -> tuple[list[Bound], list[Output]]:
        targets: list[Bound] = []
        outputs: list[Output] = []
        for each in written:
            if isinstance(each.expression, tree.Name) and each.expression.parts[-1] == "*":
                for column in self._all_columns(each.expression, scope):
                    targets.append(column.value)
                    outputs.append(replace(column.output, name=column.name))
                continue
            if isinstance(each.expression, tree.Field) and each.expression.name == "*":
                row = self.expanded(each.expression, scope)
                targets += row.items
                outputs += outputs_of(fields_of(row))
                continue
            value = self.bind(each.expression, scope)
            if resolves:
                value = self.known(value)
            targets.append(value)
            outputs.append(self._output(each, value, scope))
        self.context.has_collations |= any(each.collation for each in outputs)
        return targets, outputs

    def _all_columns(self, name: tree.Name, scope: Scope) -> Sequence[VisibleColumn]:
        *qualifiers, _ = name.parts
        if not qualifiers:
            if not scope.namespace.relations:
                raise SqlError("42601", "SELECT * with no tables specified is not valid", position=name.at + 1)
            return scope.namespace.columns
        relation = self.context.variables and self.context.variables.relation(name, scope)
        relation = relation or scope.relation(qualifiers[-1], "".join(qualifiers[-2:-1]))
        if relation is None:
            raise missing_relation(qualifiers[-1], name.at, scope, self.context)
        return relation.columns

    def _output(self, written: tree.Target, value: Bound, scope: Scope) -> Output:
        name = written.name or name_of(written.expression) or NAMELESS
        if isinstance(written.expression, tree.Name) and isinstance(value, ColumnOf):
            *qualifiers, last = written.expression.parts
            found = scope.column_of(qualifiers[-1], last, 0) if qualifiers else scope.column(last, 0)
            if found is not None:
                return replace(found.output, name=name)
        collation = collation_of(written.expression, value.type, self.context)
        return Output(name, value.type, value.typmod, fields=fields_of(value), collation=collation)

    def _order(
        self,
        keys: Sequence[tree.SortKey],
        written: tree.Select,
        targets: list[Bound],
        outputs: list[Output],
        scope: Scope,
    ) -> list[Sorting]:
        """ORDER BY: a result's name or number, or an expression of the relations' columns."""
        found = []
        for key in keys:
            place = self._place_of(key.expression, outputs)
            if place is not None:
                expression = targets[place - 1]
                name = outputs[place - 1].name
                same = [target for target, output in zip(targets, outputs, strict=True) if output.name == name]
                if isinstance(key.expression, tree.Name) and any(target != expression for target in same):
                    raise SqlError("42702", f'ORDER BY "{name}" is ambiguous', position=key.expression.at + 1)
            else:
                expression = self.known(self.bind(key.expression, scope))
                place = targets.index(expression) + 1 if expression in targets else 0
            if not place and written.distinct == ():
                raise SqlError("42P10", "for SELECT DISTINCT, ORDER BY expressions must appear in select list")
            found.append(Sorting(expression, key.descending, nulls_first(key), place))
        return found

    def _distinct_on(
        self,
        written: tree.Select,
        targets: list[Bound],
        outputs: list[Output],
        order: list[Sorting],
        scope: Scope,
    ) -> tuple[Bound, ...]:
        if not written.distinct:
            return ()
        found = []
        for each in written.distinct:
            place = self._place_of(each, outputs)
            found.append(targets[place - 1] if place is not None else self.known(self.bind(each, scope)))
        first = [key.expression for key in order[: len(found)]]
        if any(expression not in found for expression in first):
            raise SqlError("42P10", "SELECT DISTINCT ON expressions must match initial ORDER BY expressions")
        return tuple(found)


def renamed(outputs: Sequence[Output], names: Sequence[str], relation: str, at: int) -> tuple[Output, ...]:
    """A query's columns with the names that WITH gives them."""
    if len(names) > len(outputs):
        what = f'WITH query "{relation}" has {len(outputs)} columns available but {len(names)} columns specified'
        raise SqlError("42P10", what, position=at + 1)
    new = (replace(output, name=name) for output, name in zip(outputs, names, strict=False))
    return (*new, *outputs[len(names) :])


def _check_ties(query: tree.Query) -> None:
    if not query.order:
        raise SqlError("42601", "WITH TIES cannot be specified without ORDER BY clause")
    if any(each.wait == "skip locked" for each in query.locking):
        raise SqlError("42601", "SKIP LOCKED and WITH TIES options cannot be used together")
    if isinstance(query.limit, tree.Literal) and query.limit.kind == "null":
        raise SqlError("2201W", "row count cannot be null in FETCH FIRST ... WITH TIES clause")
