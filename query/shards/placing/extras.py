"""The leader's rules for part-time nodes and their extra copies of shards.

The horizon and the floors allow for such a node only while it answers and the buffer has room to spare, so that no
writer waits for it. An extra copy becomes an ordinary one when all holders of its shard are lost.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import replace

from query.shards.messages import ExtraPoll, ExtraReport, Poll, Report
from query.shards.placing.facts import FILLING, Facts
from query.shards.placing.health import Health
from query.shards.placing.moves import Conditions
from query.shards.shard_map import ExtraCopy, Holder, ShardMap
from query.shards.transitions import HOLDERS_MAX, PROBLEM_MAX, Adopt

ASLEEP_S = 5.0
"""After this silence nothing allows for a part-time node."""

BEHIND_S, BEHIND_WHILE_FILLING_S = 30.0, 4.0
"""The longest that floors stay behind for it. The second is less than writers wait for room."""

NO_ROOM = 1 / 2
"""From this share of the buffer on, nothing allows for it."""


class Extras:
    """The part of the coordinator that deals with extra copies. `health` has an entry for each candidate."""

    def __init__(self) -> None:
        self._seen: deque[tuple[float, int, int]] = deque()  # the time, and the store's index and the horizon then
        self._needless: set[str] = set()

    def poll(self, poll: Poll, holder: str, facts: Facts) -> Poll:
        """Tell a part-time node to keep extra copies, and an always-on one to delete those that nothing needs."""
        is_part_time = facts.candidates[holder].is_part_time
        if is_part_time or holder in self._needless:
            return ExtraPoll(poll.version, poll.horizon, poll.ignore_after_s, keeps=is_part_time)
        return poll

    def note(self, now: float, facts: Facts) -> None:
        self._seen.append((now, facts.index, facts.map.horizon))
        while len(self._seen) > 1 and self._seen[1][0] <= now - BEHIND_S:
            self._seen.popleft()

    def _before(self, now: float, seconds: float) -> tuple[int, int]:
        """Return the store's index and the horizon of so long ago, or zeros if this term is younger."""
        return next(((index, horizon) for at, index, horizon in reversed(self._seen) if at <= now - seconds), (0, 0))

    def horizon_max(self, now: float, facts: Facts, health: Mapping[str, Health]) -> int:
        """Return the highest horizon that spares the open transactions of part-time nodes."""
        awake = [health[one].since for one in facts.part_time() if _is_awake(now, facts, one, health[one])]
        overdue = self._before(now, BEHIND_WHILE_FILLING_S)[0] if facts.fill >= FILLING else 0
        return max(overdue, min(awake, default=facts.index))

    def held_back(
        self, now: float, facts: Facts, health: Mapping[str, Health], copied: tuple[Holder, ...]
    ) -> tuple[Holder, ...]:
        """Return the holders' reports, reduced so that no floor passes an extra copy that follows the changes."""
        if facts.part_time() and facts.fill < FILLING:
            copied = tuple(_without_first_floors(facts.map, one) for one in copied)
        following = [
            report.as_of if (report := health[one.id].report) else 0
            for one in facts.candidates.values()
            if (one.is_part_time or isinstance(health[one.id].report, ExtraReport))
            and _is_awake(now, facts, one.id, health[one.id])
            and not health[one.id].problem(now)
        ]
        if not following:
            return copied
        overdue = self._before(now, BEHIND_WHILE_FILLING_S if facts.fill >= FILLING else BEHIND_S)[1]
        return tuple(replace(one, as_of=min(one.as_of, max(overdue, min(following)))) for one in copied)

    def adoption(
        self, facts: Facts, health: Mapping[str, Health], conditions: Conditions, *, is_quiet: bool
    ) -> Adopt | None:
        """Return the entry that replaces lost holders by a current extra copy, and note which copies are needless.

        Args:
            is_quiet: No shard is moving or about to move.
        """
        copies, self._needless = conditions.copies, set()
        reports = {one: report for one in copies if isinstance(report := health[one].report, ExtraReport)}
        if not reports:
            return None
        unconfirmed, lost = set[int](), set[int]()
        present = {one.id for one in facts.candidates.values() if one.absent_s is None} - conditions.quiet
        for shard, place in facts.map.all_places().items():
            holders = facts.map.ids(place.holders)
            if place.floor and not any(one in copies and shard in copies[one].complete for one in holders):
                unconfirmed.add(shard)
                if all(one in copies or one not in present for one in holders):
                    lost.add(shard)
        if is_quiet:
            self._needless = {
                one
                for one, report in reports.items()
                if not facts.candidates[one].is_part_time and unconfirmed.isdisjoint(report.extra + report.older)
            }
        return next((one for one in adoptions(facts.map, reports, lost) if not one.is_older), None)

    @property
    def has_needless(self) -> bool:
        return bool(self._needless)


def _is_awake(now: float, facts: Facts, node: str, health: Health) -> bool:
    return facts.fill < NO_ROOM and facts.candidates[node].absent_s is None and health.silent_s(now) < ASLEEP_S


def _without_first_floors(current: ShardMap, report: Holder) -> Holder:
    """Keep a shard's first floor above the map's version, so that a node that slept through `Forget` sees a gap."""
    if report.as_of >= current.version:
        return report
    buffered = (shard for shard, place in current.all_places().items() if not place.floor)
    return replace(report, lacking=tuple(sorted({*report.lacking, *buffered})))


def recorded_copies(facts: Facts, health: Mapping[str, Health], fresh: Collection[str]) -> tuple[ExtraCopy, ...]:
    """Return the map's records of the part-time nodes, renewed for those with a `fresh` report."""
    known = {one.id: one for one in facts.map.extras}
    for node in facts.part_time():
        if node in fresh and (report := health[node].report) is not None:
            has = {*report.complete, *(report.extra if isinstance(report, ExtraReport) else ())}
            lacking = tuple(shard for shard in facts.map.copied_extra() if shard not in has)
            known[node] = ExtraCopy(node, report.as_of, lacking, report.problem[:PROBLEM_MAX])
    return tuple(known[node] for node in facts.part_time() if node in known)[:HOLDERS_MAX]


def has_news(current: ShardMap, extras: tuple[ExtraCopy, ...]) -> bool:
    """Return whether these records would change what `status` and `db shards` show."""
    after = replace(current, extras=extras)
    old, new = ([(one.id, one.problem, each.extra_lag(one.id)) for one in each.extras] for each in (current, after))
    return old != new


def adoptions(current: ShardMap, reports: Mapping[str, Report], lost: Collection[int]) -> list[Adopt]:
    """Choose an extra copy for each lost shard that has one: a current copy if possible, else an older one."""
    extras = [(node, report) for node, report in sorted(reports.items()) if isinstance(report, ExtraReport)]
    extras.sort(key=lambda each: len(each[1].older))
    left, found = set(lost), []
    for is_older in (False, True):
        for node, report in extras:
            shards = left.intersection(report.extra + report.older if is_older else report.extra)
            if shards := {one for one in shards if is_older or current.place(one).floor <= report.as_of}:
                found.append(Adopt(current.version, node, tuple(sorted(shards)), report.as_of, is_older))
                left -= shards
    return found
