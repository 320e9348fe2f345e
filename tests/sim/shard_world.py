"""A seeded model of a mesh with sharded tables: the real coordinator and transitions, with doubles of the holders.

A row is the index of the entry that inserted it. Reports and proposals are delayed, also across changes of the leader.
"""

from __future__ import annotations

import random
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import partial

from query.shards.keys import named_shard
from query.shards.messages import ExtraPoll, ExtraReport, Poll, Report
from query.shards.placing.coordinator import Coordinator
from query.shards.placing.extras import adoptions
from query.shards.placing.facts import Candidate, Facts
from query.shards.shard_map import ShardMap
from query.shards.transitions import Advance, MapEntry, next_map, with_named
from query.store.refusals import NotApplied

NAMED = {named_shard(name): name for name in ("eu", "us")}
ROW_BYTES, BUFFER_ROWS = 1000, 400
DROP_AFTER_S = 60.0
TICK_S = 0.5


@dataclass
class ModelHolder:
    candidate: Candidate
    down_since: float | None = None
    is_mute: bool = False  # it fails its polls, although gossip sees it alive
    problem: str = ""
    transaction: tuple[int, float] | None = None  # `since`, and when it began
    version: int = 0
    as_of: int = 0
    copies: dict[int, set[int]] = field(default_factory=dict)
    keeps_extra: bool = False
    extra: dict[int, set[int]] = field(default_factory=dict)
    older: dict[int, set[int]] = field(default_factory=dict)

    def report(self, since: int = 0, *, is_working: bool = False) -> Report:
        is_working |= bool(self.older)
        fields = self.version, since, self.as_of, tuple(self.copies), 0, self.problem, False, is_working, 0
        return ExtraReport(*fields, tuple(self.extra), tuple(self.older)) if self.keeps_extra else Report(*fields)

    @property
    def answers(self) -> bool:
        return self.down_since is None and not self.is_mute


class World:
    def __init__(self, seed: int, nodes: int, *, lateness: float = 0.0) -> None:
        self.rng, self.lateness = random.Random(seed), lateness
        self.now, self.index, self.changed_at = 0.0, 10, 10
        self.map = with_named(ShardMap(), NAMED, self.index)
        self.rows: dict[int, set[int]] = defaultdict(set)
        self.buffer: dict[int, set[int]] = defaultdict(set)
        self.holders: dict[str, ModelHolder] = {}
        self.counts: Counter[str] = Counter()
        self.events: list[tuple[str, str]] = []
        self._later: list[tuple[float, Callable[[], object]]] = []
        self.coordinator = Coordinator(DROP_AFTER_S)
        for _ in range(nodes):
            self.add()

    def add(self, name: str = "", capacity: int = 10_200, zone: str = "") -> ModelHolder:
        self.counts["joined"] += 1
        name = name or f"n{self.counts['joined']}"
        holder = self.holders[name] = ModelHolder(Candidate(name, name, capacity, zone))
        return holder

    def change(self, name: str, **fields: object) -> None:
        self.holders[name].candidate = replace(self.holders[name].candidate, **fields)  # type: ignore[arg-type]

    def set_role(self, name: str, *, is_part_time: bool) -> None:
        self.change(name, is_part_time=is_part_time, is_eligible=not is_part_time)

    def recover(self, name: str) -> set[int]:
        """Lose all other nodes for good, and continue on this one. Return the shards that it says are older."""
        survivor = self.holders[name]
        for other in self.holders.values():
            other.down_since = None if other is survivor else self.now
        self._later.clear()
        self.set_role(name, is_part_time=False)
        self.elect()
        self._work(name, survivor)
        lost = {
            shard for shard, place in self.map.all_places().items() if place.floor and name not in self.valid(shard)
        }
        older: set[int] = set()
        for entry in adoptions(self.map, {name: survivor.report()}, lost):
            self.index += 1
            self.map = next_map(self.map, replace(entry, version=self.map.version), self.index)
            for shard in entry.shards if entry.is_older else ():
                survivor.copies[shard] = survivor.older.pop(shard)
                self.rows[shard] = survivor.copies[shard] | self.buffer[shard]
                older.add(shard)
            self._work(name, survivor)
        self.check()
        return older

    def start(self, name: str) -> None:
        self.holders[name].down_since = self.holders[name].transaction = None
        self.change(name, boot=self.rng.randbytes(8), is_restarting=False)

    def lose_file(self, name: str) -> None:
        self.holders[name] = ModelHolder(self.holders[name].candidate)
        self.start(name)

    def elect(self) -> None:
        self.coordinator = Coordinator(DROP_AFTER_S)

    def write(self, shards: Iterable[int]) -> None:
        for shard in shards:
            if self.marks < BUFFER_ROWS:
                self.index = self.changed_at = self.index + 1
                self.rows[shard].add(self.index)
                self.buffer[shard].add(self.index)

    @property
    def marks(self) -> int:
        return sum(map(len, self.buffer.values()))

    def facts(self) -> Facts:
        candidates = {
            name: one.candidate
            if one.down_since is None or not one.candidate.is_node
            else replace(one.candidate, absent_s=self.now - one.down_since)
            for name, one in self.holders.items()
        }
        oldest, marks = {shard: min(rows) for shard, rows in self.buffer.items() if rows}, self.marks
        sizes = marks * ROW_BYTES, BUFFER_ROWS * ROW_BYTES
        return Facts(self.map, self.index, self.changed_at, oldest, marks, *sizes, candidates)

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK_S)):
            self.now += TICK_S
            due = [act for at, act in self._later if at <= self.now]
            self._later = [(at, act) for at, act in self._later if at > self.now]
            for act in due:
                act()
            self._round()

    def settle(self) -> None:
        """Run until the coordinator has nothing to do, now or later."""
        for _ in range(2000):
            self.run(TICK_S)
            if self.coordinator.wake_at == float("inf") and not self._later:
                return
        raise AssertionError(f"the coordinator does not come to rest: {self.marks} marks, {self.shares()}")

    def _round(self) -> None:
        coordinator = self.coordinator
        if (polls := coordinator.polls(self.now, self.facts())) is None:
            return
        for name, poll in polls.items():
            self.counts["polls"] += 1
            self._soon(partial(self._deliver, coordinator, name, self._answer(name, poll)))
        decision = coordinator.decide(self.now, self.facts())
        self.events += decision.events
        for entry in decision.entries:
            self._soon(partial(self.apply, entry))

    def _deliver(self, coordinator: Coordinator, name: str, report: Report | str) -> None:
        coordinator.answered(self.now, name, report)

    def _soon(self, act: Callable[[], object]) -> None:
        if self.rng.random() < self.lateness:
            self._later.append((self.now + self.rng.uniform(0, 8), act))
        else:
            act()

    def apply(self, entry: MapEntry) -> bool:
        self.index += 1
        try:
            self.map = next_map(self.map, entry, self.index)
        except NotApplied:
            self.counts["refused"] += 1
            return False
        self.counts[type(entry).__name__] += 1
        if isinstance(entry, Advance):
            for shard, rows in self.buffer.items():
                floor = self.map.place(shard).floor
                rows -= {row for row in rows if row <= floor}
        self.check()
        return True

    def _answer(self, name: str, poll: Poll) -> Report | str:
        holder = self.holders[name]
        if not holder.answers:
            return "timed out"
        if not holder.problem and self.rng.random() >= self.lateness:
            holder.keeps_extra = poll.keeps if isinstance(poll, ExtraPoll) else holder.keeps_extra
            self._work(name, holder)
        since, began = holder.transaction or (self.index, self.now)
        if 0 < poll.ignore_after_s < self.now - began:
            since = self.index
        is_working = not holder.problem and holder.copies.keys() != set(self.map.assigned(name))
        is_working &= any(place.target for place in self.map.all_places().values())
        return holder.report(since, is_working=is_working)

    def _work(self, name: str, holder: ModelHolder) -> None:
        """Discard, drain and copy, as a holder does. It may copy only a part of its incoming shards."""
        places, assigned = self.map.all_places(), self.map.assigned(name)
        kept = {shard for shard in assigned if places[shard].floor <= holder.as_of}
        had = holder.extra | holder.copies
        holder.copies = {shard: rows for shard, rows in had.items() if shard in kept}
        self._keep_extra(holder, had)
        holder.version, holder.as_of = self.map.version, self.map.horizon
        for shard in assigned:
            if shard not in holder.copies and name not in self.map.ids(places[shard].holders):
                sources = [one for one in self.valid(shard) if self.holders[one].answers]
                if (sources or not places[shard].floor) and self.rng.random() >= self.lateness / 10:
                    holder.copies[shard] = self._fetch(sources, shard)
                    self.counts["copied"] += bool(places[shard].floor)
        for shard in list(holder.older):
            sources = [one for one in self.valid(shard) if self.holders[one].answers]
            if shard in holder.copies:
                del holder.older[shard]
            elif (sources or not places[shard].floor) and self.rng.random() >= self.lateness / 10:
                holder.older.pop(shard)
                rows = self._fetch(sources, shard)
                (holder.copies if shard in assigned else holder.extra)[shard] = rows
        for copies in (holder.copies, holder.extra, holder.older):
            for shard in self.buffer.keys() & copies.keys():
                copies[shard] |= {row for row in self.buffer[shard] if row <= holder.as_of}

    def _fetch(self, sources: list[str], shard: int) -> set[int]:
        return set(self._copy(sources[0], shard) or ()) if self.map.place(shard).floor else set()

    def _keep_extra(self, holder: ModelHolder, had: dict[int, set[int]]) -> None:
        wanted = [one for one in self.map.copied_extra() if one not in holder.copies] if holder.keeps_extra else []
        holder.extra = {one: had[one] for one in wanted if one in had and self.map.place(one).floor <= holder.as_of}
        holder.older = {one: had.get(one, holder.older.get(one, set())) for one in wanted if one not in holder.extra}

    def valid(self, shard: int) -> list[str]:
        """Return the holders whose copy a reader would accept, including those that are down."""
        place = self.map.place(shard)
        return [
            name
            for name in self.map.ids(place.holders)
            if name in self.holders and self._copy(name, shard) is not None and self.holders[name].as_of >= place.floor
        ]

    def _copy(self, name: str, shard: int) -> set[int] | None:
        return self.holders[name].copies.get(shard, self.holders[name].extra.get(shard))

    def check(self) -> None:
        for shard, rows in self.rows.items():
            if not self.map.place(shard).floor:
                assert self.buffer[shard] == rows, f"shard {shard} was trimmed without a floor"
                continue
            valid = self.valid(shard)
            assert valid, f"shard {shard} has no valid copy"
            for name in self.holders.keys() & self.map.ids(self.map.place(shard).holders):
                assert name in valid or shard not in self.holders[name].copies, f"a floor has passed {name}"
            for name in valid:
                assert {*(self._copy(name, shard) or ()), *self.buffer[shard]} == rows, f"{name} has a wrong {shard}"
            for name, one in self.holders.items():
                if shard in one.extra and one.as_of >= self.map.place(shard).floor:
                    assert one.extra[shard] | self.buffer[shard] == rows, f"{name} has a wrong extra {shard}"

    def shares(self) -> Counter[str]:
        return Counter(name for place in self.map.places for name in self.map.ids(place.holders))

    def fewest_copies(self) -> int:
        return min(len(self.valid(shard)) for shard in self.map.all_places() if shard not in self.map.pinned())
