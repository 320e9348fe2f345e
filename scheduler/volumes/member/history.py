"""Compares two logs by their terms.

One process never writes two frames at one position, and a follower appends only to a log that matches. So two logs that
have a position from the same term are equal up to there.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from scheduler.volumes.store.frames import Term


def terms_from(history: Sequence[Term], position: int) -> Sequence[Term]:
    """Return the term of a position and all later ones."""
    index = bisect_right(history, position, key=lambda term: term.first_position)
    return history[max(0, index - 1) :]


def common_position(ours: Sequence[Term], our_last: int, theirs: Sequence[Term], their_last: int) -> int:
    """Return the last position that both logs have from one term, or 0 if they share no term."""
    our_ends, their_ends = _ends(ours, our_last), _ends(theirs, their_last)
    return max((min(end, our_ends[term]) for term, end in their_ends.items() if term in our_ends), default=0)


def _ends(history: Sequence[Term], last: int) -> dict[Term, int]:
    ends = [term.first_position - 1 for term in history[1:]]
    return dict(zip(history, [*ends, last], strict=False))
