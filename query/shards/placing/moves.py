"""Compute the next shard moves that bring the current placement closer to the desired one.

A move first adds the new replicas, and removes the old ones only when all desired replicas are complete and current.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from functools import cache

from mesh.dataclass import dataclass
from query.shards.placing.facts import Facts
from query.shards.placing.targets import Targets
from query.shards.transitions import PLACE_MAX, Assignment

Ids = frozenset[str]

LOST, REMOVED, OVERDUE = "its copy is lost", "it was removed", "it has been silent or stalled for too long"


@dataclass(frozen=True, slots=True)
class Copies:
    """A server's recent report on its shard replicas: which are complete or missing, and up to which Raft log index."""

    as_of: int
    complete: frozenset[int]
    lacking: tuple[int, ...]  # of the shards that the map gives it


@dataclass(frozen=True, slots=True)
class Conditions:
    """The input for planning shard moves: each server's replicas, which servers are silent, and which can take more."""

    copies: Mapping[str, Copies]
    overdue: Ids  # silent or stalled for so long that they lose their shards
    quiet: Ids  # silent for so long that no move waits for them
    takers: Ids  # may receive shards
    batch: int  # moves of shards with trimmed rows that may run at once


@dataclass(frozen=True, slots=True)
class Step:
    assignments: tuple[Assignment, ...]
    dropped: Mapping[tuple[str, str], int]  # shards, by holder and reason
    moving: int  # shards that are being copied after this step


def next_step(facts: Facts, targets: Targets, conditions: Conditions) -> Step:
    """Drop failed holders, finish or abandon moves, and start the most urgent new ones."""
    return _Planner(facts, targets, conditions).plan()


class _Planner:
    def __init__(self, facts: Facts, targets: Targets, conditions: Conditions) -> None:
        self._facts, self._targets, self._conditions = facts, targets, conditions
        self._places, self._pins = facts.map.all_places(), facts.map.pinned()
        self._dropped: Counter[tuple[str, str]] = Counter()

    def plan(self) -> Step:
        before = self._unfinished()
        after = {shard: self._settled(shard, *before[shard]) for shard in before}
        room = self._conditions.batch - sum(bool(after[shard][1] and self._places[shard].floor) for shard in after)
        for shard in sorted(after, key=lambda shard: len(after[shard][0])):
            holders, incoming = after[shard]
            is_copied = self._places[shard].floor > 0
            if not incoming and (room > 0 or not is_copied) and (incoming := self._to_add(shard, holders, before)):
                after[shard] = holders, incoming
                room -= is_copied
        grouped: dict[tuple[Ids, Ids], list[int]] = defaultdict(list)
        for shard, (holders, incoming) in after.items():
            if (holders, incoming) != before[shard] or (self._places[shard].target and not incoming):
                grouped[holders, holders | incoming if incoming else incoming].append(shard)
        assignments = tuple(
            Assignment(tuple(shards), tuple(sorted(holders)), tuple(sorted(target)))
            for (holders, target), shards in grouped.items()
        )
        return Step(assignments, self._dropped, sum(bool(incoming) for _, incoming in after.values()))

    def _unfinished(self) -> dict[int, tuple[Ids, Ids]]:
        """Return the holders and incoming holders of each shard that is not safely at its target."""
        current, copies = self._facts.map, self._conditions.copies
        failing = self._conditions.overdue | {one.id for one in current.holders if one.id not in self._facts.candidates}
        lacking = frozenset[int]().union(*(one.lacking for one in copies.values()))
        ids = cache(lambda positions: frozenset(current.ids(positions)))
        return {
            shard: (holders, ids(place.target) - holders)
            for shard, place in self._places.items()
            for holders in [ids(place.holders)]
            if place.target or holders != self._targets[shard] or shard in lacking or holders & failing
        }

    def _valid(self, shard: int, holders: Ids) -> Ids:
        copies, floor, horizon = self._conditions.copies, self._places[shard].floor, self._facts.map.horizon
        return frozenset(
            one
            for one in holders
            if one in copies and shard in copies[one].complete and floor <= copies[one].as_of <= horizon
        )

    def _lacks(self, holder: str, shard: int) -> bool:
        return holder in self._conditions.copies and shard not in self._conditions.copies[holder].complete

    def _settled(self, shard: int, holders: Ids, incoming: Ids) -> tuple[Ids, Ids]:
        """Return a shard's holders and incoming holders, after all changes that need no new copy."""
        conditions, target = self._conditions, self._targets[shard]
        valid = self._valid(shard, holders | incoming)
        holders, incoming = holders | (incoming & valid), incoming - valid
        is_buffered = not self._places[shard].floor
        for holder in sorted(holders - valid) if valid or is_buffered else ():
            if self._lacks(holder, shard) or holder not in self._facts.candidates:
                self._dropped[holder, LOST if holder in self._facts.candidates else REMOVED] += 1
                holders -= {holder}
        if len(valid - conditions.overdue) >= 2 or is_buffered:  # a single copy is not trimmed, so nothing is gained
            self._dropped.update((holder, OVERDUE) for holder in holders & conditions.overdue)
            holders -= conditions.overdue
        incoming = (incoming & target & conditions.takers) - conditions.quiet
        sources = {one for one in holders - conditions.quiet if one in self._facts.candidates}
        if not is_buffered and all(self._lacks(one, shard) for one in sources):
            incoming = frozenset()
        if target and target <= valid:
            holders = target | (self._awaited(shard, holders) if len(target) == 1 else frozenset())
        return holders, incoming

    def _awaited(self, shard: int, holders: Ids) -> Ids:
        """Return the overdue holders that the shard may keep, in case they come back."""
        staying = {one.id for one in self._facts.usable()}
        return holders & self._conditions.overdue & staying & frozenset(self._pins.get(shard, holders))

    def _to_add(self, shard: int, holders: Ids, before: Mapping[int, tuple[Ids, Ids]]) -> Ids:
        """Return the holders that can start to copy a shard.

        Each must have reported that it does not have the shard while the map did not give it to it. So no copy from an
        earlier assignment, or from before `Forget`, is taken for a new one.
        """
        missing = (self._targets[shard] & self._conditions.takers) - before[shard][0] - before[shard][1]
        if not missing or (self._places[shard].floor and not self._valid(shard, holders)):
            return frozenset()
        rationed = {one.id for one in self._facts.candidates.values() if one.is_rationed}
        if rationed and self._places[shard].floor and len(self._valid(shard, holders)) >= 2:
            # A shard with one copy does not wait, because its writes would fill the buffer and then be refused.
            missing = frozenset() if holders & rationed else missing - rationed
        ready = sorted(one for one in missing if self._lacks(one, shard))
        return frozenset(ready[: PLACE_MAX - len(holders)])
