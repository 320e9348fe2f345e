"""Bind INSERT, UPDATE and DELETE, applying PostgreSQL's assignment rules to each column's new value.

Source: PostgreSQL 15, `analyze.c` (transformInsertStmt, transformUpdateStmt), `rewriteHandler.c`, `parse_target.c`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from query.bind.arbiters import arbiters
from query.bind.char_padding import PADDED, storable
from query.bind.coercions import located
from query.bind.expanded_values import expanded_values
from query.bind.inserted_parameters import with_typed_parameters
from query.bind.row_versions import with_xmax
from query.bind.scope import Clause, Namespace, Scope, VisibleCte
from query.bind.sources import refuse_lateral
from query.bind.updatable_views import DmlTarget, UpdatableViewBinder, refuse_computed, with_defaults_of_view
from query.bound.bound import (
    Apply,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSource,
    BoundValues,
    ColumnOf,
    Constant,
    Derived,
    Joined,
    Logic,
    OnlyValue,
    Output,
    TableScan,
)
from query.bound.bound_changes import BoundChange, Checked, OnConflict
from query.bound.bound_parts import with_columns
from query.bound.volatile import draws_rows, shared
from query.catalog.definitions import Column, Table, View
from query.catalog.definitions import Sequence as SequenceOf
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.rewriting import nodes
from query.parse.statement import parse_expression
from query.resolution.casts import Context as Occasion
from query.resolution.types import format_type
from query.types import BOOL, INT8, OID, REGCLASS, TEXT, TID

EXCLUDED = "excluded"
ALWAYS = "an identity column defined as GENERATED ALWAYS"


class ChangeBinder(UpdatableViewBinder):
    """Binds INSERT, UPDATE and DELETE. Use one instance per statement."""

    into: Table | None = None
    """Of an UPDATE whose rows get another definition, which the catalog does not have yet: ALTER COLUMN … TYPE."""

    def change(
        self, written: tree.Insert | tree.Update | tree.Delete, around: Mapping[str, VisibleCte] | None = None
    ) -> BoundChange:
        """What the statement means; `around` are the queries of the WITH that it stands in."""
        scope = Scope(common=dict(around or {}))
        query = tree.Query(tree.Values((), 0), 0, written.common, written.recursive)
        common = self._common(query, scope) if written.common else ()
        relation = self._relation(written.table, written.at)
        match written:
            case tree.Insert():
                found = self._insert(written, relation, scope)
            case tree.Update():
                found = self._update(written, relation, scope)
            case tree.Delete():
                found = self._delete(written, relation, scope)
        return replace(found, common=common)

    def _relation(self, name: tuple[str, ...], at: int) -> Table | View:
        with located(at):
            relation = self.context.find_relation(name)
            if relation is None:
                raise SqlError("42P01", f'relation "{".".join(name)}" does not exist')
            if not isinstance(relation, Table | View):
                raise SqlError("42809", f'cannot change relation "{relation.name}"')
        return relation

    # --- INSERT -----------------------------------------------------------------------------------------------

    def _insert(self, written: tree.Insert, relation: Table | View, scope: Scope) -> BoundChange:
        source = self.context.new_source()
        alias = tree.Alias(written.alias) if written.alias else None
        changed = self.changed(relation, source, alias, "insert", _to_insert(written))
        table, namespace = changed.table, changed.namespace
        columns = self._columns_named(changed.named, written.columns, written.places) or _visible(changed.named)
        rows: BoundSource | None = None
        given: dict[int, Bound] = {}
        if written.source is not None and isinstance(written.source.body, tree.Values) and not written.source.order:
            body = expanded_values(written.source.body, self.bind_for_fields, scope)
            written = replace(written, source=replace(written.source, body=body))
            rows, given = self._values_to_insert(body, written, table, columns, scope)
        elif written.source is not None:
            self.resolves_unknown = False
            query = self.query(written.source, scope)
            self.resolves_unknown = True
            self._check_count(len(query.outputs), columns, written, ())
            query = with_typed_parameters(query, [column.type for column in columns], self.wanted)
            number, values = self.columns_of(query)
            rows = Derived(number, query)
            pairs = zip(columns, values, strict=False)
            given = {column.number: self.assigned(value, column, written.at) for column, value in pairs}
        if written.source is not None:
            refuse_computed(columns[: len(given)], changed.named, "insert into")
            self._check_generated(table, columns, written, given)
        new = {column.number: given.get(column.number) or self.default(table, column) for column in _live(table)}
        new = self._generated(table, source, new)
        if written.conflict is not None and isinstance(relation, View):
            raise unsupported("ON CONFLICT on a view")
        conflict = (
            None if written.conflict is None else self._conflict(written.conflict, table, source, namespace, scope)
        )
        returning, outputs = self._returning(written.returning, with_xmax(namespace, source, written.returning), scope)
        checks = self._checks(table, source)
        return BoundChange(
            "insert", table.oid, source, rows, tuple(new.items()), outputs, returning, None, checks, (), conflict,
            given=tuple(given),
        )  # fmt: skip

    def _values_to_insert(
        self, body: tree.Values, written: tree.Insert, table: Table, columns: Sequence[Column], scope: Scope
    ) -> tuple[BoundSource | None, dict[int, Bound]]:
        """VALUES: each item is assigned to its column, without a type that they have in common."""
        scope.clause = Clause("VALUES")
        rows = []
        for items in body.rows:
            if len(items) != len(body.rows[0]):
                raise SqlError("42601", "VALUES lists must all be the same length", position=body.at + 1)
            self._check_count(len(items), columns, written, [item.at for item in items])
            row = []
            for item, column in zip(items, columns, strict=False):
                if isinstance(item, tree.Default):
                    row.append(self.default(table, column))
                else:
                    row.append(self.assigned(self.bind(item, scope), column, written.at))
            rows.append(tuple(row))
        numbers = [column.number for column in columns[: len(rows[0])]]
        if len(rows) == 1:
            return None, dict(zip(numbers, rows[0], strict=True))
        outputs = tuple(Output(f"column{number}", value.type) for number, value in zip(numbers, rows[0], strict=True))
        query = BoundQuery(BoundValues(tuple(rows)), outputs)
        source, values = self.columns_of(query)
        return Derived(source, query), dict(zip(numbers, values, strict=True))

    def _check_count(self, count: int, columns: Sequence[Column], written: tree.Insert, places: Sequence[int]) -> None:
        """As many values as columns; `places` are those of the values, if they are known."""
        if count > len(columns):
            at = places[len(columns)] if places else written.at
            raise SqlError("42601", "INSERT has more expressions than target columns", position=at + 1)
        if count < len(columns) and written.columns:
            what = "INSERT has more target columns than expressions"
            raise SqlError("42601", what, position=written.places[count] + 1)

    def _check_generated(
        self, table: Table, columns: Sequence[Column], written: tree.Insert, given: dict[int, Bound]
    ) -> None:
        """Columns that always have a value of their own take no other."""
        body = written.source.body if written.source is not None else None
        for place, column in enumerate(columns):
            value = given.get(column.number)
            if value is None:
                continue
            if isinstance(body, tree.Values) and all(isinstance(row[place], tree.Default) for row in body.rows):
                continue
            if column.generated:
                detail = f'Column "{column.name}" is a generated column.'
                raise SqlError("428C9", f'cannot insert a non-DEFAULT value into column "{column.name}"', detail=detail)
            if column.identity and written.overriding == "user":
                given[column.number] = self.default(table, column)
            elif column.identity == "a" and written.overriding != "system":
                detail = f'Column "{column.name}" is {ALWAYS}.'
                hint = "Use OVERRIDING SYSTEM VALUE to override."
                what = f'cannot insert a non-DEFAULT value into column "{column.name}"'
                raise SqlError("428C9", what, detail=detail, hint=hint)

    # --- values -----------------------------------------------------------------------------------------------

    def assigned(self, value: Bound, column: Column, at: int) -> Bound:
        """A value as the column takes it."""
        with located(at):
            found = self.cast(value, column.type, Occasion.ASSIGNMENT, typmod=column.typmod)
        if found is None:
            types = f"{format_type(column.type)} but expression is of type {format_type(value.type)}"
            hint = "You will need to rewrite or cast the expression."
            raise SqlError("42804", f'column "{column.name}" is of type {types}', hint=hint, position=at + 1)
        return storable(found, is_shown=not column.hidden) if column.type in PADDED and column.typmod < 0 else found

    def default(self, table: Table, column: Column) -> Bound:
        """What a column gets when nothing is said."""
        if column.identity:
            return self._next_value(table, column)
        if not column.default or column.dropped:
            return Constant(column.type, None)
        return self.assigned(self.bind(parse_expression(column.default), Scope(clause=Clause("DEFAULT"))), column, 0)

    def _next_value(self, table: Table, column: Column) -> Bound:
        for relation in self.context.catalog.relations(table.schema):
            if isinstance(relation, SequenceOf) and (relation.table, relation.column) == (table.oid, column.number):
                following = Apply(INT8, "nextval_identity", (Constant(REGCLASS, relation.oid),))
                return self.assigned(following, column, 0)
        raise AssertionError(f"column {column.name} of {table.name} has lost its sequence")

    def _generated(self, table: Table, source: int, new: dict[int, Bound]) -> dict[int, Bound]:
        """GENERATED ALWAYS AS (…) STORED: computed from the other new values."""
        scope = Scope(self._new_row(table, source, ""), clause=Clause("generation expressions"))
        generated = {
            column.number: self.assigned(self.bind(parse_expression(column.generated), scope), column, 0)
            for column in _live(table)
            if column.generated
        }

        def computed(row: Mapping[int, Bound]) -> dict[int, Bound]:
            known = {(source, number): value for number, value in row.items()}
            for number, value in generated.items():  # that of an index may be made of a generated one
                known[source, number] = with_columns(value, known)
            return {number: known[source, number] for number in generated}

        return shared(new, computed) if generated else new

    def _new_row(self, table: Table, source: int, alias: str) -> Namespace:
        """The changed table's columns, under its name."""
        schema = self.context.catalog.schema_of(table).name
        return self.table_columns(table, source, tree.Alias(alias) if alias else None, schema, 0)

    def _columns_named(self, table: Table, names: Sequence[str], places: Sequence[int]) -> tuple[Column, ...]:
        found = []
        for name, at in zip(names, places, strict=True):
            column = next((each for each in _live(table) if each.name == name), None)
            if column is None:
                raise SqlError("42703", f'column "{name}" of relation "{table.name}" does not exist', position=at + 1)
            if column in found:
                raise SqlError("42701", f'column "{name}" specified more than once', position=at + 1)
            found.append(column)
        return tuple(found)

    # --- UPDATE and DELETE ------------------------------------------------------------------------------------

    def _update(self, written: tree.Update, relation: Table | View, scope: Scope) -> BoundChange:
        changed, source, rows, where = self._changed_rows(written, relation, scope)
        table = changed.table
        scope.clause = Clause("UPDATE")
        assignments = written.assignments
        if isinstance(relation, View):
            assignments = tuple(replace(each, value=with_defaults_of_view(each.value)) for each in assignments)
        given = self._assignments(assignments, self.into or changed.named, scope)
        own = {column.number: ColumnOf(column.type, source, column.number, column.typmod) for column in _live(table)}
        new = {**own, **given} if self.into else self._generated(table, source, {**own, **given})
        values = tuple((number, value) for number, value in new.items() if value != own[number])
        returning, outputs = self._returning(written.returning, scope.namespace, scope)
        checks = () if self.into else self._checks(table, source)
        found = BoundChange("update", table.oid, source, rows, values, outputs, returning, where, checks)
        return replace(found, into=self.into, given=tuple(given))

    def _delete(self, written: tree.Delete, relation: Table | View, scope: Scope) -> BoundChange:
        changed, source, rows, where = self._changed_rows(written, relation, scope)
        returning, outputs = self._returning(written.returning, scope.namespace, scope)
        return BoundChange("delete", changed.table.oid, source, rows, (), outputs, returning, where)

    def _changed_rows(
        self, written: tree.Update | tree.Delete, relation: Table | View, scope: Scope
    ) -> tuple[DmlTarget, int, BoundSource, Bound | None]:
        alias = tree.Alias(written.alias) if written.alias else None
        source = self.context.new_source()
        kind, privileges = ("update", "wr") if isinstance(written, tree.Update) else ("delete", "dr")
        changed = self.changed(relation, source, alias, kind, privileges)
        scan = TableScan(source, changed.table.oid)
        scope.clause = Clause("FROM")
        scope.namespace = changed.namespace
        others = self.sources(written.sources, scope)
        if others is not None:
            refuse_lateral(others, changed.namespace, written.at)
        rows: BoundSource = scan if others is None else Joined("inner", scan, others, None)
        conditions = list(changed.conditions)
        if written.cursor:
            asked = (Constant(TEXT, written.cursor), Constant(OID, scan.table))
            place, stamp = ColumnOf(TID, source, 0), ColumnOf(INT8, source, -1)
            conditions.append(Apply(BOOL, "tideq", (place, Apply(TID, "current_of", asked))))
            conditions.append(Apply(BOOL, "is_current", (*asked, place, stamp)))
        elif written.where is not None:
            scope.clause = Clause("WHERE")
            conditions.append(self.truth(self.bind(written.where, scope), "WHERE", written.at))
        where = Logic("and", tuple(conditions)) if len(conditions) > 1 else next(iter(conditions), None)
        return changed, source, rows, where

    def _assignments(self, written: Sequence[tree.Assignment], table: Table, scope: Scope) -> dict[int, Bound]:
        found: dict[int, Bound] = {}
        for each in written:
            columns = self._columns_named(table, each.columns, (each.at,) * len(each.columns))
            refuse_computed(columns, table, "update")
            if each.field:
                of = f'"{each.field}" of column "{columns[0].name}" because its type {format_type(columns[0].type)}'
                raise SqlError("42804", f"cannot assign to field {of} is not a composite type", position=each.at + 1)
            for column, value in zip(columns, self._assigned_values(each, table, columns, scope), strict=True):
                if column.number in found:
                    what = f'multiple assignments to same column "{column.name}"'
                    raise SqlError("42601", what, position=each.at + 1)
                if (column.generated or column.identity == "a") and not _is_default(each, columns.index(column)):
                    kind = "a generated column" if column.generated else ALWAYS
                    detail = f'Column "{column.name}" is {kind}.'
                    raise SqlError("428C9", f'column "{column.name}" can only be updated to DEFAULT', detail=detail)
                found[column.number] = value
        return found

    def _assigned_values(
        self, written: tree.Assignment, table: Table, columns: Sequence[Column], scope: Scope
    ) -> list[Bound]:
        if isinstance(written.value, tree.Default):
            return [self.default(table, column) for column in columns]
        if len(columns) == 1 and not isinstance(written.value, tree.Row):
            return [self.assigned(self.bind(written.value, scope), columns[0], written.at)]
        if isinstance(written.value, tree.Row):
            items: Sequence[Bound | None] = [
                value
                for item in written.value.items
                for value in ((None,) if isinstance(item, tree.Default) else self._items(item, scope).items)
            ]
        elif isinstance(written.value, tree.SubQuery) and not written.value.exists:
            items = self._each_column(self.query(written.value.query, scope))
        else:
            what = "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression"
            raise SqlError("0A000", what, position=written.at + 1)
        if len(items) != len(columns):
            raise SqlError("42601", "number of columns does not match number of values", position=written.at + 1)
        return [
            self.default(table, column) if value is None else self.assigned(value, column, written.at)
            for column, value in zip(columns, items, strict=True)
        ]

    def _each_column(self, query: BoundQuery) -> list[Bound]:
        """The columns of a query of one row, each as a value of its own."""
        if len(query.outputs) > 1 and draws_rows(query):
            raise unsupported("setting several columns from a subquery whose rows depend on a volatile function")
        found: list[Bound] = []
        for place, output in enumerate(query.outputs):
            source, columns = self.columns_of(query)
            one = BoundQuery(BoundSelect((columns[place],), Derived(source, query)), (output,))
            found.append(OnlyValue(output.type, one, output.typmod))
        return found

    # --- what all have ----------------------------------------------------------------------------------------

    def _returning(
        self, written: Sequence[tree.Target], namespace: Namespace, scope: Scope
    ) -> tuple[tuple[Bound, ...], tuple[Output, ...]]:
        if not written:
            return (), ()
        inner = Scope(namespace, scope.outer, scope.common, Clause("RETURNING"))
        targets, outputs = self._targets(written, inner)
        return tuple(targets), tuple(outputs)

    def _checks(self, table: Table, source: int) -> tuple[Checked, ...]:
        scope = Scope(self._new_row(table, source, ""), clause=Clause("check constraints"))
        return tuple(
            Checked(check.name, self.truth(self.bind(parse_expression(check.expression), scope), "CHECK", 0))
            for check in table.checks
        )

    def _conflict(self, written: tree.Conflict, table: Table, source: int, own: Namespace, around: Scope) -> OnConflict:
        bind = partial(self.bind, scope=Scope(own, clause=Clause("index expressions")))
        keys = arbiters(written, table, self.context.catalog, bind)
        excluded = self.context.new_source()
        if written.assignments is None:
            return OnConflict(keys, excluded, None)
        other = self._new_row(table, excluded, EXCLUDED)
        scope = Scope(own.around(other), common=around.common, clause=Clause("ON CONFLICT"))
        if any(relation.name == EXCLUDED for relation in own.relations):
            scope.ambiguous = EXCLUDED
        values = self._assignments(written.assignments, table, scope)
        where = None
        if written.update_where is not None:
            where = self.truth(self.bind(written.update_where, scope), "WHERE", written.at)
        new = {column.number: ColumnOf(column.type, source, column.number, column.typmod) for column in _live(table)}
        generated = self._generated(table, source, {**new, **values})
        changed = tuple((number, value) for number, value in generated.items() if value != new[number])
        return OnConflict(keys, excluded, changed, where, tuple(values))


def _to_insert(written: tree.Insert) -> str:
    """The privileges that it takes: who is told of rows reads them, and who meets others may change them."""
    conflict = written.conflict
    updates = conflict is not None and conflict.assignments is not None
    looks = updates or (conflict is not None and bool(conflict.columns or conflict.constraint))
    reads = looks or any(isinstance(node, tree.Name) for node in nodes(written.returning))
    return "a" + "w" * updates + "r" * reads


def _is_default(written: tree.Assignment, place: int) -> bool:
    items = written.value.items if isinstance(written.value, tree.Row) else (written.value,)
    return place < len(items) and isinstance(items[place], tree.Default)


def _visible(table: Table) -> tuple[Column, ...]:
    return tuple(column for column in table.columns if column.is_visible)


def _live(table: Table) -> tuple[Column, ...]:
    return tuple(column for column in table.columns if not column.dropped)
