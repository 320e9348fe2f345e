"""The similarity functions of the extension `pg_trgm`.

Source: PostgreSQL 15, section F.35; `trgm_op.c` for the search of an extent and for hashed trigrams.
"""

from __future__ import annotations

import re
import struct
import zlib
from collections.abc import Callable, Sequence
from functools import lru_cache, partial

from query.context import interrupts
from query.context.parameter_values import parameters
from query.context.settings import StatementContext
from query.errors import SqlError, unsupported
from query.functions.library import Library, Scalar
from query.values.array_form import listed
from query.values.letter_case import folded_case
from query.values.unicode14 import blank_unassigned

LIBRARY = Library()

LENGTH_MAX = 1_000_000
STEPS_MAX = 10_000_000
"""One call cannot be interrupted. These limits on characters and on compared extents keep it within seconds."""

CACHED_LENGTH_MAX = 200

_WORD = re.compile(r"[^\W_]+")
_FLOAT4 = struct.Struct("f")

Measure = Callable[[str, str], float]


def _words(text: str) -> list[list[str]]:
    """List the trigrams of each word, in order."""
    if len(text) > LENGTH_MAX:
        raise SqlError("54000", f"a text of {len(text)} characters exceeds the limit of {LENGTH_MAX} for trigrams")
    padded = (f"  {folded_case(word)} " for word in interrupts.checked(_WORD.findall(blank_unassigned(text))))
    return [[word[at : at + 3] for at in range(len(word) - 2)] for word in padded]


def _distinct(text: str) -> frozenset[str]:
    return frozenset().union(*_words(text))


_cached = lru_cache(maxsize=8)(_distinct)


def _trigrams(text: str) -> frozenset[str]:
    """Return a text's trigrams. A search term is the same for every row, so short texts are cached."""
    return _cached(text) if len(text) <= CACHED_LENGTH_MAX else _distinct(text)


def _single(number: float) -> float:
    return float(_FLOAT4.unpack(_FLOAT4.pack(number))[0])


def similarity(first: str, second: str) -> float:
    one, other = _trigrams(first), _trigrams(second)
    shared = len(one & other)
    return _single(shared / (len(one) + len(other) - shared)) if shared else 0.0


class _Extent:
    """A sliding window over a text's trigrams, with which `word_similarity` finds the best-matching substring.

    It grows at its end, and drops its beginning whenever that improves the match.
    """

    def __init__(self, wanted: frozenset[str], trigrams: Sequence[str], starts: set[int] | None) -> None:
        self._wanted, self._trigrams, self._starts = wanted, trigrams, starts
        self._last: dict[str, int] = {}  # the last position of each trigram in the extent
        self._first = self._shared = self._steps = 0

    def extend(self, place: int) -> None:
        trigram = self._trigrams[place]
        if not self._last:
            self._first = place
        self._shared += trigram in self._wanted and trigram not in self._last
        self._last[trigram] = place

    def shorten(self, end: int) -> float:
        """Move the beginning to the best position up to `end`, and return the similarity from there."""
        self._steps += end - self._first
        if self._steps > STEPS_MAX:
            raise SqlError("54000", f"word similarity of these texts needs more than {STEPS_MAX} comparisons")
        before, shared, size, best = self._first, self._shared, len(self._last), -1.0
        for place in range(before, end + 1):
            if self._starts is None or place in self._starts:
                score = shared / (len(self._wanted) + size - shared)
                if score > best:
                    best, self._first, self._shared = score, place, shared
            if self._last[trigram := self._trigrams[place]] == place:
                size, shared = size - 1, shared - (trigram in self._wanted)
        for place in range(before, self._first):
            if self._last[self._trigrams[place]] == place:
                del self._last[self._trigrams[place]]
        return best


def word_similarity(first: str, second: str, *, is_strict: bool = False) -> float:
    """Compare `first` with the most similar extent of `second`. A strict extent consists of whole words."""
    wanted = _trigrams(first)
    trigrams: list[str] = []
    starts = {0}
    for word in _words(second):
        trigrams += word
        starts.add(len(trigrams))
    matches = [place for place, trigram in enumerate(trigrams) if trigram in wanted]
    if not matches:
        return 0.0
    extent, best = _Extent(wanted, trigrams, starts if is_strict else None), 0.0
    for place in range(0 if is_strict else matches[0], len(trigrams)):
        interrupts.check()
        extent.extend(place)
        if place + 1 in starts if is_strict else trigrams[place] in wanted:
            best = max(best, extent.shorten(place))
    return _single(best)


def _threshold(moment: StatementContext, measure: str) -> float:
    name = f"pg_trgm.{measure}_threshold"
    return float((moment.session and moment.session.parameter(name)) or parameters()[name].default)


def _add_measure(name: str, measure: Measure) -> None:
    def is_similar(moment: StatementContext, first: str, second: str) -> int:
        return int(measure(first, second) >= _threshold(moment, name))

    def distance(first: str, second: str) -> float:
        return _single(1 - measure(first, second))

    LIBRARY.add(f"trgm_{name}", Scalar(measure))
    LIBRARY.add(f"trgm_{name}_op", Scalar(is_similar, momentary=True))
    LIBRARY.add(f"trgm_{name}_commutator_op", Scalar(lambda now, one, two: is_similar(now, two, one), momentary=True))
    LIBRARY.add(f"trgm_{name}_dist", Scalar(distance))
    LIBRARY.add(f"trgm_{name}_commutator_dist", Scalar(lambda first, second: distance(second, first)))


_add_measure("similarity", similarity)
_add_measure("word_similarity", word_similarity)
_add_measure("strict_word_similarity", partial(word_similarity, is_strict=True))


@LIBRARY.scalar("trgm_show_limit", momentary=True)
def show_limit(moment: StatementContext) -> float:
    return _single(_threshold(moment, "similarity"))


@LIBRARY.scalar("trgm_set_limit", momentary=True, constant=False)
def set_limit(moment: StatementContext, limit: float | str) -> float:
    if moment.session is None:
        raise unsupported("set_limit() outside of a session")
    moment.session.set_parameter("pg_trgm.similarity_threshold", f"{float(limit):.6g}", local=False)
    return show_limit(moment)


def _three_bytes(trigram: str) -> bytes:
    """Return a trigram as PostgreSQL stores it: itself if it is ASCII, or else part of a CRC of its own kind."""
    if trigram.isascii():
        return trigram.encode()
    crc = 0xFFFFFFFF
    for byte in trigram.encode():
        entry = zlib.crc32(bytes((crc >> 24 ^ byte,)), 0xFFFFFFFF) ^ 0xFFFFFFFF  # of the standard CRC-32 table
        crc = entry ^ (crc << 8 & 0xFFFFFFFF)
    return (crc ^ 0xFFFFFFFF).to_bytes(4, "little")[:3]


@LIBRARY.scalar("trgm_show")
def show_trgm(text: str) -> bytes:
    stored = sorted(
        set(map(_three_bytes, interrupts.checked(_distinct(text)))), key=lambda each: struct.unpack("3b", each)
    )
    return listed(
        [
            each.decode() if each.replace(b" ", b"0").isalnum() else f"0x{each.hex()}"
            for each in interrupts.checked(stored)
        ]
    )
