"""Deparse function and aggregate calls, window specifications, and functions with special SQL syntax.

Source: PostgreSQL 15, `ruleutils.c` (get_func_expr, get_func_sql_syntax, get_agg_expr, get_rule_windowspec).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from query.bind.calls import nulls_first
from query.bind.extension_calls import function_called
from query.errors import unsupported
from query.parse import tree
from query.parse.written import LIKE_CALLS, qualified, quoted, string
from query.parse.written_queries import written
from query.resolution.functions import Function
from query.resolution.types import array_of, type_of
from query.spelling.expressions import Expressions
from query.spelling.extension_names import function_name
from query.spelling.terms import Kind, Term, listed
from query.types import INT4, INT8, INTERVAL

SIDES = {"btrim": "BOTH", "ltrim": "LEADING", "rtrim": "TRAILING"}

IN_WORDS = {
    ("overlaps", 4): "(({0}, {1}) OVERLAPS ({2}, {3}))",
    ("overlay", 3): "OVERLAY({0} PLACING {1} FROM {2})",
    ("overlay", 4): "OVERLAY({0} PLACING {1} FROM {2} FOR {3})",
    ("position", 2): "POSITION(({1}) IN ({0}))",
    ("substring", 2): "SUBSTRING({0} FROM {1})",
    ("substring", 3): "SUBSTRING({0} FROM {1} FOR {2})",
    **{(name, 1): f"TRIM({side} FROM {{0}})" for name, side in SIDES.items()},
    **{(name, 2): f"TRIM({side} {{1}} FROM {{0}})" for name, side in SIDES.items()},
}
"""By name and number of arguments. The parser has made calls of them, with `pg_catalog` in front."""


class Calls(Expressions):
    """Deparses function calls."""

    def call(self, found: tree.Call) -> Term:
        name = found.name[-1]
        if name.startswith("sql ") or (found.name == (name,) and name in LIKE_CALLS):
            value = self.meanings.value(found)
            return Term(self._special(found, value.type), value.type, Kind.CLOSED, value.typmod)
        terms = [self.term(each) for each in found.arguments]
        types = [term.type for term in terms]
        types += (self.meanings.value(key.expression).type for key in found.order if found.within_group)
        parts = found.name[1:] if found.name[0] == "pg_catalog" else found.name
        function, shown = self._function(found, types, parts)
        if function.kind == "c":
            return self.cast(terms[0], function.result)
        taken = dict(zip(function.parameters, function.arguments, strict=True))
        types = [taken[place] for place in range(len(types))]
        text = self._in_words(name, terms, types) if parts != found.name and not found.names else ""
        text = text or qualified(shown) + self._arguments(found, function, terms, types)
        if found.filter is not None:
            text += f" FILTER (WHERE {self.condition(found.filter)})"
        if found.over is not None:
            text += f" OVER {quoted(found.over) if isinstance(found.over, str) else self.window(found.over)}"
        return Term(text, function.result, Kind.CALL)

    def _function(
        self, found: tree.Call, types: Sequence[int], parts: tuple[str, ...]
    ) -> tuple[Function, tuple[str, ...]]:
        """Return the function that a call means, and the name to show for it."""
        context = self.meanings.context
        if context.find_functions(found.name):
            from query.spelling.routine_calls import routine_called

            if (routine := routine_called(context, found, types)) is not None:
                return routine
        function = function_called(context, found, types)
        return function, tuple(function_name(context, function, parts))

    def _special(self, found: tree.Call, type_: int) -> str:
        name = found.name[-1]
        if name.startswith("sql "):
            return written(found)
        terms = [self.term(each) for each in found.arguments]
        if name == "nullif":
            terms = list(self.operands("=", *terms))
        elif name != "grouping":
            terms = [self.wanted(term, type_) for term in terms]
        return f"{name.upper()}({listed(terms)})"

    def _in_words(self, name: str, given: Sequence[Term], types: Sequence[int]) -> str:
        """Nothing if it is called as others are."""
        terms = [self.implied(term, type_) for term, type_ in zip(given, types, strict=False)]
        form = IN_WORDS.get((name, len(terms)), "")
        match name, terms:
            case "timezone", [zone, moment]:
                return f"({self.operand(moment)} AT TIME ZONE {self.operand(zone)})"
            case "extract", [_, moment] if field := given[0].untyped:
                return f"EXTRACT({field if field.isidentifier() else string(field)} FROM {moment.text})"
            case "substring", _ if types[1] != INT4:
                form = "SUBSTRING({0} SIMILAR {1} ESCAPE {2})" if len(terms) == 3 else ""
            case "normalize" | "is_normalized", _:
                raise unsupported("the spelling of NORMALIZE")
        return form.format(*(term.text for term in terms))

    def _arguments(self, found: tree.Call, function: Function, given: Sequence[Term], types: Sequence[int]) -> str:
        terms = [self.wanted(term, type_) for term, type_ in zip(given, types, strict=False)]
        if function.packed:
            terms[-function.packed :] = [self.array(terms[-function.packed :], array_of(types[-1]))]
        texts = [term.text for term in terms]
        for place, name in enumerate(found.names, len(texts) - len(found.names)):
            texts[place] = f"{quoted(name)} => {texts[place]}"
        if function.packed or found.variadic:
            texts[-1] = f"VARIADIC {texts[-1]}"
        inside = "*" if found.star else "DISTINCT " * found.distinct + ", ".join(texts)
        if found.within_group:
            rest = iter(types[len(given) :])
            order = ordered(found.order, lambda each: self.key(self.wanted(self.term(each), next(rest))))
            return f"({inside}) WITHIN GROUP ({order})"
        if not found.order:
            return f"({inside})"
        cast = dict(zip(given, terms, strict=False))  # what is an argument, too, is ordered by as that
        return f"({inside} {ordered(found.order, lambda each: self.key(cast.get(term := self.term(each), term)))})"

    # --- windows ----------------------------------------------------------------------------------------------

    def window(self, found: tree.Window) -> str:
        parts = [quoted(found.base)] if found.base else []
        if found.partition:
            parts.append(f"PARTITION BY {', '.join(self.key(self.term(each)) for each in found.partition)}")
        if found.order:
            parts.append(ordered(found.order, lambda each: self.key(self.term(each))))
        if (frame := found.frame) is not None:
            start, end = (self._frame_end(each, frame.unit, found.order) for each in (frame.start, frame.end))
            parts.append(f"{frame.unit.upper()} " + (f"BETWEEN {start} AND {end}" if frame.between else start))
            parts += [f"EXCLUDE {frame.exclude.upper()}"] if frame.exclude else []
        return f"({' '.join(parts)})"

    def _frame_end(self, end: tree.FrameEnd, unit: str, order: Sequence[tree.SortKey]) -> str:
        if end.offset is None:
            return end.kind.upper()
        term = self.term(end.offset)
        if unit != "range":
            term = self.implied(term, INT8)
        elif order:
            type_ = self.meanings.value(order[0].expression).type
            term = self.typed(term, type_ if type_of(type_).category == "N" else INTERVAL)
        return f"{term.text} {end.kind.upper()}"


def ordered(keys: Iterable[tree.SortKey], spell: Callable[[tree.Expression], str]) -> str:
    """ORDER BY, without what goes without saying."""
    texts = []
    for key in keys:
        nulls = "" if nulls_first(key) == key.descending else " NULLS LAST" if key.descending else " NULLS FIRST"
        texts.append(f"{spell(key.expression)}{' DESC' * key.descending}{nulls}")
    return f"ORDER BY {', '.join(texts)}"
