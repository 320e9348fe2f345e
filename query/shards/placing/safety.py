"""Check that shards have enough replicas: for status warnings, a node's drain progress, and removing a server.

Any node can run these checks, not only the leader.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from consensus.layout.table import COPIES
from mesh.dataclass import dataclass
from query.shards.messages import Report
from query.shards.placing.facts import FULL, SILENT, Candidate, Facts

ENOUGH = 2
"""Copies that remain when a running node is removed, if there are that many other holders."""

SHARDS, UNREACHABLE_SHARDS = "shards", "unreachable-shards"
"""The subjects of the alerts about missing copies."""

SEE = "see `freecloud db shards`"


def available_copies(facts: Facts) -> dict[int, list[str]]:
    """Return each shard's holders that are reachable and have their copy, as far as the map and gossip tell."""
    lacking = {
        position: frozenset(holder.lacking)
        for position, holder in enumerate(facts.map.holders)
        if holder.id in facts.candidates
        and facts.candidates[holder.id].absent_s is None
        and not holder.problem.startswith(SILENT)
    }
    return {
        shard: [facts.map.holders[one].id for one in place.holders if one in lacking and shard not in lacking[one]]
        for shard, place in facts.map.all_places().items()
    }


def valid_copies(facts: Facts, shard: int, reports: Mapping[str, Report]) -> set[str]:
    """Return the holders of a shard that have reported a copy with all its trimmed rows."""
    place = facts.map.place(shard)
    return {
        holder
        for holder in facts.map.ids(place.holders)
        if holder in reports and reports[holder].as_of >= place.floor and shard in reports[holder].complete
    }


def wanted_copies(facts: Facts) -> dict[int, int]:
    """Return the number of copies that each shard can have with these candidates and pins."""
    wanted = dict.fromkeys(facts.map.all_places(), min(COPIES, len(facts.usable())))
    return wanted | {shard: min(COPIES, len(pinned)) for shard, pinned in facts.map.pinned().items()}


@dataclass(frozen=True, slots=True)
class ShardProblem:
    summary: str
    hint: str = ""
    absent: frozenset[str] = frozenset()  # the names of the holders whose absence causes it
    subject: str = ""  # of its alert

    def __str__(self) -> str:
        return f"{self.summary}; {self.hint}" if self.hint else self.summary


def shard_warnings(facts: Facts) -> list[str]:
    return list(map(str, shard_problems(facts)))


def shard_problems(facts: Facts) -> Iterator[ShardProblem]:
    """Yield the problems for `freecloud status`. A shard without trimmed rows is safe in the Raft log."""
    places, wanted = facts.map.all_places(), wanted_copies(facts)
    counts = {shard: len(holders) for shard, holders in available_copies(facts).items() if places[shard].floor}
    absent = frozenset(one.name for one in facts.usable() if one.absent_s is not None)
    if unreachable := sum(not count for count in counts.values()):
        summary = f"SQL shards with no reachable copy: {unreachable}; statements that need them fail"
        yield ShardProblem(summary, SEE, absent, UNREACHABLE_SHARDS)
    if short := sum(0 < count < wanted[shard] for shard, count in counts.items()):
        yield ShardProblem(f"SQL shards with too few reachable copies: {short}", SEE, absent, SHARDS)
    if facts.fill >= FULL:
        used = f"{facts.buffer_bytes >> 20} of {facts.buffer_bytes_max >> 20} MiB"
        yield ShardProblem(f"the buffer of the sharded tables is nearly full ({used}), so writes may fail", SEE)
    for one in facts.map.holders:
        if one.problem and one.id in facts.candidates:
            name = facts.name(one.id)
            yield ShardProblem(f"shard holder {name}: {one.problem}", absent=absent & {name})
    for extra in facts.map.extras:
        if extra.problem and extra.id in facts.part_time():
            yield ShardProblem(f"{facts.name(extra.id)} cannot keep its extra copies of SQL shards: {extra.problem}")
    yield from map(ShardProblem, _pin_warnings(facts))


def _pin_warnings(facts: Facts) -> Iterator[str]:
    for shard in facts.map.named:
        for holder in shard.pinned:
            if state := _leaving(facts.candidates.get(holder)):
                yield (
                    f"shard {shard.name} is pinned to {facts.name(holder)}, which {state}; pin it elsewhere with "
                    "`freecloud db shards pin`"
                )


def _leaving(candidate: Candidate | None) -> str:
    if candidate is None:
        return "was removed"
    if candidate.is_detaching or candidate.is_draining:
        return "is draining" if candidate.is_node else "is detaching"
    return "is part-time" if candidate.is_part_time else ""


def left_on(facts: Facts, holder: str) -> int:
    """Count a holder's shards that have fewer copies elsewhere than the other holders can store.

    For a part-time node every shard counts that the map still gives it, because floors and reads rely on it.
    """
    if holder in facts.part_time():
        return len(facts.map.assigned(holder))
    has_others = len(facts.candidates) - len(facts.part_time()) > 1
    takers = {one.id for one in facts.usable() if one.takes and not one.is_draining} - {holder}
    pins, left = facts.map.pinned(), 0
    for shard, place in facts.map.all_places().items():
        holders = set(facts.map.ids(place.holders))
        if place.floor and holder in holders:
            others = holders.intersection(facts.candidates) - {holder}
            possible = others | takers.intersection(pins.get(shard, takers))
            left += len(others) < max(min(COPIES, len(possible)), has_others)
    return left


def endangered_by_removal(facts: Facts, holder: str, reports: Mapping[str, Report]) -> tuple[set[int], set[str]]:
    """Return the shards that would have too few valid copies without a holder, and the holders of the other copies."""
    present = {one.id for one in facts.usable() if one.absent_s is None} - {holder}
    pins = facts.map.pinned()
    endangered: set[int] = set()
    relies_on: set[str] = set()
    for shard, place in facts.map.all_places().items():
        if place.floor and holder in facts.map.ids(place.holders):
            valid = valid_copies(facts, shard, reports)
            possible = len(present.intersection(pins.get(shard, present)))
            if len(valid - {holder}) < max(1, min(ENOUGH if holder in valid else 1, possible)):
                endangered.add(shard)
            relies_on |= valid - {holder}
    return endangered, relies_on


def needed_after_stop(facts: Facts, holder: str, reports: Mapping[str, Report] | None) -> tuple[int, set[str]]:
    """Count the shards that only a holder stores, and return the other holders that its stop has to wait for.

    Args:
        reports: The holders' answers to a poll. Without them, the map and gossip decide which copies are valid.
    """
    available, only, needed = available_copies(facts), 0, set[str]()
    for shard, place in facts.map.all_places().items():
        holders = set(facts.map.ids(place.holders))
        if place.floor and holder in holders:
            others = holders.intersection(facts.candidates) - {holder}
            valid = set(available[shard]) if reports is None else valid_copies(facts, shard, reports)
            only += not others
            behind = {one for one in others - valid if facts.candidates[one].absent_s is None}
            if not others & valid:
                needed |= others
            elif len(others & valid) < ENOUGH:
                needed |= {one for one in behind if facts.candidates[one].takes}
    return only, needed
