"""The syntax tree of a regular expression, with the greediness of each node.

Source: PostgreSQL 15, section 9.7.3.5 (matching rules), and `regcomp.c` for which adjacent nodes match as a unit.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from enum import Enum
from functools import lru_cache
from typing import NamedTuple

from query.context import interrupts

LONGER, SHORTER, BOTH = 1, 2, 3
"""Preferences, as bits; 0 is none."""

OF_WORDS = re.compile(r"\w|\[(?:\\p\{[LN][lu]?\}|[a-z]-[a-z]|[A-Z]-[A-Z]|[0-9]-[0-9]|\w)++\]")
"""Patterns of a character that match those of words alone."""


class Kind(Enum):
    CHARACTER = "character"
    EDGE = "edge"  # of the text, a line or a word
    SEQUENCE = "sequence"
    CHOICE = "choice"
    REPETITION = "repetition"
    GROUP = "group"


class Part(NamedTuple):
    kind: Kind
    parts: tuple[Part, ...] = ()
    width: int | None = None  # in characters, if it is always the same
    prefers: int = 0
    preferences: int = 0  # its own, and those of all within it
    has_groups: bool = False
    pattern: str = ""  # of a character or an edge, for RE2
    number: int = 0  # of a group
    least: int = 1
    most: int | None = 1


NOTHING = Part(Kind.SEQUENCE, width=0)


@lru_cache(256)
def single(pattern: str, width: int) -> Part:
    return Part(Kind.CHARACTER if width else Kind.EDGE, width=width, pattern=pattern)


def _around(kind: Kind, parts: Sequence[Part], width: int | None, prefers: int = 0) -> Part:
    """What has no preference of its own has the first of its parts'."""
    preferences, has_groups = prefers, False
    for part in interrupts.checked(parts):
        prefers = prefers or part.prefers
        preferences |= part.preferences
        has_groups |= part.has_groups
    return Part(kind, tuple(parts), width, prefers, preferences, has_groups)


def group(inner: Part, number: int) -> Part:
    return _around(Kind.GROUP, [inner], inner.width)._replace(has_groups=True, number=number)


def choice(branches: Sequence[Part]) -> Part:
    widths = {part.width for part in branches}
    return _around(Kind.CHOICE, branches, widths.pop() if len(widths) == 1 else None, LONGER)


def repetition(inner: Part, least: int, most: int | None, prefers: int) -> Part:
    if most == 0:
        return NOTHING
    width = inner.width * least if inner.width is not None and least == most else None
    return _around(Kind.REPETITION, [inner], width, prefers)._replace(least=least, most=most)


def _sequence(parts: Sequence[Part]) -> Part:
    widths = [part.width for part in interrupts.checked(parts) if part.width is not None]
    return _around(Kind.SEQUENCE, parts, sum(widths) if len(widths) == len(parts) else None)


def branch(parts: Sequence[Part]) -> Part:
    """One after the other. Neighbours without groups choose their length as one, as long as they agree."""
    found: list[Part] = []
    agreeing: list[Part] = []
    preferences = 0
    for count, part in enumerate(interrupts.checked(parts), 1):
        preferences |= part.preferences
        if not part.has_groups and preferences != BOTH:
            agreeing.append(part)
            continue
        if agreeing:
            found.append(_sequence(agreeing))
        # At the end of a branch PostgreSQL forgets what {1,1} prefers, if what it repeats prefers nothing.
        is_idle = part.kind is Kind.REPETITION and part.least == part.most == 1 and not part.parts[0].preferences
        found.append(part.parts[0] if is_idle and count == len(parts) else part)
        agreeing, preferences = [], 0
    return _sequence(found + agreeing)


def _links(part: Part) -> Iterator[Part]:
    """What follows one another, with parentheses left aside."""
    if part.kind in (Kind.SEQUENCE, Kind.GROUP):
        for inner in interrupts.checked(part.parts):
            yield from _links(inner)
    else:
        yield part


def is_plain(whole: Part) -> bool:
    """Whether all that varies is how often single characters are repeated, and all prefer the same.

    Of two ways to match, the later ends of each repetition are then a way too, and so are the earlier ones. So one
    way is best for all parts at once, and who goes from quantifier to quantifier finds it.
    """
    return whole.preferences != BOTH and all(
        not link.has_groups and (link.width is not None or (link.kind is Kind.REPETITION and link.parts[0].width == 1))
        for link in _links(whole)
    )


def has_fixed_groups(whole: Part) -> bool:
    """Whether the ends of a match say where its groups are."""
    links = list(_links(whole))
    return not any(link.has_groups for link in links) and sum(link.width is None for link in links) <= 1


def ends_in_word(part: Part, step: int, was_in_word: bool) -> bool:
    """Whether the last character is surely a word's once this part is matched, forwards (1) or backwards (-1)."""
    match part.kind:
        case Kind.CHARACTER:
            return OF_WORDS.fullmatch(part.pattern) is not None
        case Kind.CHOICE:
            return all(ends_in_word(inner, step, was_in_word) for inner in part.parts)
        case Kind.REPETITION if not (part.least or was_in_word):
            return False
    for inner in part.parts[::step]:
        was_in_word = ends_in_word(inner, step, was_in_word)
    return was_in_word
