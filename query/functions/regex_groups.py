"""Assign capture groups within a match that RE2 has found, by PostgreSQL's rules.

From the outside in and from left to right, each subexpression takes the longest or shortest text that lets the rest
match. There is no backtracking: a set of positions is a bit mask, and each subexpression maps all its possible start
positions to end positions in one step, or the reverse.

Source: PostgreSQL 15, section 9.7.3.5 (matching rules), and `regexec.c` for what repetitions do.
"""

from __future__ import annotations

import re
from functools import lru_cache

import re2

from query.context import interrupts
from query.errors import unsupported
from query.functions.regex_parts import SHORTER, Kind, Part

Span = tuple[int, int]
"""From which byte to which; (-1, -1): a group that took no part."""

STEPS_MAX = 4_000_000
"""For one match: a few seconds at most."""

PLACES_OF_A_STEP = 4096
KEPT_PLACES_OF_A_STEP = 64
"""A set that is kept counts for more, so that all of them have some 32 MB at most."""

STEPS_OF_RE2 = 10
ASCII = "".join(map(chr, range(128)))
TOO_MUCH = "matching a regular expression this complex against text this long"

EDGES = {
    r"\A": re.compile(r"\A"),
    r"\z": re.compile(r"\Z"),
    "(?m:^)": re.compile("(?m:^)"),
    "(?m:$)": re.compile("(?m:$)"),
    r"\b": re.compile(r"\b"),
    r"\B": re.compile(r"(?!\b)"),
}


def _digits(pattern: str, characters: str) -> str:
    """For each character 1 if it matches, or 0."""
    compiled = re2.compile(pattern.encode())
    return "".join(
        "1" if compiled.fullmatch(character.encode()) else "0" for character in interrupts.checked(characters)
    )


_digit = lru_cache(4096)(_digits)


@lru_cache(512)
def _ascii_digits(pattern: str) -> bytes:
    return _digits(pattern, ASCII).encode().ljust(256)


def _preferred(part: Part, places: int) -> int:
    """The first of some places or the last."""
    return (places & -places if part.prefers == SHORTER else places).bit_length() - 1


class Dissection:
    """Computes the capture groups of one regex match. Positions are character offsets from the match's start."""

    def __init__(self, text: bytes, span: Span, *, ignores_case: bool) -> None:
        self.text = text
        self.begin, self.end = span
        self.match = text[self.begin : self.end].decode()
        self.options = "(?i)" if ignores_case else ""
        self.places: dict[str, int] = {}
        self.groups: dict[int, tuple[int, int]] = {}
        self.steps = 0
        self.step = 1 + len(self.match) // PLACES_OF_A_STEP
        self.keeping = 1 + len(self.match) // KEPT_PLACES_OF_A_STEP

    def spans(self, whole: Part, groups: int) -> list[Span]:
        """That of the match, which may end earlier than RE2's if it prefers to, and those of its groups."""
        try:
            end = _preferred(whole, self._reach(whole, 1)) if whole.prefers == SHORTER else len(self.match)
            self.groups[0] = (0, end)
            if groups:
                self._share(whole, 0, end)
        except RecursionError:
            raise unsupported("a regular expression nested this deeply") from None
        found = [(-1, -1)] * (groups + 1)
        for number, (begin, end) in self.groups.items():
            found[number] = (self._byte(begin), self._byte(end))
        return found

    def _byte(self, place: int) -> int:
        return self.begin + (place if self.match.isascii() else len(self.match[:place].encode()))

    def _spend(self, steps: int) -> None:
        self.steps += steps
        if self.steps > STEPS_MAX:
            raise unsupported(TOO_MUCH)

    # Where parts can begin and end.

    def _places_of(self, part: Part) -> int:
        """Where an edge is, or a character begins."""
        found = self.places.get(part.pattern)
        if found is None:
            self._spend(self.keeping)
            digits = self._characters(self.options + part.pattern) if part.width else self._edges(part.pattern)
            found = self.places[part.pattern] = int(digits[::-1] or b"0", 2)
        return found

    def _characters(self, pattern: str) -> bytes:
        self._spend(STEPS_OF_RE2 * len(ASCII))
        if self.match.isascii():
            return self.match.encode().translate(_ascii_digits(pattern))
        characters = set(self.match)
        self._spend(STEPS_OF_RE2 * len(characters))
        return self.match.translate({ord(each): _digit(pattern, each) for each in characters}).encode()

    def _edges(self, pattern: str) -> bytes:
        # A byte on either side says enough: edges of words are looked for in ASCII alone.
        before = self.text[max(self.begin - 1, 0) : self.begin].decode("latin-1")
        after = self.text[self.end : self.end + 1].decode("latin-1")
        digits = bytearray(b"0") * (len(self.match) + 3)
        for edge in interrupts.checked(EDGES[pattern].finditer(before + self.match + after)):
            digits[edge.start()] = ord("1")
        return bytes(digits[len(before) : len(before) + len(self.match) + 1])

    def _reach(self, part: Part, places: int, *, back: bool = False) -> int:
        """Where a part can end that begins at one of some places; or begin, if it ends there."""
        interrupts.check()
        self._spend(self.step)
        if not places:
            return 0
        if part.pattern:
            own = self._places_of(part)
            if not part.width:
                return places & own
            return (places >> 1) & own if back else (places & own) << 1
        if part.kind is Kind.REPETITION:
            return self._repeat(part.parts[0], part.least, part.most, places, back=back)
        if part.kind is Kind.CHOICE:
            found = 0
            for inner in part.parts:
                found |= self._reach(inner, places, back=back)
            return found
        for inner in reversed(part.parts) if back else part.parts:
            places = self._reach(inner, places, back=back)
        return places

    def _repeat(self, part: Part, least: int, most: int | None, places: int, *, back: bool = False) -> int:
        for _ in range(least):
            places = self._reach(part, places, back=back)
        if most is None and part.width:
            return self._stride(part, part.width, places, back=back)
        # Most rounds of such as (?:[^']|'')* are single characters, which are passed at once.
        singles = [inner for inner in part.parts if inner.width == 1] if part.kind is Kind.CHOICE else []
        new, count = places, least
        while new and count != most:
            interrupts.check()
            new = self._reach(part, new, back=back) & ~places
            if singles and most is None:
                new = self._stride(singles[0], 1, new, back=back) & ~places
            places |= new
            count += 1
        return places

    def _stride(self, part: Part, width: int, places: int, *, back: bool) -> int:
        """Any number of a part of one width: one of it, then two, then four."""
        begins = self._reach(part, (2 << len(self.match)) - 1, back=True)
        while further := ((places >> width) & begins if back else (places & begins) << width):
            interrupts.check()
            self._spend(self.step)
            places |= further
            begins &= begins >> width
            width *= 2
        return places

    # Who gets what.

    def _share(self, part: Part, begin: int, end: int) -> None:
        """Finds the groups in a part that is known to match from one place to another."""
        interrupts.check()
        if not part.has_groups:
            return
        if part.kind is Kind.GROUP:
            self.groups[part.number] = (begin, end)
            self._share(part.parts[0], begin, end)
        elif part.kind is Kind.SEQUENCE:
            self._share_in_turn(part.parts, begin, end)
        elif part.kind is Kind.CHOICE:
            self._share(next(inner for inner in part.parts if self._fits(inner, begin, end)), begin, end)
        elif (last := self._last_round(part, begin, end)) is not None:
            self._share(part.parts[0], last, end)

    def _fits(self, part: Part, begin: int, end: int) -> bool:
        return bool((self._reach(part, 1 << begin) >> end) & 1)

    def _share_in_turn(self, parts: tuple[Part, ...], begin: int, end: int) -> None:
        self._spend(self.keeping * len(parts))
        rests = [1 << end]
        for part in parts[:0:-1]:
            rests.append(self._reach(part, rests[-1], back=True))
        for part in parts:
            ends = rests.pop()
            if part.width is not None:
                ends = 1 << (begin + part.width)
            elif ends.bit_count() > 1:
                ends &= self._reach(part, 1 << begin)
            middle = _preferred(part, ends)
            self._share(part, begin, middle)
            begin = middle

    def _last_round(self, part: Part, begin: int, end: int) -> int | None:
        """Where the last round of a repetition begins, the only one whose groups count; None: there is none."""
        (inner,) = part.parts
        if inner.width:
            return end - inner.width if end > begin else None
        others = None if part.most is None else part.most - 1
        if part.least:
            # All rounds before it choose as one, and as the quantifier prefers.
            ends = self._repeat(inner, part.least - 1, others, 1 << begin)
            return _preferred(part, ends & self._reach(inner, 1 << end, back=True))
        if begin == end:
            return begin if inner.prefers != SHORTER and self._fits(inner, begin, end) else None
        # Each round chooses for itself, whatever the quantifier prefers, and none is empty.
        rests = [self._repeat(inner, 0, None, 1 << end, back=True) if others is None else 1 << end]
        for _ in range(min(others or 0, end - begin)):
            interrupts.check()
            self._spend(self.keeping)
            rests.append(self._repeat(inner, 0, 1, rests[-1], back=True))
        while True:
            interrupts.check()
            ends = self._reach(inner, 1 << begin) & (rests[0] if others is None else rests.pop())
            middle = _preferred(inner, ends & ~(1 << begin))
            if middle == end:
                return begin
            begin = middle
