"""Print bound expressions for EXPLAIN. The text is for people: it resembles SQL but is not meant to be parsed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cache

from query import types
from query.bound import bound
from query.bound.bound import Aggregated, Apply, Bound, ColumnOf, Constant, Sorting
from query.catalog.definitions import Table
from query.context.settings import Settings
from query.resolution.tables import table as listing
from query.resolution.types import format_type
from query.values.codecs import codec_of

ITEMS_MAX = 10
CONSTANT_CHARACTERS_MAX = 100

_NUMBERS = (types.INT2, types.INT4, types.INT8, types.NUMERIC, types.FLOAT4, types.FLOAT8)


class Describer:
    """Formats expressions over one sharded table's columns as text for EXPLAIN."""

    def __init__(self, table: Table, settings: Settings) -> None:
        self._table, self._settings = table, settings

    def column(self, number: int) -> str:
        return self._table.columns[number - 1].name if number > 0 else "xmin" if number else "ctid"

    def listed(self, values: Sequence[Bound]) -> str:
        return abridged([self.text(value) for value in values[:ITEMS_MAX]], len(values))

    def order(self, keys: Iterable[Sorting]) -> str:
        def one(key: Sorting) -> str:
            nulls = "" if key.nulls_first == key.descending else " NULLS FIRST" if key.nulls_first else " NULLS LAST"
            return f"{self.text(key.expression)}{' DESC' * key.descending}{nulls}"

        return ", ".join(map(one, keys))

    def text(self, value: Bound) -> str:
        match value:
            case Constant():
                return self._constant(value)
            case bound.Input():
                return f"${value.number}"
            case ColumnOf():
                return self.column(value.column)
            case Apply():
                return self._call(value)
            case Aggregated():
                return self._aggregate(value)
            case bound.Relabel():
                return self.text(value.operand)
            case bound.Reread() | bound.EachElement():
                return f"{self.text(value.operand)}::{format_type(value.type)}"
            case bound.Logic("not", (operand,)):
                return f"(NOT {self.text(operand)})"
            case bound.Logic():
                return "(" + f" {value.operator.upper()} ".join(map(self.text, value.operands)) + ")"
            case bound.IsWhat():
                return f"({self.text(value.operand)} IS {'NOT ' * value.negated}{value.what.upper()})"
            case bound.IsSame():
                return f"({self.text(value.left)} IS NOT DISTINCT FROM {self.text(value.right)})"
            case bound.Among():
                return f"({self.text(value.operand)} IN ({self.listed(value.items)}))"
        return self._other(value)

    def _other(self, value: Bound) -> str:
        match value:
            case bound.ComparedWithItems(Apply(function=function, arguments=(left, _))) if function in _operators():
                word = "ALL" if value.all else "ANY"
                return f"({self.text(left)} {_operators()[function]} {word} ({self.text(value.array)}))"
            case bound.Choice():
                branches = " ".join(f"WHEN {self.text(when)} THEN {self.text(then)}" for when, then in value.branches)
                return f"CASE {branches}{f' ELSE {self.text(value.default)}' if value.default else ''} END"
            case bound.FirstKnown():
                return f"COALESCE({self.listed(value.items)})"
            case bound.Extreme():
                return f"{'GREATEST' if value.greatest else 'LEAST'}({self.listed(value.items)})"
            case bound.ArrayOfItems():
                return f"ARRAY[{self.listed(value.items)}]"
            case bound.RowOf():
                return f"ROW({self.listed(value.items)})"
        return "(...)"

    def _constant(self, value: Constant) -> str:
        if value.value is None:
            return "NULL"
        if value.type == types.BOOL:
            return "true" if value.value else "false"
        text = codec_of(value.type).write_text(value.value, value.typmod, self._settings)
        if len(text) > CONSTANT_CHARACTERS_MAX:
            text = f"{text[:CONSTANT_CHARACTERS_MAX]}..."
        return text if value.type in _NUMBERS else "'" + text.replace("'", "''") + "'"

    def _call(self, value: Apply) -> str:
        texts = list(map(self.text, value.arguments))
        if (sign := _operators().get(value.function)) and len(texts) in (1, 2):
            return f"({texts[0]} {sign} {texts[1]})" if len(texts) == 2 else f"({sign} {texts[0]})"
        if value.function in _casts() and texts:
            return f"{texts[0]}::{format_type(value.type)}"
        return f"{_functions().get(value.function, value.function.partition('(')[0])}({', '.join(texts)})"

    def _aggregate(self, value: Aggregated) -> str:
        name = value.function.removeprefix("partial ").partition("(")[0]
        argument = self.text(value.arguments[0]) if value.arguments else "*"
        return f"{name}({argument})" + (f" FILTER (WHERE {self.text(value.filter)})" if value.filter else "")


def abridged(texts: Sequence[str], count: int) -> str:
    """Join the first texts of a list of `count`."""
    return ", ".join(texts) + (f" and {count - len(texts)} more" if count > len(texts) else "")


@cache
def _operators() -> dict[str, str]:
    return {line[4]: line[0] for line in listing("operators").all()}


@cache
def _casts() -> frozenset[str]:
    return frozenset(line[4] for line in listing("casts").all())


@cache
def _functions() -> dict[str, str]:
    return {line[6]: line[0] for line in listing("functions").all()}
