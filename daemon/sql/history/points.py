"""The index of the SQL history, and the rules for adding, thinning and collecting. It does no I/O.

**Age** is measured on the history's own clock, which follows the leader's but advances by at most `STEP_MS_MAX` from
one point to the next. A clock that is set forward, or a mesh that was off for a month, therefore ages it by a day.

**Collection** takes no lock. A writer reuses only the chunks of its *base*, the newest point when it began, and names
its new chunks with the index's *epoch* at that time. Its point is added only if the base is still listed and the epoch
has advanced by less than `EPOCHS`. So an unreferenced chunk that is `EPOCHS` old can never be referenced again.
"""

from __future__ import annotations

import json
from collections.abc import Container
from dataclasses import asdict, replace
from itertools import pairwise

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DamagedError, ExhaustedError

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
KEPT_MS = 7 * DAY_MS
STEP_MS_MAX = DAY_MS + HOUR_MS

FIRST_PAUSE_MS, PAUSE_MS = MINUTE_MS, 10 * MINUTE_MS
"""The shortest time between scheduled points grows from the first to the second as a new history gets older."""

PAUSE_PER_WORK = 50
"""Scheduled points take about a fiftieth of the time at most."""

BYTES_PER_DAY = 1024**3
"""Scheduled points add about this much at most, beyond the daily one."""

MARKED_MAX = 100
POINTS_MAX = 2000
EPOCHS = 3
EPOCH_MS = HOUR_MS

SCHEDULED = "scheduled"


@dataclass(frozen=True, slots=True)
class Point:
    """The state of all built-in databases at one time.

    Args:
        at_ms: The leader's time of the snapshot.
        is_marked: It precedes a risky change, so thinning spares it.
        position: The index of a Raft entry of the SQL store. The point has at least the changes up to it.
        root: The root of its manifest.
        clock_ms: Its time on the history's clock.
    """

    at_ms: int
    reason: str
    is_marked: bool
    position: int
    root: str = ""
    tables: int = 0
    size_bytes: int = 0
    added_bytes: int = 0
    took_ms: int = 0
    id: str = ""
    clock_ms: int = 0


@dataclass(frozen=True, slots=True)
class Index:
    """The points, oldest first.

    Args:
        key: The key of the chunks' hashes, in hexadecimal.
        last_id: The number of the point that was added last.
        epoch_ms: When the epoch began.
    """

    key: str
    points: tuple[Point, ...] = ()
    last_id: int = 0
    epoch: int = 0
    epoch_ms: int = 0

    @property
    def newest(self) -> Point | None:
        return self.points[-1] if self.points else None

    def find(self, point_id: str) -> Point | None:
        return next((each for each in self.points if each.id == point_id), None)

    def clock_at(self, now_ms: int) -> int:
        """Return the time on the history's clock."""
        if (newest := self.newest) is None:
            return now_ms
        return newest.clock_ms + min(max(now_ms - newest.at_ms, 0), STEP_MS_MAX)


def encode_index(index: Index) -> bytes:
    return json.dumps(asdict(index), separators=(",", ":")).encode()


def decode_index(content: bytes) -> Index:
    try:
        fields = json.loads(content)
        return Index(**fields | {"points": tuple(Point(**each) for each in fields["points"])})
    except (ValueError, TypeError, KeyError) as error:
        raise DamagedError("the index of the SQL history is damaged", why=str(error)) from error


def with_point(index: Index, point: Point, began: Index, *, lacks_tables: bool = False) -> Index:
    """Add a point, which gets the id `last_id` of the result.

    Args:
        began: The index from which its writer took the base and the epoch.
        lacks_tables: Its base has a table that it has not, and is therefore marked.

    Raises:
        ConflictError: Some of its chunks may have been collected.
        ExhaustedError: The index is full.
    """
    base = began.newest
    if index.epoch >= began.epoch + EPOCHS or (base is not None and index.find(base.id) is None):
        raise ConflictError("cannot add the point to the SQL history", why="it took so long that its data has expired")
    if len(index.points) >= POINTS_MAX:
        what = f"the SQL history has too many points (the limit is {POINTS_MAX})"
        raise ExhaustedError(what, hint="most are removed when they are an hour old")
    points = list(index.points)
    if lacks_tables and base is not None:
        points = [replace(each, is_marked=True) if each.id == base.id else each for each in points]
    place = len(points)
    while place and _is_later(points[place - 1], point):  # its snapshot was stored first
        place -= 1
    clock_ms = points[place].clock_ms if place < len(points) else index.clock_at(point.at_ms)
    points.insert(place, replace(point, id=str(index.last_id + 1), clock_ms=clock_ms))
    return replace(index, points=tuple(points), last_id=index.last_id + 1)


def _is_later(point: Point, other: Point) -> bool:
    """Compare both, because a clock can be set back, and so can the log by a recovery."""
    return point.position > other.position and point.at_ms >= other.at_ms


def thinned(index: Index, now_ms: int, pinned: Container[str]) -> Index:
    """Keep all points for an hour, the last of each hour for a day, and the last of each day for a week.

    A point's age counts from the next point, because it was the newest state until then. So the last never expires.
    """
    clock_ms = index.clock_at(now_ms)
    marked = {each.id for each in [each for each in index.points if each.is_marked][-MARKED_MAX:]}
    kept = []
    for point, following in pairwise(index.points):
        age_ms = clock_ms - following.clock_ms
        period_ms = HOUR_MS if age_ms < DAY_MS else DAY_MS
        ends_period = point.clock_ms // period_ms != following.clock_ms // period_ms
        is_wanted = age_ms < KEPT_MS and (ends_period or point.id in marked)
        if is_wanted or age_ms < HOUR_MS or point.id in pinned:
            kept.append(point)
    return replace(index, points=(*kept, *index.points[-1:]))


def pause_ms(index: Index) -> int:
    """Return how long after the newest point the next scheduled one is due, if the databases have changed."""
    if (newest := index.newest) is None:
        return 0
    history_ms = newest.clock_ms - index.points[0].clock_ms
    shortest_ms = min(max(history_ms // 2, FIRST_PAUSE_MS), PAUSE_MS)
    for_cost_ms = max(newest.took_ms * PAUSE_PER_WORK, newest.added_bytes * DAY_MS // BYTES_PER_DAY)
    return min(max(shortest_ms, for_cost_ms), DAY_MS)


def is_collectable(index: Index, chunk_epoch: int) -> bool:
    """Return whether a chunk that no point of this index needs can be deleted."""
    return chunk_epoch + EPOCHS <= index.epoch


def with_first_epoch(index: Index, now_ms: int) -> Index:
    return index if index.epoch_ms else replace(index, epoch_ms=now_ms)


def with_next_epoch(index: Index, now_ms: int) -> Index:
    """Begin a new epoch, unless the present one is young."""
    if abs(now_ms - index.epoch_ms) < EPOCH_MS:
        return index
    return replace(index, epoch=index.epoch + 1, epoch_ms=now_ms)
