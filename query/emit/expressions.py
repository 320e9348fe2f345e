"""Translate bound expressions to SQLite SQL."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from hashlib import sha256

from query import types
from query.bind.char_padding import CARELESS, is_whole, with_blanks, without_blanks
from query.bound.bound import (
    Aggregated,
    Among,
    Apply,
    ArrayOfItems,
    Bound,
    BoundQuery,
    Choice,
    ColumnOf,
    Constant,
    EachElement,
    Extreme,
    Failing,
    FirstKnown,
    Input,
    IsSame,
    IsWhat,
    Logic,
    Relabel,
    Reread,
    RowOf,
    Sorting,
    Windowed,
)
from query.bound.bound_parts import all_parts, within
from query.bound.routine_calls import CALLS
from query.bound.volatile import VOLATILE, is_volatile, once
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column, ShardedTable, Table
from query.context import interrupts
from query.emit import columns, late_errors
from query.emit.elements import each_element, make_array, reread
from query.emit.fallibility import is_harmless, may_be_repeated, may_fail
from query.emit.functions import ROUTINE, Functions, RequiredFunction, sql_name
from query.emit.literals import literal
from query.errors import SqlError, too_deep
from query.functions.all import find
from query.functions.library import Aggregate, Inline, Rows, Scalar
from query.resolution.refusals import RefusedFunction
from query.resolution.types import type_of
from query.store.columns import compared
from query.store.numerics import SCALE_SIGNS
from query.values.keys import key_of

NATIVE_EQUALITY = "({0} = {1})"

REPEATED_TEXT_MAX = 1024 * 1024


def _repeated(text: str) -> str:
    """It is about to be written twice: nested, that doubles with each level. Raises 54001."""
    if len(text) > REPEATED_TEXT_MAX:
        raise too_deep()
    return text


class Expressions:
    """Emits SQLite SQL for expressions. Subclasses emit aggregates and subqueries.

    Args:
        catalog: The catalog against which the statement was bound.
    """

    def __init__(self, catalog: Catalog) -> None:
        self._streamed: set[int] = set()  # WITH queries that run again each time they are read
        self._catalog = catalog
        self.functions: Functions = {}
        self.inputs = 0
        """The highest number of a parameter."""
        self._nullable: set[int] = set()
        """The relations whose rows an outer join may not have found."""
        self._whole_rows: dict[int, int] = {}  # by source: the width of those whose rows are wanted as one value
        self._marked: set[int] = set()  # those of them that have one more column: `query_splitting.with_mark`
        self._stored: dict[int, Table] = {}  # by source: those whose columns lie in their own forms
        self._catching = ""
        self.has_key_columns = False
        """The statement is for a session, whose sharded tables can look rows up only by their hidden key columns."""

    def composed(self, value: Bound) -> str:
        """Aggregates, windows, and what holds a query."""
        raise NotImplementedError

    def query(self, query: BoundQuery) -> str:
        raise NotImplementedError

    # --- values -----------------------------------------------------------------------------------------------

    def text(self, value: Bound) -> str:
        """The value in its stored form."""
        interrupts.check()
        match value:
            case Constant():
                return literal(value.value)
            case Input():
                self.inputs = max(self.inputs, value.number)
                return f"?{value.number}"
            case ColumnOf():
                return self._column(value)
            case Apply():
                return self._apply(value)
            case Relabel() | Failing():
                return self.text(value.operand)
            case Logic():
                if value.operator == "not":
                    return f"(NOT {self.text(value.operands[0])})"
                may_be_dropped = isinstance(value.operands[-1], Constant) and may_fail(value.operands[0])
                if not may_be_dropped and not any(map(may_fail, value.operands[1:])):
                    return "(" + f" {value.operator.upper()} ".join(map(self.text, value.operands)) + ")"
                return self._in_order(value)
            case IsWhat():
                wanted = {"null": "NULL", "true": "1", "false": "0"}[value.what]
                return f"({self.text(self.bare(value.operand))} IS {'NOT ' if value.negated else ''}{wanted})"
        return self._other(value)

    def condition(self, value: Bound) -> str:
        """The same where it only decides, as in WHERE: SQLite then asks no further than it has to."""
        if not isinstance(value, Logic):
            is_drawn = any(isinstance(part, Apply) and part.function in VOLATILE for part in all_parts(value))
            return f"(+{self.text(value)})" if is_drawn else self.text(value)  # for an index it would be called once
        if value.operator == "not":
            return f"(NOT {self.condition(value.operands[0])})"
        return "(" + f" {value.operator.upper()} ".join(map(self.condition, value.operands)) + ")"

    def _deciding(self, value: Bound, *, wanted: bool = True) -> str:
        """A `condition` that goes on behind a NULL, as PostgreSQL does everywhere but between the terms of WHERE."""
        if not isinstance(value, Logic) or is_harmless(value) or not may_be_repeated(value):
            return self.condition(value)
        if value.operator == "not":
            return f"(NOT {self._deciding(value.operands[0], wanted=not wanted)})"
        if (value.operator == "and") == wanted and not all(map(is_harmless, value.operands[1:])):
            return self._in_order(value)
        operands = (self._deciding(operand, wanted=wanted) for operand in value.operands)
        return "(" + f" {value.operator.upper()} ".join(operands) + ")"

    def _in_order(self, value: Logic) -> str:
        """AND and OR as a value: what the first operand decides, the others cannot spoil by an error."""
        first, *rest = value.operands
        if any(map(is_volatile, value.operands[:-1])):
            second = rest[0] if len(rest) == 1 else replace(value, operands=tuple(rest))
            return self.text(once(lambda known: replace(value, operands=(known, second)), first))
        found = self.text(value.operands[-1])
        test, result = ("NOT {}", 0) if value.operator == "and" else ("{}", 1)
        for operand in reversed(value.operands[:-1]):
            decides = _repeated(self.condition(operand))
            both = f"{self.text(operand) if isinstance(operand, Logic) else decides} {value.operator.upper()} {found}"
            found = f"(CASE WHEN {test.format(decides)} THEN {result} ELSE ({both}) END)"
        return found

    def _other(self, value: Bound) -> str:
        match value:
            case Choice():
                branches = (f"WHEN {self._deciding(when)} THEN {self.text(then)}" for when, then in value.branches)
                default = "" if value.default is None else f" ELSE {self.text(value.default)}"
                return f"(CASE {' '.join(branches)}{default} END)"
            case FirstKnown():
                items = [self.text(item) for item in value.items]
                return f"coalesce({', '.join(items)})" if len(items) > 1 else items[0]
            case Extreme():
                return self._extreme(value)
            case IsSame():
                return f"({self.key(value.left)} IS {self.key(value.right)})"
            case Among():
                items = [self.key(item) for item in value.items]
                return f"({self.key(value.operand)} IN ({', '.join(items)}))"
            case Reread():
                kind = Scalar(reread(value.operand.type, value.operand.typmod, value.type), momentary=True)
                return self.call(
                    f"reread {value.operand.type} {value.operand.typmod} {value.type}", kind, [value.operand]
                )
            case EachElement():
                kind = Scalar(each_element(value), momentary=True)
                # The connection keeps it by its name, also for other statements.
                cast = sha256(repr((value.operand.type, value.cast)).encode()).hexdigest()
                return self.call(f"elements {cast}", kind, [value.operand])
            case ArrayOfItems():
                kind = Scalar(make_array(value.nested), strict=False)
                return self.call(f"array {value.nested}", kind, value.items)
            case RowOf():
                return self._row(value)
        return self.composed(value)

    def sequence_row(self, number: int) -> str:
        """Return the query for a sequence's one row. The session's uncommitted state overrides the stored one."""
        private = self.implementation("private_sequence_state")
        assert isinstance(private, Scalar)
        value, is_called = (
            self.call("private_sequence_state", private, [Constant(types.INT8, number), Constant(types.INT8, field)])
            for field in (0, 1)
        )
        columns = f"coalesce({value}, value) AS c1, 0 AS c2, coalesce({is_called}, is_called) AS c3"
        return f"SELECT {columns} FROM (SELECT 1) LEFT JOIN sequences ON oid = {number}"

    def _row(self, value: RowOf) -> str:
        names = value.names or tuple(f"f{place}" for place in range(1, len(value.items) + 1))
        items = map(with_blanks, value.items)
        named = (part for name, item in zip(names, items, strict=True) for part in (Constant(types.TEXT, name), item))
        construct = self.implementation("construct_record")
        assert isinstance(construct, Scalar), "the library has it so"
        made = self.call("construct_record", construct, tuple(named))
        if value.source not in self._nullable:
            return made
        if value.source in self._stored:
            is_missing = f"r{value.source}._id IS NULL"
        elif value.source in self._marked:
            is_missing = f"{self.raw(ColumnOf(types.INT8, value.source, self._whole_rows[value.source] + 1))} IS NULL"
        else:
            is_missing = " AND ".join(f"{self.text(item)} IS NULL" for item in value.items) or "0"
        return f"(CASE WHEN {is_missing} THEN NULL ELSE {made} END)"

    def _column(self, value: ColumnOf) -> str:
        raw = self.raw(value)
        column = self._definition(value)
        if column is None or column.type != types.NUMERIC:
            return raw
        digits = columns.scale(column)
        if digits is None:
            return self.named("text_of", columns.TEXT_OF, raw)
        return self.named("unscaled", columns.UNSCALED, raw, str(digits))

    def raw(self, value: ColumnOf) -> str:
        """A column as it lies there."""
        name = stored_name(value.column)
        return f"r{value.source}.{name}" if value.source else name

    def _definition(self, value: Bound) -> Column | None:
        """The column of a stored table that this is; None: it is something else."""
        if not isinstance(value, ColumnOf) or value.column <= 0 or value.source not in self._stored:
            return None
        return self._stored[value.source].columns[value.column - 1]

    def _key_column(self, source: int, column: Column) -> str | None:
        """Return the hidden column with the `compared` form of this one, if the relation has it."""
        table = self._stored[source]
        is_virtual = self.has_key_columns and isinstance(table, ShardedTable) and self._catalog.entry_of(table.oid)
        return f"r{source}.k{column.number}" if is_virtual and compared(column, "") else None

    def _extreme(self, value: Extreme) -> str:
        """SQLite's `max` of several values is NULL if one of them is."""
        if is_volatile(value):
            return self.text(once(lambda *items: replace(value, items=items), *value.items))
        items = [self.text(item) for item in value.items]
        if len(items) == 1:
            return items[0]
        key = self.key_of("v", value.type, value.typmod)
        if all(map(_is_known, value.items)) and key == "v":
            return f"{'max' if value.greatest else 'min'}({', '.join(items)})"
        # Beside a NULL, SQLite passes over an operand that has a query in it, and so over its errors.
        if may_fail(value):
            chosen = Scalar(partial(_extreme_of, value.type, value.greatest), strict=False)
            return self.named(f"extreme {value.type} {value.greatest}", chosen, *items)
        is_short = len(items) == 2 and all(map(self._is_plain, value.items))
        if is_short or (key == "v" and _is_small(value)) or any(map(_has_to_stay, all_parts(value))):
            return self._extreme_in_place(value, items)
        rows = " UNION ALL ".join(f"SELECT {item} AS v" for item in items)
        direction = " DESC" if value.greatest else ""
        return f"(SELECT v FROM ({rows}) WHERE v IS NOT NULL ORDER BY {key}{direction} LIMIT 1)"

    def _extreme_in_place(self, value: Extreme, items: Sequence[str]) -> str:
        """The first that no later one beats."""
        keys = [self.key_of(_repeated(item), value.type, value.typmod) for item in items]
        beats = ">" if value.greatest else "<"
        branches = []
        for place, item in enumerate(items):
            unbeaten = "".join(f" AND ({key} {beats} {keys[place]}) IS NOT 1" for key in keys[place + 1 :])
            branches.append(f"WHEN {item} IS NOT NULL{unbeaten} THEN {item}")
        return f"(CASE {' '.join(branches)} END)"

    # --- functions --------------------------------------------------------------------------------------------

    def named(self, name: str, does: Scalar | Aggregate, *arguments: str) -> str:
        """A call of a function of this program."""
        called = sql_name(name)
        self.functions.setdefault(called, RequiredFunction(called, does))
        return f"{called}({', '.join(arguments)})"

    def call(self, name: str, does: Scalar | Aggregate, arguments: Sequence[Bound]) -> str:
        """A call of a function of the library."""
        told = tuple(argument.type for argument in arguments) if does.typed else ()
        if self._catching and isinstance(does, Scalar):
            name = f"{name} {self._catching}"
            does = late_errors.catching(does, keeps=self._catching == late_errors.ERROR_OF)
        called = sql_name(name, told)
        self.functions.setdefault(called, RequiredFunction(called, does, told))
        return f"{called}({', '.join(map(self.text, arguments))})"

    def implementation(self, function: str) -> Inline | Scalar | Aggregate | Rows:
        """What the library has of this name; 0A000 if it has nothing."""
        found = find(function)
        if found is None:
            raise RefusedFunction(function)
        return found

    @contextmanager
    def catching(self, function: str) -> Iterator[None]:
        """What is written meanwhile stands within this function of `late_errors`; "": within none."""
        around, self._catching = self._catching, function
        try:
            yield
        finally:
            self._catching = around

    def _late(self, value: Apply) -> str:
        if value.function == late_errors.RAISED:
            return self.call(value.function, late_errors.RAISE, value.arguments)
        with self.catching(value.function):
            texts = list(map(self.text, value.arguments))
        is_value = value.function == late_errors.OR_NULL
        return texts[0] if is_value else self.named(value.function, late_errors.TAKE, *texts)

    def _apply(self, value: Apply) -> str:
        if value.function in (late_errors.OR_NULL, late_errors.ERROR_OF, late_errors.RAISED):
            return self._late(value)
        if value.function in CALLS:
            return self.named(value.function, ROUTINE, *map(self.text, value.arguments))
        if (comparison := self._compared_as_stored(value)) is not None:
            return comparison
        if value.function in CARELESS:
            value = replace(value, arguments=tuple(map(self.bare, value.arguments)))
        found = self.implementation(value.function)
        if isinstance(found, Scalar):
            return self.call(value.function, found, value.arguments)
        if not isinstance(found, Inline):
            raise RefusedFunction(value.function, " in this position")
        if found.otherwise is None:
            if found.text.count("{") <= len(value.arguments):
                return found.text.format(*map(self.text, value.arguments))
            if is_volatile(value):
                return self.text(once(lambda *known: replace(value, arguments=known), *value.arguments))
            return found.text.format(*map(_repeated, map(self.text, value.arguments)))
        if not all(map(self._is_plain, value.arguments)):
            return self.call(value.function, found.otherwise, value.arguments)
        otherwise = ""
        if "{otherwise}" in found.text:
            otherwise = self.call(value.function, found.otherwise, value.arguments)
        return found.text.format(*map(self.text, value.arguments), otherwise=otherwise)

    def _is_plain(self, value: Bound) -> bool:
        """Whether it costs nothing to have the same text several times."""
        while isinstance(value, Relabel):
            value = value.operand
        return isinstance(value, Constant | Input) or (isinstance(value, ColumnOf) and value.type != types.NUMERIC)

    # --- what is compared -------------------------------------------------------------------------------------

    def _compared_as_stored(self, value: Apply) -> str | None:
        """A stored numeric beside a constant or a parameter: the other one is brought to its form. None: no such."""
        operator = columns.COMPARISONS.get(value.function)
        if operator is None:
            return None
        left, right = value.arguments
        if self._definition(left) is None and self._definition(right) is not None:
            left, right, operator = right, left, columns.EXCHANGED[operator]
        column = self._definition(left)
        if column is None:
            return f"({self.key(left)} {operator} {self.key(right)})"
        assert isinstance(left, ColumnOf), "only columns have a definition"
        digits = columns.scale(column)
        other = self._definition(right)
        if digits is not None and other is not None and columns.scale(other) == digits and isinstance(right, ColumnOf):
            return f"({self.raw(left)} {operator} {self.raw(right)})"
        if digits is None or not isinstance(right, Constant | Input):
            return f"({self.key(left)} {operator} {self.key(right)})"
        if isinstance(right, Constant) and isinstance(right.value, str):
            return f"({self.raw(left)} {operator} {literal(columns.bound(right.value, digits, operator))})"
        wanted = self.named("bound", columns.BOUND, self.text(right), str(digits), literal(operator))
        return f"({self.raw(left)} {operator} {wanted})"

    def bare(self, value: Bound) -> Bound:
        """The same, but a char has no blanks at its end."""
        return without_blanks(value, self._definition)

    def key(self, value: Bound) -> str:
        """What is equal, and sorts, as the value does."""
        column = self._definition(value)
        if isinstance(value, ColumnOf) and column is not None and column.type == types.NUMERIC:
            if columns.scale(column) is None:
                return self._key_column(value.source, column) or f"rtrim({self.raw(value)}, {literal(SCALE_SIGNS)})"
            return self.named("numeric_key", columns.KEY, self.text(value))
        if isinstance(value, ColumnOf) and column is not None and column.type == types.CITEXT:
            return self._key_column(value.source, column) or compared(column, self.raw(value))
        if value.type == types.BPCHAR:
            return self.text(self.bare(value))
        return self.key_of(self.text(value), value.type, value.typmod)

    def key_of(self, text: str, type_: int, typmod: int) -> str:
        """The same for a text of which no more than the type is known."""
        if type_ == types.NUMERIC:
            return self.named("numeric_key", columns.KEY, text)
        if is_whole(type_, typmod):
            return f"rtrim({text})"
        if type_ == types.CITEXT:
            return compared(Column(0, "", type_), text)
        if type_ == types.INTERVAL:
            return f"substr({text}, 1, 16)"
        if type_ in (types.JSONB, types.RECORD) or type_of(type_).element:
            return self.named(f"key {type_}", Scalar(key_of(type_)), text)
        if type_ == types.JSON:
            raise SqlError("42883", "could not identify an equality operator for type json")
        return text

    def sorting(self, keys: Sequence[Sorting]) -> str:
        """What stands behind ORDER BY; "" without keys. SQLite takes NULL for the smallest of all."""
        return ", ".join(self.sorting_key(key, self._sorted(key.expression)) for key in keys)

    def sorting_key(self, key: Sorting, text: str) -> str:
        """One of them, whose expression is this text."""
        if isinstance(key.expression, Constant):
            text = "NULL"  # a number would be a column's
        direction = " DESC" if key.descending else ""
        is_known = isinstance(key.expression, ColumnOf) and key.expression.not_null
        if is_known or key.nulls_first != key.descending:
            return text + direction
        return f"{text}{direction} NULLS {'FIRST' if key.nulls_first else 'LAST'}"

    def _sorted(self, value: Bound) -> str:
        if columns.scale(self._definition(value)) is not None and isinstance(value, ColumnOf):
            return self.raw(value)
        return self.key(value)


def stored_name(column: int) -> str:
    """What a table's column is called in SQLite, by its number; 0 is that of the row, -1 its stamp."""
    return f"c{column}" if column > 0 else "_stamp" if column else "_id"


def _extreme_of(type_: int, greatest: bool, *values: types.Value) -> types.Value:
    known = [value for value in values if value is not None]
    return (max if greatest else min)(known, key=key_of(type_), default=None)


def _is_small(value: Extreme) -> bool:
    """Whether its items may be written several times: SQLite would put a query off behind what it is to guard."""
    return len(value.items) <= 3 and not within(value.items, Extreme) and not within(value.items, BoundQuery)


def _has_to_stay(part: Bound) -> bool:
    """Whether a query around it would take it for an aggregate of its own, or compute it once for all rows."""
    return isinstance(part, Aggregated | Windowed) or (isinstance(part, Apply) and part.function == "value_aside")


def _is_known(value: Bound) -> bool:
    """Whether it is never NULL."""
    if isinstance(value, Constant):
        return value.value is not None
    return isinstance(value, ColumnOf) and value.not_null
