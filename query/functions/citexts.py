"""The comparisons, aggregates and string functions of the type `citext`.

Source: PostgreSQL 15, section F.10.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Any

from query.context import interrupts
from query.functions import regular_expressions, texts
from query.functions.comparisons import OPERATORS
from query.functions.library import COMPARISONS, Aggregate, Library, Rows, Scalar
from query.types import Value
from query.values.array_form import unpack
from query.values.letter_case import folded_case

LIBRARY = Library()

_SPECIAL = re.compile(r"([\x00-\x2f\x3a-\x40\x5b-\x5e\x60\x7b-\x7f])")
"""The ASCII characters other than letters, digits and the underscore."""


def _compared(holds: Callable[[Any, Any], bool], first: str, second: str) -> int:
    return int(holds(folded_case(first), folded_case(second)))


for _ending in OPERATORS:  # a statement compares keys instead, so that it can use an index
    LIBRARY.add(f"citext_{_ending}", Scalar(partial(_compared, COMPARISONS[_ending])))


class _Extreme:
    """`max` or `min` of `citext` values. On a tie it returns the last value."""

    def __init__(self, choose: Callable[..., str]) -> None:
        self._choose = choose
        self._best: str | None = None

    def step(self, value: str) -> None:
        self._best = value if self._best is None else self._choose(value, self._best, key=folded_case)

    def final(self) -> Value:
        return self._best


LIBRARY.add("max(citext)", Aggregate(partial(_Extreme, max)))
LIBRARY.add("min(citext)", Aggregate(partial(_Extreme, min)))


def _ignoring_case(name: str, flags_at: int) -> Callable[..., Any]:
    """Add the variant of a regular expression function that ignores case unless its flags contain `c`."""
    plain = regular_expressions.LIBRARY.known[name]
    assert isinstance(plain, Scalar | Rows) and not plain.momentary, "it takes only its arguments"

    def call(*arguments: str) -> Any:
        flags = "".join(arguments[flags_at:])
        return plain.call(*arguments[:flags_at], flags if "c" in flags else f"{flags}i")

    LIBRARY.add(f"citext_{name}", Rows(call, plain.columns) if isinstance(plain, Rows) else Scalar(call))
    return call


_ignoring_case("regexp_match", 2)
_ignoring_case("regexp_matches", 2)
_ignoring_case("regexp_split_to_table", 2)
_split = _ignoring_case("regexp_split_to_array", 2)
_replace = _ignoring_case("textregexreplace", 3)


@LIBRARY.scalar("citext_strpos")
def strpos(text: str, wanted: str) -> int:
    return folded_case(text).find(folded_case(wanted)) + 1


@LIBRARY.scalar("citext_replace")
def replaced(text: str, old: str, new: str) -> str:
    return str(_replace(text, _SPECIAL.sub(_escaped, old), new, "g"))


@LIBRARY.scalar("citext_split_part")
def split_part(text: str, delimiter: str, number: int) -> Value:
    parts = unpack(_split(text, _SPECIAL.sub(_escaped, delimiter)))[1]
    return parts[number - 1] if 0 < number <= len(parts) else None


@LIBRARY.scalar("citext_translate")
def translate(text: str, old: str, new: str) -> str:
    return texts.translate(texts.translate(text, texts.lower(old), new), texts.upper(old), new)


def _escaped(found: re.Match[str]) -> str:
    interrupts.check()
    return "\\" + found[1]
