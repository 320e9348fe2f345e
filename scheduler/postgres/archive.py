"""Decides what the archive of the managed server can restore, when it needs a base backup, and what it may delete.

Each generation of the server has an archive of its own, because timeline numbers are unique only within one. The
newest timeline's history says which timeline each WAL segment must come from. What a deposed primary archived after
its successor branched off is therefore never used.

The segment that is still being written is archived in parts. Ending it early, as `archive_timeout` does, would make
every member write the whole of it.

Source: https://www.postgresql.org/docs/18/continuous-archiving.html#BACKUP-TIMELINES
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field, replace

from mesh.dataclass import dataclass
from mesh.errors import DamagedError

SEGMENT_BYTES = 8 << 20
SEGMENTS_PER_ID = (1 << 32) // SEGMENT_BYTES

HOUR_MS = 3_600_000
BASE_EVERY_MS = 24 * HOUR_MS
WINDOW_MS = 7 * 24 * HOUR_MS

REPLAY_MS_MAX = 12 * HOUR_MS
"""The time for which a restore may read the archive. Files are kept this much longer than the window needs them."""

PARTS_MAX = 120
"""A segment with this many parts is ended, so that a replay has few objects to read."""

SEGMENT = re.compile(r"[0-9A-F]{24}")


def segment_name(timeline: int, number: int) -> str:
    return f"{timeline:08X}{number // SEGMENTS_PER_ID:08X}{number % SEGMENTS_PER_ID:08X}"


def segment_number(name: str) -> int:
    return int(name[8:16], 16) * SEGMENTS_PER_ID + int(name[16:24], 16)


def timeline_of(name: str) -> int:
    return int(name[:8], 16)


def history_name(timeline: int) -> str:
    return f"{timeline:08X}.history"


@dataclass(frozen=True, slots=True)
class History:
    """A timeline and its ancestors."""

    timeline: int = 1
    ends: tuple[tuple[int, int], ...] = ()  # each ancestor, oldest first, with the segment in which it ended

    def name_of(self, number: int) -> str:
        """Name the file that has a segment. The one in which a timeline ended is complete only in the next timeline."""
        return segment_name(next((each for each, end in self.ends if number < end), self.timeline), number)

    def is_abandoned(self, name: str) -> bool:
        """Check whether a segment belongs to an earlier timeline, and was written after that had ended."""
        return timeline_of(name) < self.timeline and name != self.name_of(segment_number(name))


def parse_history(timeline: int, content: bytes) -> History:
    ends = []
    for line in content.splitlines():
        if match := re.match(rb"([0-9]{1,10})\t([0-9A-F]{1,8})/([0-9A-F]{1,8})\b", line):
            ends.append((int(match[1]), (int(match[2], 16) << 32 | int(match[3], 16)) // SEGMENT_BYTES))
        elif line.strip():
            raise DamagedError(f"invalid timeline history file {history_name(timeline)}")
    return History(timeline, tuple(ends))


@dataclass(frozen=True, slots=True, order=True)
class Base:
    """A base backup."""

    generation: int
    finished_ms: int  # the earliest time that it can restore
    timeline: int
    first: int  # the segments that make it consistent
    last: int
    data_bytes: int = 0  # unpacked
    path: str = ""


@dataclass(frozen=True, slots=True, order=True)
class Part:
    """A range of the bytes of a segment that was not complete yet."""

    segment: str
    start: int
    end: int
    written_ms: int = 0  # it has the commits up to this time
    sha256: str = ""  # of the segment up to `end`

    @property
    def name(self) -> str:
        return f"{self.segment}.{self.start:08X}"


def unbroken(parts: Iterable[Part]) -> tuple[Part, ...]:
    """Return those parts of one segment that follow each other from its beginning."""
    found: list[Part] = []
    for part in sorted(parts):
        if part.start == (found[-1].end if found else 0):
            found.append(part)
    return tuple(found)


@dataclass(frozen=True, slots=True)
class Generation:
    """The archived files of one generation."""

    history: History = field(default_factory=History)
    bases: list[Base] = field(default_factory=list)
    segments: dict[str, int] = field(default_factory=dict)  # each with the time of its last write
    parts: list[Part] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Replay:
    """A base backup, and the unbroken WAL after it."""

    base: Base
    history: History
    last: int  # segment
    until_ms: int  # when that, or the tail, was last written
    is_open: bool  # the server's unarchived WAL continues it
    tail: tuple[Part, ...] = ()  # the beginning of the segment after `last`


@dataclass(frozen=True, slots=True)
class Span:
    """A period in which any moment can be restored."""

    from_ms: int
    to_ms: int


def replays_of(generations: Mapping[int, Generation], current: int) -> list[Replay]:
    """Return the usable base backups with their WAL, oldest first."""
    found = []
    for number, generation in generations.items():
        history, segments = generation.history, generation.segments
        numbers = {segment_number(name) for name in segments if name == history.name_of(segment_number(name))}
        ends = sorted(each for each in numbers if each + 1 not in numbers)
        for base in generation.bases:
            if base.first in numbers and history.name_of(base.last) == segment_name(base.timeline, base.last):
                last = ends[bisect_left(ends, base.first)]
                if last >= base.last:
                    is_open = number == current and last == ends[-1]
                    following = history.name_of(last + 1)
                    tail = unbroken(part for part in generation.parts if part.segment == following)
                    times = base.finished_ms, segments[history.name_of(last)], *(part.written_ms for part in tail)
                    found.append(Replay(base, history, last, max(times), is_open, tail))
    return sorted(found, key=lambda replay: replay.base)


def without(generations: Mapping[int, Generation], number: int, lost: str) -> dict[int, Generation]:
    """Return the archive without one file of a generation: a segment or part by name, or a base backup by path."""
    bases = [base for base in generations[number].bases if base.path != lost]
    segments = {name: at_ms for name, at_ms in generations[number].segments.items() if name != lost}
    parts = [part for part in generations[number].parts if part.name != lost]
    return {**generations, number: replace(generations[number], bases=bases, segments=segments, parts=parts)}


def window_of(replays: list[Replay], now_ms: int) -> list[Span]:
    """Return the restorable periods, oldest first. There are several only if WAL was lost."""
    spans: list[Span] = []
    for replay in sorted(replays, key=lambda each: each.base.finished_ms):
        start, end = max(replay.base.finished_ms, now_ms - WINDOW_MS), now_ms if replay.is_open else replay.until_ms
        if spans and start <= spans[-1].to_ms:
            spans[-1] = Span(spans[-1].from_ms, max(end, spans[-1].to_ms))
        elif start <= end:
            spans.append(Span(start, end))
    return spans


def replay_for(replays: list[Replay], at_ms: int, now_ms: int) -> Replay | None:
    """Choose the latest base backup from which a time can be reached. Return None outside the window."""
    for replay in reversed(replays):
        if max(replay.base.finished_ms, now_ms - WINDOW_MS) <= at_ms <= (now_ms if replay.is_open else replay.until_ms):
            return replay
    return None


def is_base_due(replays: list[Replay], now_ms: int) -> bool:
    """Check whether no base backup of the last day leads to the present. One from the future does not count."""
    return not any(each.is_open and -HOUR_MS < now_ms - each.base.finished_ms < BASE_EVERY_MS for each in replays)


def oldest_needed(replays: list[Replay], now_ms: int) -> Base | None:
    """Return the base backup before which everything may be deleted."""
    old = [each.base for each in replays if each.base.finished_ms <= now_ms - WINDOW_MS - REPLAY_MS_MAX]
    return old[-1] if old else None


def expired_bases(generations: Mapping[int, Generation], kept: Base) -> list[Base]:
    return sorted(base for generation in generations.values() for base in generation.bases if base < kept)


def expired_segments(generations: Mapping[int, Generation], kept: Base) -> Iterator[tuple[int, str]]:
    """Yield the generation and name of each segment and part that neither this base backup nor a later one needs."""
    first = min(base.first for base in generations[kept.generation].bases if base >= kept)
    for number, generation in sorted(generations.items()):
        for name in sorted([*generation.segments, *(part.name for part in generation.parts)]):
            if (number, segment_number(name)) < (kept.generation, first):
                yield number, name


def is_awaited(generation: Generation, name: str) -> bool:
    """Check whether a standby must keep a segment that is not in the archive.

    A primary archives all complete segments before it begins a base backup, so no earlier one will arrive.
    """
    is_passed = any(name < segment_name(base.timeline, base.first) for base in generation.bases)
    return not is_passed and not generation.history.is_abandoned(name)
