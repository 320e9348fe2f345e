"""Emit SQLite SQL for aggregates, window functions and subquery expressions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgpack

from query import types
from query.bind.char_padding import PADDED, is_whole
from query.bound.bound import (
    Aggregated,
    Apply,
    ArrayOfRows,
    Bound,
    BoundQuery,
    BoundSelect,
    Choice,
    ColumnOf,
    CommonScan,
    ComparedWith,
    ComparedWithItems,
    Constant,
    Grouped,
    HasRows,
    Logic,
    OnlyValue,
    Relabel,
    Windowed,
)
from query.bound.bound_parts import all_parts, within
from query.bound.volatile import VOLATILE, is_volatile
from query.context import interrupts
from query.emit import columns
from query.emit.elements import make_array
from query.emit.expressions import NATIVE_EQUALITY, Expressions
from query.emit.fallibility import may_fail
from query.emit.functions import RequiredFunction, calls_volatile, sql_name
from query.emit.guards import fetched_first
from query.emit.late_errors import within_frames
from query.emit.lazy_calls import is_correlated
from query.emit.scaled import COMPUTED, POWER_MAX, SCALED, ScaledInteger, combined
from query.emit.side_effects import has_effects
from query.errors import SqlError, unsupported
from query.functions.aggregates import HIGH, LOW
from query.functions.all import find
from query.functions.library import Aggregate, Inline, Rows, Scalar
from query.resolution.refusals import RefusedFunction
from query.resolution.types import type_of
from query.store.numerics import scaled
from query.types import Value

WINDOW_FUNCTIONS = {
    "window_row_number": "row_number",
    "window_rank": "rank",
    "window_dense_rank": "dense_rank",
    "window_percent_rank": "percent_rank",
    "window_cume_dist": "cume_dist",
    "window_ntile": "ntile",
    "window_lag": "lag",
    "window_lag_with_offset": "lag",
    "window_lag_with_offset_and_default": "lag",
    "window_lead": "lead",
    "window_lead_with_offset": "lead",
    "window_lead_with_offset_and_default": "lead",
    "window_first_value": "first_value",
    "window_last_value": "last_value",
    "window_nth_value": "nth_value",
}
"""SQLite's own do the same."""


FEW_ITEMS = 50


def _too_many() -> Value:
    raise SqlError("21000", "more than one row returned by a subquery used as an expression")


def _late_ntile() -> Value:
    raise unsupported("ntile with an argument that is NULL in the first row but not in every row")


def _packed(*values: Value) -> bytes:
    found: bytes = msgpack.packb(values)
    return found


PACKED = Scalar(_packed, strict=False)
"""Several values as one."""

LATE_NTILE = Scalar(_late_ntile, constant=False)
TOO_MANY = Scalar(_too_many, constant=False)


class Aggregates(Expressions):
    """Emits aggregates, window functions and subquery expressions."""

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)  # type: ignore[arg-type]
        self.system: set[str] = set()
        """System tables that the statement reads."""
        self._drawing: dict[int, tuple[int, Aggregated]] = {}  # volatile ones by identity, with a number each

    def composed(self, value: Bound) -> str:
        match value:
            case Aggregated():
                with self.catching(""):  # a group fails by its rows, whichever frames it is in
                    return self._aggregate(value, "")
            case Windowed():
                return self._window(value)
            case Grouped():
                return "0"  # without grouping sets all rows are grouped by all of them
            case HasRows() | OnlyValue() | ArrayOfRows():
                text = self._subquery(value)
                return f"({_once(f'SELECT {text} AS c1')})" if self._must_run_once(value.query, text) else text
            case ComparedWith():
                return self._compared(value)
            case ComparedWithItems():
                return self._compared_with_items(value)
        raise unsupported(f"an expression of kind {type(value).__name__} in this position")

    # --- aggregates -------------------------------------------------------------------------------------------

    def _aggregate(self, value: Aggregated, over: str) -> str:
        found = find(value.function)
        if not isinstance(found, Aggregate):
            raise RefusedFunction(value.function)
        filtered = "" if value.filter is None else f" FILTER (WHERE {self.condition(value.filter)})"
        if is_volatile(value):  # SQLite computes those once that look the same
            number = self._drawing.setdefault(id(value), (len(self._drawing) + 1, value))[0]
            filtered = f"{filtered[:-1]} AND {number} > 0)" if filtered else f" FILTER (WHERE {number} > 0)"
        if over and value.filter is not None and any(map(may_fail, value.arguments)) and not is_volatile(value.filter):
            guarded = (Choice(each.type, ((value.filter, each),), None, each.typmod) for each in value.arguments)
            value = replace(value, arguments=tuple(guarded))  # SQLite computes them for all rows
        if value.distinct and not over:
            return self._distinct_aggregate(value, found) + filtered
        in_parts = not is_volatile(value)  # each part would call it anew
        if in_parts and (scaled := self._scaled_aggregate(value, filtered + over)) is not None:
            return scaled
        if in_parts and not over and (computed := self._computed_aggregate(value)) is not None:
            return computed
        order = f" ORDER BY {self.sorting(value.order)}" if value.order else ""
        texts = [self.text(argument) for argument in value.arguments]
        if in_parts and found.parts:
            assert found.finish is not None, "parts are put together"
            parts = (f"{_with(part, texts, '', order)}{filtered}{over}" for part in found.parts)
            return self.named(f"{value.function} finish", found.finish, *parts)
        if found.text and not (over and "group_concat" in found.text):  # SQLite's is wrong about empty texts then
            return _with(found.text, texts, "", order) + filtered + over
        types = tuple(argument.type for argument in value.arguments) if found.typed else ()
        called = sql_name(value.function + (" over" if over else ""), types)
        self.functions.setdefault(called, RequiredFunction(called, found, types, framed=bool(over)))
        return f"{called}({', '.join(texts)}{order}){filtered}{over}"

    def _scaled_aggregate(self, value: Aggregated, clauses: str) -> str | None:
        """Of a column that has scaled numbers; None: it is something else."""
        found = SCALED.get(value.function)
        column = value.arguments[0] if found else None
        digits = columns.scale(self._definition(column)) if column is not None else None
        if found is None or digits is None or not isinstance(column, ColumnOf):
            return None
        assert found.finish is not None, "parts are put together"
        parts = [part.format(self.raw(column)) + clauses for part in found.parts]
        return self.named(f"{value.function} scaled", found.finish, *parts, str(digits))

    def _computed_aggregate(self, value: Aggregated) -> str | None:
        """A sum, or an average, of what whole numbers do for; None: it is something else."""
        finish = COMPUTED.get(value.function)
        whole = self._whole(value.arguments[0]) if finish is not None else None
        if finish is None or whole is None or not whole.columns:
            return None
        wanted = "" if value.filter is None else f"{self.condition(value.filter)} AND "
        exact = f" FILTER (WHERE {wanted}{whole.is_exact})"
        parts = [part.format(whole.text) + exact for part in (HIGH, LOW)]
        text = self.text(value.arguments[0])
        summed = find("sum(numeric)")
        assert isinstance(summed, Aggregate), "it is there"
        parts.append(f"{self.named('sum(numeric)', summed, text)} FILTER (WHERE {wanted}NOT ({whole.is_exact}))")
        parts.append(str(whole.digits))
        if value.function == "avg(numeric)":
            parts.append(f"count({whole.text})" + (f" FILTER (WHERE {wanted[:-5]})" if wanted else ""))
        return self.named(f"{value.function} computed", finish, *parts)

    def _whole(self, value: Bound) -> ScaledInteger | None:
        """A numeric in whole numbers, if it is made of columns that have them."""
        match value:
            case Constant(types.NUMERIC, str(number)) if number[-1].isdigit() and len(number) < POWER_MAX:
                fraction = number.partition(".")[2]
                return ScaledInteger(str(scaled(number, len(fraction))), len(fraction))
            case ColumnOf():
                digits = columns.scale(self._definition(value))
                text = self.raw(value)
                return None if digits is None or digits < 0 else ScaledInteger(text, digits, frozenset([text]))
            case Apply(arguments=(left, right)) if value.type == types.NUMERIC:
                first, second = self._whole(left), self._whole(right)
                return None if first is None or second is None else combined(value.function, first, second)
        return None

    def _distinct_aggregate(self, value: Aggregated, found: Aggregate) -> str:
        """Of values that differ: by SQLite if it knows what is equal, else by their keys, which come last."""
        texts = [self.text(argument) for argument in value.arguments]
        keys = [self.key(argument) for argument in value.arguments]
        if found.text and len(texts) == 1 and (keys == texts or value.function == "count(any)"):
            return _with(found.text, keys, "DISTINCT ", "")
        if any(map(is_volatile, value.arguments)):
            raise unsupported("this aggregate with DISTINCT over a volatile function")
        if found.make is None:
            found = Aggregate(_Joined)  # string_agg, the only one of several arguments that is SQLite's own
        key = keys[0] if len(keys) == 1 else self.named("packed", PACKED, *keys)
        types = tuple(argument.type for argument in value.arguments) if found.typed else ()
        called = sql_name(f"{value.function} distinct", types)
        self.functions.setdefault(called, RequiredFunction(called, found, types, distinct=True))
        order = self.sorting(value.order) or ", ".join(f"{each} NULLS LAST" for each in keys)
        return f"{called}({', '.join(texts)}, {key} ORDER BY {order})"

    def _window(self, value: Windowed) -> str:
        if (lazy := fetched_first(value) or within_frames(value)) is not None:
            return self.text(lazy)
        parts = []
        if value.partition:
            parts.append("PARTITION BY " + ", ".join(map(self.key, value.partition)))
        if value.order:
            parts.append("ORDER BY " + self.sorting(value.order))
        if value.unit and value.start is not None and value.end is not None and value.call.function != "window_ntile":
            ends = []
            for end in (value.start, value.end):
                offset = "" if end.offset is None else f"{self.text(end.offset)} "
                ends.append(offset + end.kind.upper())
            parts.append(f"{value.unit.upper()} BETWEEN {' AND '.join(ends)}")
            if value.exclude:
                parts.append(f"EXCLUDE {value.exclude.upper()}")
        over = f" OVER ({' '.join(parts)})"
        if isinstance(value.call, Aggregated):
            return self._aggregate(value.call, over)
        function = WINDOW_FUNCTIONS.get(value.call.function)
        if function is None:
            raise RefusedFunction(value.call.function)
        return self._window_function(function, value.call.arguments, over)

    def _window_function(self, function: str, arguments: Sequence[Bound], over: str) -> str:
        """SQLite's do not give NULL for a number that is NULL, and its `lag` sees no further than one row ahead."""
        texts, place = list(map(self.text, arguments)), 0 if function == "ntile" else 1
        match arguments[place : place + 1]:
            case []:
                return f"{function}({', '.join(texts)}){over}"
            case [Constant(value=int(known))] if known >= 0:
                return f"{function}({', '.join(texts)}){over}"
        number, sign = texts[place], "-" if function == "lag" else ""
        texts[place] = f"{sign}coalesce({number}, 1)"
        if function == "ntile":  # the first row's number counts
            late = f"WHEN {number} IS NOT NULL THEN {self.named('late ntile', LATE_NTILE)}"
            return f"(CASE WHEN first_value({number}){over} IS NOT NULL THEN ntile({texts[0]}){over} {late} END)"
        return f"(CASE WHEN {number} IS NOT NULL THEN {'lead' if sign else function}({', '.join(texts)}){over} END)"

    # --- queries in expressions -------------------------------------------------------------------------------

    def _subquery(self, value: HasRows | OnlyValue | ArrayOfRows) -> str:
        match value:
            case HasRows() if value.query.offset is not None:  # SQLite would drop a DISTINCT
                return f"(EXISTS (SELECT 1 FROM ({self.query(value.query)})))"
            case HasRows() if has_effects(value.query):  # without OFFSET, SQLite may make a join and repeat them
                return f"(EXISTS ({self.query(replace(value.query, offset=Constant(types.INT8, 0)))}))"
            case HasRows():
                return f"(EXISTS ({self.query(_without_columns(value.query))}))"
            case OnlyValue():
                return self._only(value.query)
            case ArrayOfRows():
                return self._array(value.query)

    def _must_run_once(self, query: BoundQuery, text: str) -> bool:
        """Return whether a subquery is uncorrelated, and a second run could differ or repeat a side effect."""
        is_streamed = self._streamed and any(each.common in self._streamed for each in within(query, CommonScan))
        return bool(is_streamed or calls_volatile(text)) and not is_correlated(query)

    def _only(self, query: BoundQuery) -> str:
        """SQLite takes the first row, and says nothing of others."""
        body = query.body
        if isinstance(body, BoundSelect) and _has_one_row(body):
            return f"({self.query(query)})"
        many = self.named("too many rows", TOO_MANY)
        rows = f"SELECT c1 FROM ({self.query(query)}) LIMIT 2"
        return f"(SELECT CASE WHEN count(*) > 1 THEN {many} ELSE max(c1) END FROM ({rows}))"

    def _array(self, query: BoundQuery) -> str:
        made = Aggregate(_Collected, strict=False)
        called = self.named("collect", made, "c1")
        return f"(SELECT {called} FROM ({self.query(query)}))"

    def _compared(self, value: ComparedWith) -> str:
        rows = self.query(value.query)
        if self._must_run_once(value.query, rows):
            rows = _once(rows)
        if not value.all and (wanted := self._looked_for(value)) is not None:
            wholes = [is_whole(each.type, each.typmod) for each in value.query.outputs]
            if any(wholes):
                keys = (f"rtrim(c{place})" if whole else f"c{place}" for place, whole in enumerate(wholes, 1))
                rows = f"SELECT {', '.join(keys)} FROM ({rows})"
            return f"({wanted} IN ({rows}))"
        _refuse_volatile(value.condition)
        name = f"r{value.source}"  # SQLite computes a materialized query only once, unless it is correlated
        condition = f"WITH {name} AS MATERIALIZED ({rows}) SELECT {self.text(value.condition)} AS v FROM {name}"
        return _summed(condition, value.all)

    def _looked_for(self, value: ComparedWith | ComparedWithItems) -> str | None:
        """What is looked for among the rows, if it is compared with them as they are by SQLite's own equality."""
        condition = value.condition
        pairs = condition.operands if isinstance(condition, Logic) and condition.operator == "and" else (condition,)
        found = []
        for place, pair in enumerate(pairs, 1):
            if not isinstance(pair, Apply) or len(pair.arguments) != 2:
                return None
            equality, (left, right) = find(pair.function), pair.arguments
            while isinstance(right, Relabel):
                right = right.operand
            is_column = isinstance(right, ColumnOf) and right.source == value.source and right.column == place
            if not is_column or not isinstance(equality, Inline) or equality.text != NATIVE_EQUALITY:
                return None
            found.append(self.text(self.bare(left)))
        return found[0] if len(found) == 1 else f"({', '.join(found)})"

    def _compared_with_items(self, value: ComparedWithItems) -> str:
        _refuse_volatile(value.array)
        if not value.all and (wanted := self._looked_for(value)) is not None:
            one = "rtrim(c1)" if value.array.type in PADDED else "c1"
            if isinstance(value.array, Constant) and 0 < len(items := _items_or_null(value.array.value)) <= FEW_ITEMS:
                known = (self.bare(Constant(type_of(value.array.type).element, item)) for (item,) in items)
                return f"({wanted} IN ({', '.join(map(self.text, known))}))"
            called = sql_name("items or null")  # SQLite finds these by an index
            self.functions.setdefault(
                called, RequiredFunction(called, Rows(_items_or_null, ("c1",), strict=False), arity=1)
            )
            return f"({wanted} IN (SELECT {one} FROM {called}({self.text(value.array)})))"
        _refuse_volatile(value.condition)
        if (each := _one_by_one(value)) is not None:
            return f"(+{self.text(each)})"  # as one term: of `a = 1 AND a = 2` SQLite would compute no row
        called = sql_name("items of an array")
        self.functions.setdefault(called, RequiredFunction(called, Rows(_items, ("c1",)), arity=1))
        rows = f"{called}({self.text(value.array)}) AS r{value.source}"
        condition = f"SELECT {self.text(value.condition)} AS v FROM {rows}"
        found = _summed(condition, value.all)
        return f"(CASE WHEN {self.text(value.array)} IS NULL THEN NULL ELSE {found} END)"


def _without_columns(query: BoundQuery) -> BoundQuery:
    """Drop the `*` of `EXISTS (SELECT * ...)`, because a sharded table would fetch every column that is named."""
    body = query.body
    if not isinstance(body, BoundSelect) or body.is_grouped or body.distinct or body.distinct_on or query.order:
        return query
    if len(body.targets) < 2 or not all(isinstance(target, ColumnOf) for target in body.targets):
        return query
    return replace(query, body=replace(body, targets=body.targets[:1]), outputs=query.outputs[:1])


def _one_by_one(value: ComparedWithItems) -> Bound | None:
    """With a few constants, as AND or OR: SQLite would put a query off behind the conditions that it is to guard."""
    items = _items_or_null(value.array.value) if isinstance(value.array, Constant) else []
    match value.condition:
        case Apply(arguments=(ColumnOf() as wanted, ColumnOf() as one)) as test if 0 < len(items) <= FEW_ITEMS:
            if one.source == value.source and not may_fail(test):
                tests = (replace(test, arguments=(wanted, Constant(one.type, item))) for (item,) in items)
                return Logic("and" if value.all else "or", tuple(tests))
    return None


def _refuse_volatile(value: Bound) -> None:
    """SQLite would call it for each item, or once for all rows. What a query of its own calls is that one's matter."""
    if any(isinstance(part, Apply) and part.function in VOLATILE for part in all_parts(value)):
        raise unsupported("a volatile function in this ANY or ALL comparison")


def _has_one_row(body: BoundSelect) -> bool:
    """Whether it has no more, whatever the tables hold."""
    if body.rows is not None or body.groups is not None:
        return False
    return body.source is None or (body.is_grouped and not body.group)


def _summed(conditions: str, every: bool) -> str:
    """Whether one of these is true, or all are; NULL where one that is not known decides."""
    if every:
        case = "CASE WHEN min(v) = 0 THEN 0 WHEN count(*) > count(v) THEN NULL ELSE 1 END"
    else:
        case = "CASE WHEN max(v) = 1 THEN 1 WHEN count(*) > count(v) THEN NULL ELSE 0 END"
    return f"(SELECT {case} FROM ({conditions}))"


def _with(text: str, arguments: list[str], distinct: str, order: str) -> str:
    """One of SQLite's own aggregates, with DISTINCT and ORDER BY in its brackets."""
    opened = text.index("(") + 1
    called = text[opened:].format(*arguments)  # the rest is a client's: braces in it are braces
    return f"{text[:opened]}{distinct}{called[:-1]}{order})" if distinct or order else text[:opened] + called


def _items(array: Value) -> list[tuple[Value, ...]]:
    assert isinstance(array, bytes), "the stored form of arrays"
    return [(element,) for element in interrupts.checked(msgpack.unpackb(array)[1])]


def _items_or_null(array: Value) -> list[tuple[Value, ...]]:
    """Nothing is known of what is compared with the items of NULL, as with one NULL."""
    return [(None,)] if array is None else _items(array)


class _Joined:
    """Accumulator for `string_agg(DISTINCT …)`."""

    def __init__(self) -> None:
        self._text: str | None = None

    def step(self, text: Value, separator: Value) -> None:
        self._text = str(text) if self._text is None else f"{self._text}{separator or ''!s}{text!s}"

    def final(self) -> Value:
        return self._text


class _Collected:
    """Accumulator that collects the rows of ARRAY(SELECT …) into an array."""

    def __init__(self) -> None:
        self._items: list[Value] = []

    def step(self, *arguments: Value) -> None:
        self._items.append(arguments[0])

    def final(self) -> Value:
        return make_array(nested=False)(*self._items)


def _once(rows: str) -> str:
    """Make a query run once, even if SQLite copies its condition into subqueries or the arms of a view."""
    return f"WITH once AS MATERIALIZED ({rows}) SELECT * FROM once"
