"""Bind expressions: resolve names to columns and operators to functions, and assign types.

Source: PostgreSQL 15, `parse_expr.c`.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.array_casts import as_vector, each_cast, with_cast_items
from query.bind.char_padding import PADDED, evened, width_of
from query.bind.coercions import common_typmod, located
from query.bind.collations import collated, collation_of, note_cast, note_collation, note_implicit
from query.bind.context import refuse_row_type
from query.bind.equalities import Equalities
from query.bind.extension_calls import operator_called
from query.bind.folding import folded
from query.bind.name_hints import missing_column, missing_relation
from query.bind.records import fields_are_null, fields_of, taken_apart
from query.bind.row_comparisons import is_constructor, records_compared, rows_compared
from query.bind.scope import Relation, Scope
from query.bound.bound import (
    Apply,
    ArrayOfItems,
    ArrayOfRows,
    Bound,
    BoundQuery,
    Choice,
    ColumnOf,
    ComparedWith,
    ComparedWithItems,
    Constant,
    HasRows,
    IsWhat,
    Logic,
    OnlyValue,
    RowOf,
)
from query.bound.bound_parts import refuse_swollen
from query.bound.routine_calls import Field
from query.bound.volatile import once
from query.context import interrupts
from query.errors import SqlError, unsupported
from query.parse import tree
from query.resolution.casts import Context as Occasion
from query.resolution.casts import cast_refusal, common_type
from query.resolution.operators import Operator, find_operator
from query.resolution.types import array_of, format_type, read_type, type_of
from query.types import (
    ARRAY_OF,
    BOOL,
    CHAR,
    INT2,
    INT4,
    INT8,
    JSONB,
    NAME,
    NAME_TYPES,
    NUMERIC,
    RECORD,
    TEXT,
    UNKNOWN,
    VARCHAR,
    collation_for,
)
from query.values.array_form import DIMENSIONS_MAX
from query.values.codecs import codec_of

INT4_MAX, INT8_MAX = 2**31, 2**63

ITEMS = 999_999
"""The relation of an array's elements, the same each time: `a = ANY (b)` twice is the same expression."""


class Expressions(Equalities):
    """Binds expressions. Subclasses bind function calls and subqueries."""

    def call(self, call: tree.Call, scope: Scope) -> Bound:
        raise NotImplementedError

    def query(self, query: tree.Query, scope: Scope | None) -> BoundQuery:
        raise NotImplementedError

    def columns_of(self, query: BoundQuery) -> tuple[int, tuple[Bound, ...]]:
        """A number for the rows of a query, and its columns as of that."""
        raise NotImplementedError

    def bind(self, found: tree.Expression, scope: Scope) -> Bound:
        """What an expression means here."""
        interrupts.check()
        match found:
            case tree.Name():
                value = self._name(found, scope)
            case tree.Literal():
                value = self._literal(found)
            case tree.Parameter():
                known = self.context.variables
                value = self.context.parameter(found.number, found.at) if known is None else known.parameter(found)
            case tree.Operation():
                value = self._operation(found, scope)
            case tree.Logic():
                word = found.operator.upper()
                operands = [self.truth(self.bind(each, scope), word, found.at) for each in found.operands]
                value = Logic(found.operator, tuple(operands))
            case tree.Call():
                value = self.call(found, scope)
            case tree.Cast():
                value = self._cast(found, scope)
            case tree.Case():
                value = self._case(found, scope)
            case _:
                value = self._tested(found, scope)
        may_inherit = self.context.has_collations or self.context.variables is not None
        if may_inherit or value.type in NAME_TYPES or isinstance(found, tree.Collate):
            note_collation(found, value, scope, self.context)
        return value

    def _tested(self, found: tree.Expression, scope: Scope) -> Bound:
        match found:
            case tree.Test():
                return self._test(found, scope)
            case tree.Distinct():
                same = self.same(self.bind(found.left, scope), self.bind(found.right, scope), found.at)
                return same if found.negated else Logic("not", (same,))
            case tree.Between():
                return self._between(found, scope)
            case tree.Within():
                inside = self._within(found, scope)
                return Logic("not", (inside,)) if found.negated else inside
            case tree.Quantified():
                return self._quantified(found, scope)
            case tree.SubQuery():
                return self._subquery(found, scope)
        return self._composed(found, scope)

    def _composed(self, found: tree.Expression, scope: Scope) -> Bound:
        match found:
            case tree.Array():
                return self._array(found, scope)
            case tree.Row():
                parts = [self._items(each, scope) for each in found.items]
                items = tuple(item for part in parts for item in part.items)
                return RowOf(RECORD, items, collations=tuple(each[3] for part in parts for each in fields_of(part)))
            case tree.Subscript():
                return self._subscript(found, scope)
            case tree.Collate():
                return self.bind(found.operand, scope)
            case tree.Default():
                raise SqlError("42601", "DEFAULT is not allowed in this context", position=found.at + 1)
            case tree.Field():
                return self._field(found, scope)
        raise AssertionError(f"no expression: {found}")

    # --- names and literals -----------------------------------------------------------------------------------

    def _name(self, found: tree.Name, scope: Scope) -> Bound:
        if self.context.variables is not None and (value := self.context.variables.name(found, scope)) is not None:
            return value
        *qualifiers, name = found.parts
        if not qualifiers:
            column = scope.column(name, found.at)
            if column is not None:
                return column.value
            if (relation := scope.relation(name)) is not None:
                return self.whole_row(relation)
            raise missing_column(name, found.at, scope)
        if name == "*" and (relation := scope.relation(qualifiers[-1], "".join(qualifiers[-2:-1]))) is not None:
            return self.whole_row(relation)
        column = scope.column_of(qualifiers[-1], name, found.at, "".join(qualifiers[-2:-1]))
        if column is None:
            raise missing_relation(qualifiers[-1], found.at, scope, self.context)
        return column.value

    def whole_row(self, relation: Relation) -> Bound:
        """A relation's row as one value."""
        if relation.is_scalar:
            return relation.columns[0].value
        return self._record(relation)

    def as_record(self, found: tree.Expression, scope: Scope) -> RowOf | None:
        """Return the one-field record of a scalar function if `found` is its alias, else None.

        This is for places that need a record, where PostgreSQL rejects the alias.
        """
        if not isinstance(found, tree.Name):
            return None
        *qualifiers, name = found.parts
        relation = None
        if qualifiers and name == "*":
            relation = scope.relation(qualifiers[-1], "".join(qualifiers[-2:-1]))
        elif not qualifiers and scope.column(name, found.at) is None:
            relation = scope.relation(name)
        return self._record(relation) if relation is not None and relation.is_scalar else None

    def _record(self, relation: Relation) -> RowOf:
        values = tuple(column.value for column in relation.columns)
        sources = {value.source if isinstance(value, ColumnOf) else 0 for value in values}
        names = tuple(column.name for column in relation.columns)
        collations = tuple(column.output.collation for column in relation.columns)
        return RowOf(RECORD, values, names, sources.pop() if len(sources) == 1 else 0, collations=collations)

    def _field(self, found: tree.Field, scope: Scope) -> Bound:
        if found.name == "*":
            raise SqlError("0A000", 'row expansion via "*" is not supported here', position=found.operand.at + 1)
        operand = self.as_record(found.operand, scope) or self.bind_for_fields(found.operand, scope)
        known = fields_of(operand) or self._fields(found.operand, scope)
        if operand.type != RECORD:
            what = f"column notation .{found.name} applied to type {format_type(operand.type)}"
            raise SqlError("42809", f"{what}, which is not a composite type", position=found.operand.at + 1)
        if not known:
            raise unsupported("selecting a field of a record whose columns are not known", position=found.at + 1)
        place = next((place for place, (name, *_) in enumerate(known) if name == found.name), None)
        if place is None:
            what = f'could not identify column "{found.name}" in record data type'
            raise SqlError("42703", what, position=found.at + 1)
        note_implicit(found, collation_for(known[place][1], known[place][3]), self.context)
        return (operand if isinstance(operand, RowOf) else taken_apart(operand, known)).items[place]

    def _fields(self, found: tree.Expression, scope: Scope) -> tuple[Field, ...]:
        """Of the records that a query in FROM has in one of its columns."""
        if not isinstance(found, tree.Name):
            return ()
        *qualifiers, name = found.parts
        column = scope.column_of(qualifiers[-1], name, found.at) if qualifiers else scope.column(name, found.at)
        return () if column is None else column.output.fields

    def _literal(self, found: tree.Literal) -> Bound:
        match found.kind:
            case "string":
                return Constant(UNKNOWN, found.text)
            case "null":
                return Constant(UNKNOWN, None)
            case "boolean":
                return Constant(BOOL, int(found.text == "true"))
            case "integer" if -INT8_MAX <= (number := int(found.text)) < INT8_MAX:
                return Constant(INT4 if -INT4_MAX <= number < INT4_MAX else INT8, number)
            case "integer" | "decimal":
                return Constant(NUMERIC, codec_of(NUMERIC).read_text(found.text, -1, self.context.settings))
        raise unsupported("a bit string constant", position=found.at + 1)

    # --- operators --------------------------------------------------------------------------------------------

    def _operation(self, found: tree.Operation, scope: Scope) -> Bound:
        left = None if found.left is None else self.bind(found.left, scope)
        if is_constructor(left) and isinstance(found.right, tree.SubQuery) and not found.right.exists:
            raise unsupported("comparing a row with a single-row subquery", position=found.right.at + 1)
        right = self.bind(found.right, scope)
        if isinstance(left, RowOf) and isinstance(right, RowOf):
            return self._compared(found.operator, left, right, found.at)
        return self.operate(found.operator, left, right, found.at, found)

    def operator(self, name: str, left: int | None, right: int) -> Operator:
        return operator_called(self.context, name, left, right)

    def operate(self, name: str, left: Bound | None, right: Bound, at: int, of: tree.Expression | None = None) -> Bound:
        """An operator between two values, or before one; `of` is where it was written, with its collations."""
        with located(at):
            operator = self.operator(name, None if left is None else left.type, right.type)
        operands = [self.wanted(right, operator.right, at)]
        if left is not None:
            assert operator.left is not None, "it stands between two"
            operands.insert(0, self.wanted(left, operator.left, at))
        given = tuple(evened(operator.result, operands))
        call = Apply(operator.result, operator.function, given, width_of(operator.result, given))
        return folded(collated(call, of, self.context), self.context)

    def as_operand(self, name: str, left: Bound, right: Bound, at: int) -> Bound:
        """The left one of two values as this operator takes it."""
        with located(at):
            operator = find_operator(name, left.type, right.type)
        assert operator.left is not None, "it stands between two"
        return self.wanted(left, operator.left, at)

    def _compared(self, name: str, left: Bound, right: Bound, at: int) -> Bound:
        """Bind a comparison whose operands may be rows."""
        if not (isinstance(left, RowOf) and isinstance(right, RowOf)):
            return self.operate(name, left, right, at)
        if is_constructor(left) and is_constructor(right):
            return rows_compared(self.operate, name, left.items, right.items, at)
        return records_compared(self.operate, self.same, name, left, right, at)

    def _test(self, found: tree.Test, scope: Scope) -> Bound:
        operand = self.bind(found.operand, scope)
        if found.what == "null":
            if isinstance(operand, RowOf):
                each = tuple(IsWhat(item, "null", found.negated) for item in operand.items)
                return Logic("and", each)
            if operand.type == RECORD and (known := fields_of(operand) or self._fields(found.operand, scope)):
                return fields_are_null(operand, known, negated=found.negated)
            return IsWhat(operand, "null", found.negated)
        word = f"IS {'NOT ' if found.negated else ''}{found.what.upper()}"
        what = "null" if found.what == "unknown" else found.what
        return IsWhat(self.truth(operand, word, found.at), what, found.negated)

    def _between(self, found: tree.Between, scope: Scope) -> Bound:
        operand, low, high = (self.bind(each, scope) for each in (found.operand, found.low, found.high))
        refuse_swollen(operand, low, high)

        def within(least: Bound, most: Bound) -> Bound:
            return Logic(
                "and", (self._compared(">=", operand, least, found.at), self._compared("<=", operand, most, found.at))
            )

        inside = Logic("or", (within(low, high), within(high, low))) if found.symmetric else within(low, high)
        return Logic("not", (inside,)) if found.negated else inside

    # --- IN, ANY and ALL --------------------------------------------------------------------------------------

    def _within(self, found: tree.Within, scope: Scope) -> Bound:
        operand = self.bind(found.operand, scope)
        if isinstance(found.among, tree.Query):
            return self._compared_with_query("=", operand, found.among, scope, found.at, all_=False)
        refuse_swollen(operand)
        items = [self.bind(each, scope) for each in found.among]
        if not isinstance(operand, RowOf):
            return self.among(operand, items, scope, found.at)
        pairs = [self._compared("=", operand, item, found.at) for item in items]
        return pairs[0] if len(pairs) == 1 else Logic("or", tuple(pairs))

    def _items(self, written: tree.Expression, scope: Scope) -> RowOf:
        """What stands in ROW(…): of `v.*` all columns, each by itself."""
        if isinstance(written, tree.Field) and written.name == "*":
            return self.expanded(written, scope)
        value = self.bind_for_fields(written, scope)
        is_whole = isinstance(written, tree.Name) and written.parts[-1] == "*"
        if is_whole and isinstance(value, RowOf):
            return value
        return RowOf(RECORD, (value,), collations=(collation_of(written, value.type, self.context),))

    def expanded(self, found: tree.Field, scope: Scope) -> RowOf:
        """Bind `(value).*` or `$1.*` where it stands for a list of fields."""
        row = self.as_record(found.operand, scope) or self.bind_for_fields(found.operand, scope)
        if isinstance(row, RowOf):
            return row
        if known := fields_of(row) or self._fields(found.operand, scope):
            return taken_apart(row, known)
        raise unsupported("expanding this expression with .*", position=found.operand.at + 1)

    def bind_for_fields(self, found: tree.Expression, scope: Scope) -> Bound:
        """Bind a value whose fields are wanted. `variable.*` has fields even if the variable is NULL."""
        if isinstance(found, tree.Name) and found.parts[-1] == "*" and self.context.variables is not None:
            return self.context.variables.name(found, scope, is_expanded=True) or self.bind(found, scope)
        return self.bind(found, scope)

    def _quantified(self, found: tree.Quantified, scope: Scope) -> Bound:
        left = self.bind(found.left, scope)
        if isinstance(found.right, tree.Query):
            return self._compared_with_query(found.operator, left, found.right, scope, found.at, all_=found.all)
        array = self.bind(found.right, scope)
        if array.type == UNKNOWN:
            with located(found.at):
                operator = self.operator(found.operator, left.type, UNKNOWN)
                array = self.wanted(array, array_of(operator.right), found.at)
        element = type_of(array.type).element
        if not element:
            raise SqlError("42809", "op ANY/ALL (array) requires array on right side", position=found.at + 1)
        condition = self.operate(found.operator, left, self.column(element, ITEMS, 1), found.at, found)
        return ComparedWithItems(self.truth(condition, found.operator, found.at), array, ITEMS, found.all)

    def column(self, type_: int, source: int, place: int) -> Bound:
        """A column of rows that are made here."""
        return ColumnOf(type_, source, place)

    def _compared_with_query(
        self, operator: str, left: Bound, wanted: tree.Query, scope: Scope, at: int, *, all_: bool
    ) -> Bound:
        query = self.query(wanted, scope)
        source, columns = self.columns_of(query)
        is_one_value = not is_constructor(left) and [column.type for column in columns] == [RECORD]
        items = left.items if isinstance(left, RowOf) and not is_one_value else (left,)
        if len(items) != len(columns):
            few = "few" if len(columns) < len(items) else "many"
            raise SqlError("42601", f"subquery has too {few} columns", position=at + 1)
        condition = rows_compared(self.operate, operator, items, columns, at)
        return ComparedWith(condition, query, source, all_)

    def _subquery(self, found: tree.SubQuery, scope: Scope) -> Bound:
        query = self.query(found.query, scope)
        if found.exists:
            return HasRows(query)
        if len(query.outputs) != 1:
            raise SqlError("42601", "subquery must return only one column", position=found.at + 1)
        return OnlyValue(query.outputs[0].type, query, query.outputs[0].typmod)

    # --- what is composed -------------------------------------------------------------------------------------

    def _case(self, found: tree.Case, scope: Scope) -> Bound:
        before = 0 if scope.rows is None else len(scope.rows)
        if found.subject is None:
            return self._branches(found, scope, before, None)
        subject = self.known(self.bind(found.subject, scope))
        return once(lambda value: self._branches(found, scope, before, value), subject)

    def _branches(self, found: tree.Case, scope: Scope, before: int, subject: Bound | None) -> Bound:
        conditions, results = [], []
        for when, then in found.branches:
            condition = self.bind(when, scope)
            if subject is not None:
                condition = self.operate("=", subject, condition, found.at)
            conditions.append(self.truth(condition, "CASE/WHEN", found.at))
            results.append(self.bind(then, scope))
        default = Constant(UNKNOWN, None) if found.default is None else self.bind(found.default, scope)
        if scope.rows is not None:
            scope.rows.refuse_since(before, "CASE")
        type_, (last, *others) = self.alike([default, *results], "CASE", found.at)
        default_ = None if isinstance(last, Constant) and last.value is None else last
        return Choice(type_, tuple(zip(conditions, others, strict=True)), default_, common_typmod((last, *others)))

    def _cast(self, found: tree.Cast, scope: Scope) -> Bound:
        type_, typmod = self.type_named(found.type)
        if isinstance(found.operand, tree.Array) and found.operand.items == ():
            return ArrayOfItems(type_, (), nested=False)
        written = with_cast_items(found) if type_of(type_).element else found.operand
        if isinstance(written, tree.Array) and isinstance(written.items, tuple) and type_of(type_).element:
            operand = as_vector(self._array(written, scope, type_), type_)
        else:
            operand = self.bind(written, scope)
        note_cast(found.operand, operand.type, type_, self.context)
        # What a literal cannot be is the literal's fault.
        with located(found.operand.at if isinstance(found.operand, tree.Literal) else found.at):
            cast = self.cast(operand, type_, Occasion.EXPLICIT, typmod=typmod)
        if cast is None:
            error = cast_refusal(operand.type, type_)
            error.position = found.at + 1
            raise error
        return cast

    def type_named(self, name: tree.TypeName) -> tuple[int, int]:
        """The number and the modifier of a type as it was written."""
        if (own := self.context.user_type(name)) is not None:
            return own, -1
        modifiers = [each.text for each in name.modifiers if isinstance(each, tree.Literal)]
        base = name.name[-1] if name.name != ("char",) else '"char"'
        text = f"{base}({','.join(modifiers)})" if modifiers else base
        with located(name.at):
            found = read_type(f"{base} {name.fields}{text.removeprefix(base)}" if name.fields else text)
            if found is None or (len(name.name) > 1 and name.name[0] != "pg_catalog"):
                refuse_row_type(self.context.find_relation(name.name))
                raise SqlError("42704", f'type "{".".join(name.name)}" does not exist')
            return (array_of(found[0]), found[1]) if name.dimensions else found

    def _array(self, found: tree.Array, scope: Scope, cast_to: int | None = None) -> Bound:
        if isinstance(found.items, tree.Query):
            query = self.query(found.items, scope)
            if len(query.outputs) != 1:
                raise SqlError("42601", "subquery must return only one column", position=found.at + 1)
            if type_of(query.outputs[0].type).element:
                raise unsupported("ARRAY() of a subquery that returns arrays", position=found.at + 1)
            (only,) = query.outputs
            return ArrayOfRows(array_of(only.type), query, only.typmod if only.type in PADDED else -1)
        if not found.items:
            hint = "Explicitly cast to the desired type, for example ARRAY[]::integer[]."
            raise SqlError("42P18", "cannot determine type of empty array", hint=hint, position=found.at + 1)
        items = [self.bind(each, scope) for each in found.items]
        with located(found.at):
            items = items if cast_to is None else each_cast(self, items, cast_to)
            common = common_type([item.type for item in items], "ARRAY")
        wanted = tuple(evened(common, [self.wanted(item, common, found.at) for item in items]))
        is_nested = type_of(common).element != 0
        return ArrayOfItems(common if is_nested else array_of(common), wanted, is_nested, width_of(common, wanted))

    def _subscript(self, found: tree.Subscript, scope: Scope) -> Bound:
        chain = [found]
        while isinstance(chain[0].operand, tree.Subscript):
            chain.insert(0, chain[0].operand)
        operand = self.bind(chain[0].operand, scope)
        if operand.type == JSONB:
            return self._member(operand, chain, scope)
        is_byte = operand.type == NAME and len(chain) == 1 and not chain[0].is_slice
        element = CHAR if is_byte else type_of(operand.type).element
        if not element:
            what = f"cannot subscript type {format_type(operand.type)} because it does not support subscripting"
            raise SqlError("42804", what, position=found.at + 1)

        if len(chain) > DIMENSIONS_MAX:
            what = f"number of array dimensions ({len(chain)}) exceeds the maximum allowed ({DIMENSIONS_MAX})"
            raise SqlError("54000", what, position=found.at + 1)

        def place(written: tree.Expression | None, end: int = 0) -> Bound:
            if written is None:
                return Constant(INT4, end)  # of all that there is
            value = self.cast(self.bind(written, scope), INT4, Occasion.ASSIGNMENT)
            if value is None:
                raise SqlError("42804", "array subscript must have type integer", position=written.at + 1)
            return value

        width = width_of(element, [operand])
        if not any(each.is_slice for each in chain):
            function = "name_get_element" if is_byte else "array_get_element"
            return Apply(element, function, (operand, *(place(each.lower) for each in chain)), width)
        ends = []
        for each in chain:  # beside a slice, [3] means [1:3]
            both = [place(each.lower, -(2**31)), place(each.upper, 2**31 - 1)]
            ends += both if each.is_slice else [Constant(INT4, 1), both[0]]
        return Apply(operand.type, "array_get_slice", (operand, *ends), width)

    def _member(self, document: Bound, chain: Sequence[tree.Subscript], scope: Scope) -> Bound:
        """`j['a'][0]` of jsonb."""
        steps: list[Bound] = []
        for each in chain:
            if each.is_slice or each.lower is None:
                raise SqlError("42804", "jsonb subscript does not support slices", position=each.at + 1)
            step = self.bind(each.lower, scope)
            may_be_one = step.type in (UNKNOWN, TEXT, VARCHAR, INT2, INT4)
            found = self.cast(step, TEXT, Occasion.EXPLICIT) if may_be_one else None
            if found is None:
                what = f"subscript type {format_type(step.type)} is not supported"
                raise SqlError("42804", what, position=each.lower.at + 1)
            steps.append(found)
        return Apply(JSONB, "jsonb_extract_path", (document, ArrayOfItems(ARRAY_OF[TEXT], tuple(steps), nested=False)))
