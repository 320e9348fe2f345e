"""Choose the best match among overloaded functions or operators.

Source: PostgreSQL 15, the steps in sections 10.2 and 10.3; `func_select_candidate` for the remaining details.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from enum import Enum
from typing import Protocol

from query.resolution.casts import find_cast
from query.resolution.polymorphism import POLYMORPHIC, bind
from query.resolution.types import type_of
from query.types import UNKNOWN


class Candidate(Protocol):
    """A function or operator overload, with its parameter types in the order of the call's arguments."""

    @property
    def takes(self) -> tuple[int, ...]: ...


class Refusal(Enum):
    """The reason that overload resolution failed, as a SQLSTATE: no match, or an ambiguous one."""

    MISSING = "42883"
    AMBIGUOUS = "42725"


def accepts(given: Sequence[int], wanted: Sequence[int]) -> bool:
    """Whether all arguments become what is wanted without being asked to."""
    polymorphic = False
    for type_, target in zip(given, wanted, strict=True):
        if target in POLYMORPHIC:
            polymorphic = polymorphic or type_ != target
        elif not find_cast(type_, target):
            return False
    return not polymorphic or bind(given, wanted) is not None


def choose[C: Candidate](given: Sequence[int], candidates: Iterable[C]) -> C | Refusal:
    """The one that is meant, or why none can be chosen.

    Args:
        given: The types of the arguments; `UNKNOWN` for a string that could be anything.
        candidates: They take as many arguments.
    """
    left = [candidate for candidate in candidates if accepts(given, candidate.takes)]
    if not left:
        return Refusal.MISSING
    if len(left) > 1:
        left = _most(left, lambda takes: _exact(given, takes))
    if len(left) > 1:
        left = _most(left, lambda takes: _preferred(given, takes))
    if len(left) > 1 and UNKNOWN in given:
        left = _by_category(given, left)
    if len(left) > 1 and UNKNOWN in given:
        left = _as_the_known(given, left)
    return left[0] if len(left) == 1 else Refusal.AMBIGUOUS


def _most[C: Candidate](candidates: list[C], count: Callable[[tuple[int, ...]], int]) -> list[C]:
    """Those with the highest count."""
    counts = [count(candidate.takes) for candidate in candidates]
    best = max(counts)
    return [candidate for candidate, has in zip(candidates, counts, strict=True) if has == best]


def _exact(given: Sequence[int], takes: tuple[int, ...]) -> int:
    """How many arguments are just what is wanted."""
    return sum(type_ == target != UNKNOWN for type_, target in zip(given, takes, strict=True))


def _preferred(given: Sequence[int], takes: tuple[int, ...]) -> int:
    """How many are just that, or become the type that their category prefers."""
    count = 0
    for type_, target in zip(given, takes, strict=True):
        if type_ == UNKNOWN:
            continue
        wanted = type_of(target)
        count += type_ == target or (wanted.preferred and wanted.category == type_of(type_).category)
    return count


def _by_category[C: Candidate](given: Sequence[int], candidates: list[C]) -> list[C]:
    """Those that take, for each unknown argument, the category that all agree on, or strings if any takes them.

    Where some take the preferred type of that category, only they are left. All are, if there is no such category.
    """
    left = candidates
    for place, type_ in enumerate(given):
        if type_ != UNKNOWN:
            continue
        wanted = [type_of(candidate.takes[place]) for candidate in candidates]
        categories = {target.category for target in wanted}
        if len(categories) > 1 and "S" not in categories:
            return candidates
        category = "S" if "S" in categories else categories.pop()
        preferred = any(target.preferred for target in wanted if target.category == category)
        kept = []
        for candidate in left:
            target = type_of(candidate.takes[place])
            if target.category == category and (target.preferred or not preferred):
                kept.append(candidate)
        left = kept
    return left or candidates


def _as_the_known[C: Candidate](given: Sequence[int], candidates: list[C]) -> list[C]:
    """The only one that would take the unknown arguments as well if they had the one type that the others have."""
    known = set(given) - {UNKNOWN}
    if len(known) != 1:
        return candidates
    alike = [*known] * len(given)
    left = [candidate for candidate in candidates if accepts(alike, candidate.takes)]
    return left if len(left) == 1 else candidates
