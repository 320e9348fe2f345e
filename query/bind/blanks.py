"""The blanks at the end of a char(n): they are not stored, and only a few functions care."""

from __future__ import annotations

from collections.abc import Iterable

from query import types
from query.bound import Apply, Bound, Constant, EachElement, Input, Relabel

PADDED = (types.BPCHAR, types.ARRAY_OF[types.BPCHAR])

CAREFUL = frozenset(
    [
        *("textlike", "textnlike", "texticlike", "texticnlike", "bpcharoctetlen"),
        *("textregexeq", "textregexne", "texticregexeq", "texticregexne"),
    ]
)
"""LIKE, regular expressions, and the length in bytes. All others answer the same with blanks and without."""

WRITERS = frozenset(
    [
        *("text_concat", "text_concat_ws", "text_format", "to_json", "to_jsonb"),
        *("json_build_array", "json_build_object", "jsonb_build_array", "jsonb_build_object"),
        *("json_agg(anyelement)", "jsonb_agg(anyelement)", "json_object_agg(any,any)", "jsonb_object_agg(any,any)"),
        *("array_to_json", "array_to_json_pretty", "array_to_text", "array_to_text_null"),
    ]
)
"""Functions of values of any type, which write them as a client gets them."""


def misses_blanks(value: Apply) -> bool:
    return value.function in CAREFUL and value.arguments[0].type == types.BPCHAR


def padded(text: Bound) -> Bound:
    """A text as long as its type says; of a char without a length nobody knows how many blanks there were."""
    if text.typmod <= 4:
        return Relabel(types.TEXT, text)
    return Apply(types.TEXT, "rpad(text,int4)", (text, Constant(types.INT4, text.typmod - 4)))


def with_blanks(value: Bound) -> Bound:
    """A value of any type for those who write it and know no modifier: a char(n), or an array of them, is padded."""
    if value.type not in PADDED or value.typmod <= 4:
        return value
    if value.type == types.BPCHAR:
        return Relabel(value.type, padded(value))
    return EachElement(value.type, value, padded(Input(types.BPCHAR, 0, value.typmod)))


def as_written(function: str, arguments: Iterable[Bound]) -> list[Bound]:
    """What such a function gets: texts with their blanks."""
    if function not in WRITERS:
        return list(arguments)
    return [padded(each) if each.type == types.BPCHAR else with_blanks(each) for each in arguments]


def width_of(result: int, arguments: Iterable[Bound]) -> int:
    """The modifier of what a function gives, as `max` does, that gives one of its arguments: with its blanks."""
    widths = {argument.typmod for argument in arguments if argument.type in PADDED}
    return widths.pop() if result in PADDED and len(widths) == 1 else -1
