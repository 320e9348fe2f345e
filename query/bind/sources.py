"""Bind the FROM clause (tables, views, subqueries, functions and joins) and bring its names into scope.

Source: PostgreSQL 15, `parse_clause.c`, `parse_relation.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from query.bind.char_padding import width_of
from query.bind.coercions import common_typmod, located
from query.bind.function_sources import FunctionSources
from query.bind.scope import Clause, Namespace, Relation, Scope, VisibleColumn, renamed
from query.bound.bound import (
    Bound,
    BoundQuery,
    BoundSource,
    ColumnOf,
    CommonScan,
    Constant,
    Derived,
    FirstKnown,
    Joined,
    Logic,
    Output,
    SystemScan,
    TableScan,
)
from query.bound.bound_parts import rewritten
from query.bound.row_places import STAMP
from query.catalog.definitions import Index, Table, View
from query.catalog.definitions import Sequence as SequenceOf
from query.errors import SqlError
from query.parse import tree
from query.parse.statement import parse
from query.resolution.system_tables import OF_A_SEQUENCE, SEQUENCE, YIELDING_VIEWS, columns_of, system_table_named
from query.resolution.types import type_of
from query.types import INT8, OID, RECORD, TID, collation_for


class Sources(FunctionSources):
    """The layer of the binder that resolves the tables, views, subqueries and joins of a FROM clause."""

    _view_error: SqlError | None = None

    def sources(self, written: Sequence[tree.Source], scope: Scope) -> BoundSource | None:
        """All of FROM's list, each of which may speak of those before it if it is lateral."""
        found: BoundSource | None = None
        for each in written:
            source, namespace = self._source(each, scope)
            scope.namespace = scope.namespace.beside(namespace)
            found = source if found is None else Joined("inner", found, source, None)
        return found

    def _source(self, written: tree.Source, scope: Scope) -> tuple[BoundSource, Namespace]:
        match written:
            case tree.TableSource():
                return self._table(written, scope)
            case tree.QuerySource():
                return self._query_source(written, scope)
            case tree.CallSource():
                return self.function_source(written, scope)
            case tree.Join():
                return self._join(written, scope)

    # --- tables and views -------------------------------------------------------------------------------------

    def _table(self, written: tree.TableSource, scope: Scope) -> tuple[BoundSource, Namespace]:
        name, at = written.name[-1], written.at
        if len(written.name) == 1 and (common := scope.with_name(name)) is not None:
            if not common.outputs:
                raise SqlError("0A000", f'WITH query "{name}" does not have a RETURNING clause', position=at + 1)
            source = self.context.new_source()
            return CommonScan(source, common.number), self.named(source, common.outputs, written.alias, name, "", at)
        if (system := self._system_table(written)) is not None:
            return system
        with located(at):
            relation = self.context.find_relation(written.name)
        if relation is None:
            raise SqlError("42P01", f'relation "{".".join(written.name)}" does not exist', position=at + 1)
        schema = self.context.catalog.schema_of(relation).name
        if isinstance(relation, View):
            self.context.note(relation.oid, "r")
            query = self.view_query(relation)
            source = self.context.new_source()
            outputs = query.outputs[: self.context.seen.get(relation.oid)]
            return Derived(source, query), self.named(source, outputs, written.alias, name, schema, at)
        if isinstance(relation, SequenceOf):
            self.context.note(relation.oid, "r")
            source = self.context.new_source()
            namespace = self.named(source, OF_A_SEQUENCE, written.alias, name, schema, at)
            return SystemScan(source, f"{SEQUENCE}{relation.oid}"), namespace
        if isinstance(relation, Index):
            raise SqlError("42809", f'cannot open relation "{name}"', position=at + 1)
        return self.table_scan(relation, written.alias, schema, at)

    def table_scan(self, table: Table, alias: tree.Alias | None, schema: str, at: int) -> tuple[TableScan, Namespace]:
        """The rows of a table."""
        self.context.note(table.oid, "r")
        source = self.context.new_source()
        return TableScan(source, table.oid), self.row_columns(table, source, alias, schema, at)

    def row_columns(self, table: Table, source: int, alias: tree.Alias | None, schema: str, at: int) -> Namespace:
        """What the rows of a table make known that lie there already."""
        known = self.table_columns(table, source, alias, schema, at)
        place = VisibleColumn("ctid", ColumnOf(TID, source, 0), Output("ctid", TID, table=table.oid))
        stamp = VisibleColumn(STAMP, ColumnOf(INT8, source, -1), Output(STAMP, INT8))
        (relation,) = known.relations
        return Namespace((replace(relation, hidden=(*relation.hidden, place, stamp)),), known.columns)

    def table_columns(self, table: Table, source: int, alias: tree.Alias | None, schema: str, at: int) -> Namespace:
        """What the rows of a table make known."""
        columns = []
        for column in table.columns[: self.context.seen.get(table.oid)]:
            if column.is_visible:
                value = ColumnOf(column.type, source, column.number, column.typmod, column.not_null)
                output = Output(column.name, column.type, column.typmod, table.oid, column.number, column.not_null)
                if collation := collation_for(column.type, column.collation):
                    self.context.has_collations, output = True, replace(output, collation=collation)
                columns.append(VisibleColumn(column.name, value, output))
        known = aliased(tuple(columns), alias, table.name, schema, at)
        number = VisibleColumn("tableoid", Constant(OID, table.oid), Output("tableoid", OID, table=table.oid))
        return Namespace((replace(known.relations[0], hidden=(number,)),), known.columns)

    def view_query(self, view: View) -> BoundQuery:
        """What a view stands for, under the names and with the rights that it was made with."""
        written = parse(view.query)
        assert isinstance(written, tree.Query), "nothing else makes a view"
        query = self.within_view(view, lambda: self.query(written, None), lambda found: found.outputs)
        outputs = (
            replace(output, name=column.name) for output, column in zip(query.outputs, view.columns, strict=True)
        )
        return replace(query, outputs=tuple(outputs))

    def within_view[T](self, view: View, bind: Callable[[], T], columns: Callable[[T], Sequence[Output | Bound]]) -> T:
        """Call `bind` with the owner and the known columns of a view.

        A view is stored as text. Text that PostgreSQL's rules reject, such as `g = ROW(1)` for the alias of a
        scalar function, is bound again with `Context.lenient`, as it was when the view was created.

        Args:
            columns: Returns the result columns of what `bind` returns.
        """
        context = self.context
        around = context.owner, context.seen, context.lenient
        context.owner, context.seen = view.owner, dict(zip(view.needs, view.seen, strict=True))
        context.lenient = False
        try:
            try:
                found = bind()
            except SqlError as error:
                if error is self._view_error:  # a view below has had both attempts
                    raise
                context.lenient = True
                try:
                    return bind()
                except SqlError:
                    self._view_error = error
                    raise error from None
            context.lenient = any(
                RECORD in (now.type, type_of(now.type).element) and now.type != stored.type
                for now, stored in zip(columns(found), view.columns, strict=True)
            )
            return bind() if context.lenient else found
        finally:
            context.owner, context.seen, context.lenient = around

    def _system_table(self, written: tree.TableSource) -> tuple[BoundSource, Namespace] | None:
        found = system_table_named(written.name, self.context.search_path)
        if found is None or (found.name in YIELDING_VIEWS and self.context.find_relation(written.name)):
            return None
        source = self.context.new_source()
        named = self.named(source, columns_of(found), written.alias, found.name, found.schema, written.at)
        number = ColumnOf(OID, source, len(found.columns) + 1)
        hidden = (VisibleColumn("tableoid", number, Output("tableoid", OID, table=found.oid)),)
        namespace = Namespace((replace(named.relations[0], hidden=hidden),), named.columns)
        return SystemScan(source, f"{found.schema}.{found.name}"), namespace

    # --- queries and functions --------------------------------------------------------------------------------

    def _query_source(self, written: tree.QuerySource, scope: Scope) -> tuple[BoundSource, Namespace]:
        if written.alias is None:
            hint = "For example, FROM (SELECT ...) [AS] foo."
            raise SqlError("42601", "subquery in FROM must have an alias", hint=hint, position=written.at + 1)
        outer = self.lateral_scope(scope) if written.lateral else self._without_siblings(scope)
        query = self.query(written.query, outer)
        source = self.context.new_source()
        is_lateral = written.lateral and outer.was_used
        return Derived(source, query, is_lateral), self.named(source, query.outputs, written.alias, "", "", written.at)

    def _without_siblings(self, scope: Scope) -> Scope:
        return Scope(Namespace(), scope.outer, scope.common, Clause("SELECT"), lateral=True)

    def named(
        self, source: int, outputs: Sequence[Output], alias: tree.Alias | None, name: str, schema: str, at: int
    ) -> Namespace:
        """What the rows of something derived make known."""
        columns = tuple(
            VisibleColumn(output.name, ColumnOf(output.type, source, place, output.typmod, output.not_null), output)
            for place, output in enumerate(outputs, 1)
        )
        return aliased(columns, alias, name, schema, at)

    # --- joins ------------------------------------------------------------------------------------------------

    def _join(self, written: tree.Join, scope: Scope) -> tuple[BoundSource, Namespace]:
        left, before = self._source(written.left, scope)
        beside = replace_namespace(scope, scope.namespace.around(before))
        right, behind = self._source(written.right, beside)
        if written.kind in ("right", "full"):
            detail = "The combining JOIN type must be INNER or LEFT for a LATERAL reference."
            refuse_lateral(right, before, written.at, detail)
        names = written.using
        if written.natural:
            others = {column.name for column in behind.columns}
            names = tuple(column.name for column in before.columns if column.name in others)
        if written.kind in ("right", "full"):
            before = before.with_nulls()
        if written.kind in ("left", "full"):
            behind = behind.with_nulls()
        both = before.beside(behind)
        kind = "inner" if written.kind == "cross" else written.kind
        if names:
            condition, both = self._using(kind, names, before, behind, written.at)
            if written.using_alias:
                merged = Relation(written.using_alias, "", both.columns[: len(names)])
                both = both.beside(Namespace((merged,), ()))
        elif written.on is not None:
            inner = replace_namespace(scope, both)
            inner.clause = Clause("JOIN conditions")
            condition = self.truth(self.bind(written.on, inner), "JOIN/ON", written.at)
        else:
            condition = None
        if written.alias is not None:
            both = aliased(both.columns, written.alias, written.alias.name, "", written.at)
        return Joined(kind, left, right, condition), both

    def _using(
        self, kind: str, names: Sequence[str], before: Namespace, behind: Namespace, at: int
    ) -> tuple[Bound, Namespace]:
        """Columns of one name become one column, which comes first."""
        conditions, merged = [], []
        for name in names:
            left, right = _only(before, name, "left", at), _only(behind, name, "right", at)
            type_, values = self.alike([left.value, right.value], "JOIN/USING", at)
            conditions.append(self.operate("=", left.value, right.value, at))
            is_right = kind == "right" or (kind == "inner" and _only_right_fits(left.value, right.value, type_))
            value = values[1] if is_right else values[0]
            collation = (right if is_right else left).output.collation
            if kind == "full":
                value = FirstKnown(type_, tuple(values), width_of(type_, values))
                collation = collation or right.output.collation
            output = Output(name, type_, common_typmod(values), collation=collation)
            merged.append(VisibleColumn(name, value, output))
        rest = tuple(column for column in (*before.columns, *behind.columns) if column.name not in names)
        condition = conditions[0] if len(conditions) == 1 else Logic("and", tuple(conditions))
        return condition, Namespace(before.relations + behind.relations, (*merged, *rest))


def _only_right_fits(left: Bound, right: Bound, type_: int) -> bool:
    """An inner join shows the side that needs no cast, not even to lose its modifier: 1.0 or 1, equal as they are."""
    return (right.type, right.typmod) == (type_, -1) != (left.type, left.typmod)


def refuse_lateral(right: BoundSource, left: Namespace, at: int, detail: str = "") -> None:
    """Rows that are made for each row beside them cannot be there without one."""
    columns = ((column.value, each.name) for each in left.relations for column in each.columns)
    names = {value: name for value, name in columns if isinstance(value, ColumnOf)}

    def look(part: object) -> None:
        if isinstance(part, ColumnOf) and part in names:
            what = f'invalid reference to FROM-clause entry for table "{names[part]}"'
            raise SqlError("42P10", what, detail=detail, position=at + 1)

    rewritten(right, look)


def replace_namespace(scope: Scope, namespace: Namespace) -> Scope:
    """The same scope with other names in it."""
    return Scope(namespace, scope.outer, scope.common, scope.clause, windows=scope.windows, lateral=scope.lateral)


def _only(namespace: Namespace, name: str, side: str, at: int) -> VisibleColumn:
    found = [column for column in namespace.columns if column.name == name]
    if len(found) > 1:
        what = f'common column name "{name}" appears more than once in {side} table'
        raise SqlError("42702", what, position=at + 1)
    if not found:
        raise SqlError(
            "42703", f'column "{name}" specified in USING clause does not exist in {side} table', position=at + 1
        )
    return found[0]


def aliased(columns: tuple[VisibleColumn, ...], alias: tree.Alias | None, name: str, schema: str, at: int) -> Namespace:
    """A relation of these columns, under its own name or that of its alias."""
    if alias is not None:
        with located(at):
            columns = renamed(columns, alias.columns, alias.name or name)
        name, schema = alias.name or name, ""
    return Namespace((Relation(name, schema, columns),), columns)
