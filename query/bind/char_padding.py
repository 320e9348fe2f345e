"""Add or strip the trailing spaces of char(n) values, which are not stored and affect only a few functions.

If a value's type has a length modifier, the value is unpadded and the length implies the padding. Otherwise the value
is called *whole*: it includes its spaces, which are stripped for comparisons. Code that drops a modifier must therefore
pad the value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from query import types
from query.bound.bound import Apply, Bound, Choice, Constant, EachElement, Extreme, FirstKnown, Input, Relabel

PADDED = (types.BPCHAR, types.ARRAY_OF[types.BPCHAR])

CAREFUL = frozenset(
    [
        *("textlike", "textnlike", "texticlike", "texticnlike", "bpcharoctetlen", "text_char"),
        *("textregexeq", "textregexne", "texticregexeq", "texticregexne"),
    ]
)
"""LIKE, regular expressions, the length in bytes, and the first byte."""

CARELESS = frozenset(
    [
        *(kind + test for kind in ("bpchar", "bpchar_pattern_") for test in ("eq", "ne", "lt", "le", "gt", "ge")),
        *("bpcharlen", "rtrim1"),
    ]
)
"""SQLite does these by itself, and must be given no blanks."""

CHOOSERS = frozenset(("max(bpchar)", "min(bpchar)", "mode(anyelement)", "bpchar_larger", "bpchar_smaller"))
"""They compare without blanks, and answer with them: for whole values the library has others."""

PAD = "bpchar_padded"

WRITERS = frozenset(
    [
        *("text_concat", "text_concat_ws", "text_format", "to_json", "to_jsonb"),
        *("json_build_array", "json_build_object", "jsonb_build_array", "jsonb_build_object"),
        *("json_agg(anyelement)", "jsonb_agg(anyelement)", "json_object_agg(any,any)", "jsonb_object_agg(any,any)"),
        *("array_to_json", "array_to_json_pretty", "array_to_text", "array_to_text_null"),
        *("quote_literal(anyelement)", "quote_nullable(anyelement)"),
    ]
)
"""Functions of values of any type, which write them as a client gets them."""


def misses_blanks(value: Apply) -> bool:
    return value.function in CAREFUL and value.arguments[0].type == types.BPCHAR


def padded(text: Bound) -> Bound:
    """A text as long as its type says."""
    if text.typmod <= 4:
        return Relabel(types.TEXT, text)
    return Apply(types.TEXT, "rpad(text,int4)", (text, Constant(types.INT4, text.typmod - 4)))


def is_whole(type_: int, typmod: int) -> bool:
    return type_ == types.BPCHAR and typmod <= 4


def with_blanks(value: Bound) -> Bound:
    """A value of any type for those who know no modifier: a char(n), or an array of them, is padded."""
    if value.type not in PADDED or value.typmod <= 4:
        return value
    if isinstance(value, Constant) and not isinstance(value.value, bytes):
        return Constant(value.type, None if value.value is None else str(value.value).ljust(value.typmod - 4))
    return _each(PAD, value, Constant(types.INT4, value.typmod - 4))


def _each(function: str, value: Bound, *more: Bound) -> Bound:
    if value.type == types.BPCHAR:
        return Apply(value.type, function, (value, *more))
    return EachElement(value.type, value, _each(function, Input(types.BPCHAR, 0, value.typmod), *more))


def without_blanks(value: Bound, is_stored: Callable[[Bound], object]) -> Bound:
    """A value of any type, to be compared. Blanks are rather not added than cut, so that an index is found."""
    if not is_whole(value.type, value.typmod) or is_stored(value):
        return value
    match value:
        case Constant():
            return replace(value, value=value.value.rstrip(" ")) if isinstance(value.value, str) else value
        case Apply() if value.function == PAD:
            return value.arguments[0]
        case Relabel() if value.operand.type == value.type:
            return without_blanks(value.operand, is_stored)
        case FirstKnown() | Extreme():
            return replace(value, type=types.TEXT, items=tuple(without_blanks(it, is_stored) for it in value.items))
        case Choice():
            branches = tuple((when, without_blanks(then, is_stored)) for when, then in value.branches)
            return Choice(types.TEXT, branches, value.default and without_blanks(value.default, is_stored))
    return Apply(types.TEXT, "rtrim1", (Relabel(types.TEXT, value),))


def storable(value: Bound, *, is_shown: bool) -> Bound:
    """For a column without a length, which cannot have blanks: 0A000 for them, unless nobody would miss them."""
    if not is_shown:
        return _each("rtrim1", value)
    match value := with_blanks(value):
        case Constant(value=str() | None as text) if not (text and text.endswith(" ")):
            return value
    return _each("bpchar_storable", value)


def as_written(function: str, arguments: Iterable[Bound]) -> list[Bound]:
    """What such a function gets: texts with their blanks."""
    return list(map(with_blanks, arguments) if function in WRITERS or function == "bpchar" else arguments)


def _widths(values: Iterable[Bound]) -> set[int]:
    return {each.typmod for each in values if each.type in PADDED and each != Constant(types.BPCHAR, None)}


def evened(result: int, values: Sequence[Bound]) -> list[Bound]:
    """Values of which a result of this type is made: with their blanks, unless one length tells those of all."""
    return list(map(with_blanks, values) if result in PADDED and len(_widths(values)) > 1 else values)


def width_of(result: int, arguments: Iterable[Bound]) -> int:
    """The modifier of what a function gives, as `max` does, that gives one of its arguments: with its blanks."""
    return widths.pop() if result in PADDED and len(widths := _widths(arguments)) == 1 else -1


def fitting(function: str, result: int, width: int) -> str:
    """The name in the library of a function whose result has this modifier."""
    is_other = (function in CHOOSERS or function == "bpchar") and is_whole(result, width)
    return f"{function}_whole" if is_other else function
