"""Compile and run regular expressions with RE2, within cost limits.

RE2 cannot be interrupted while it compiles or searches, so the cost is estimated first. Expensive work is kept off the
event loop, and excessive work is rejected.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any, NamedTuple

import re2

from query.context import interrupts
from query.errors import unsupported
from query.functions.regex_groups import ASCII, TOO_MUCH, Span
from query.functions.regex_parts import Kind, Part
from query.functions.regex_syntax import Translated, invalid, literal

BRIEF_STEPS = 500_000
STEPS_MAX = 1_000_000_000
"""Bytes of a text times states of an expression. Most searches need far fewer; at worst one takes some 50 ns."""

BRIEF_STATES = 4_000
STATES_MAX = 150_000

BRIEF_CLASSES = 32
CLASSES_MAX = 600
"""Of Unicode, with repetitions written out: each takes 0.6 ms and 1,300 instructions. Texts of ASCII need none."""

MEMORY_BYTES_MAX = 2 * 1024 * 1024
LARGE_BYTES_MAX = 16 * 1024 * 1024
LARGE_PROGRAMS_MAX = 4
"""Those with more than `BRIEF_CLASSES` that are kept."""

TOO_LARGE = "a regular expression this large"
CATEGORY = re.compile(r"\\p\{\w+\}")
CLASS = re.compile(r"\\p\{[^]]*\]")


class CompileOptions(NamedTuple):
    captures: bool
    is_longest: bool
    ignores_case: bool


class Program:
    """The RE2 programs of one regular expression: one for ASCII input, and one compiled lazily for other input.

    Raises:
        SqlError: 0A000 if the expression or a search is too large; 2201B if the expression is invalid or exceeds
            `STATES_MAX`.
    """

    def __init__(self, translated: Translated, *, captures: bool, is_longest: bool) -> None:
        self._pattern = translated.pattern
        self._manner = CompileOptions(captures, is_longest, translated.ignores_case)
        self._spans = range(translated.groups + 1 if captures else 1)
        states, classes = _written_out(translated.whole)
        # What is literal, or repeated no times, has no parts, and is read all the same.
        self._states = max(states, len(self._pattern) // 8, 1)
        self._classes = max(classes, len(CLASS.findall(self._pattern)))
        if self._states > STATES_MAX:
            raise invalid("regular expression is too complex")
        if self._states > BRIEF_STATES:
            interrupts.give_way()
        self._for_all: Any = None
        self._for_ascii = _compiled(CATEGORY.sub(lambda found: _of_ascii(found[0]), self._pattern), self._manner)

    def search(self, text: bytes, start: int, *, is_ascii: bool) -> list[Span] | None:
        """The first match from a byte on: its span, and those of its groups if it captures."""
        if (steps := (len(text) - start) * self._states) > BRIEF_STEPS:
            if steps > STEPS_MAX:
                raise unsupported(TOO_MUCH)
            interrupts.give_way()
        if is_ascii or not self._classes:
            compiled = self._for_ascii
        elif self._classes <= BRIEF_CLASSES:
            compiled = self._for_all = self._for_all or _compiled(self._pattern, self._manner)
        elif self._classes <= CLASSES_MAX:
            compiled = _large(self._pattern, self._manner)
        else:
            raise unsupported(f"{TOO_LARGE} on non-ASCII text")
        match = compiled.search(text, start)
        return None if match is None else [match.span(group) for group in self._spans]


def _written_out(whole: Part) -> tuple[int, int]:
    """How many states it has without numbers of repetitions, and how many of them are classes of Unicode."""
    states = classes = 0
    left = [(whole, 1)]
    while left:
        interrupts.check()
        part, times = left.pop()
        states += times * (part.kind is not Kind.SEQUENCE)
        classes += times * ("\\p{" in part.pattern)
        left += [(inner, times * (part.most or part.least or 1)) for inner in interrupts.checked(part.parts)]
    return states, classes


@lru_cache(16)
def _of_ascii(category: str) -> str:
    """The members of a category of Unicode that ASCII has, as they stand between brackets."""
    return "".join(f"{literal(run[0])}-{literal(run[-1])}" for run in re2.findall(f"{category}+", ASCII))


@lru_cache(LARGE_PROGRAMS_MAX)
def _large(pattern: str, manner: CompileOptions) -> Any:
    interrupts.give_way()
    try:
        return _compiled(pattern, manner, LARGE_BYTES_MAX)
    finally:
        re2.purge()  # it would keep 128 of them


def _compiled(pattern: str, manner: CompileOptions, memory_bytes: int = MEMORY_BYTES_MAX) -> Any:
    options = re2.Options()
    options.log_errors = False
    options.never_capture = not manner.captures
    options.longest_match = manner.is_longest
    options.case_sensitive = not manner.ignores_case
    options.max_mem = memory_bytes
    try:
        return re2.compile(pattern.encode(), options)
    except re2.error as error:
        why = error.args[0].decode()
        is_large = why.startswith(("pattern too large", "invalid repetition size"))
        raise (unsupported(TOO_LARGE) if is_large else invalid(why)) from None
