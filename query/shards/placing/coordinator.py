"""The Raft leader's control loop for shards: poll the servers that store them, then propose log entries if needed.

`Advance` records their replication progress, and `Assign` moves shards. All lasting state is in the replicated shard
map and the poll replies, so a new leader starts with an empty coordinator.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from math import inf

from consensus.layout.change import Holder as Member
from mesh.dataclass import dataclass
from mesh.names import NodeId
from query.shards.messages import ExtraReport, Poll, Report
from query.shards.placing.extras import Extras, has_news, recorded_copies
from query.shards.placing.facts import FILLING, FULL, Facts
from query.shards.placing.health import SILENT_S, Health
from query.shards.placing.moves import Conditions, Copies, Step, next_step
from query.shards.placing.targets import Targets, choose_targets
from query.shards.shard_map import Holder
from query.shards.transitions import Adopt, Advance, AdvanceWithExtras, Assign, next_map

MOVING_S, FILLING_S, POLL_S, RETRY_S = 0.25, 0.5, 2.0, 10.0
"""The pause between rounds: during moves, while the buffer fills, with other work, and for failing holders alone."""

FILLING_MARKS = 2000

TIMER_S = 2.0
"""While a holder is absent, draining or in trouble, the coordinator looks at the time this often, without polling."""

OLD_TRANSACTION_S = 60.0
QUIET_S = 30.0

BATCH_BYTES, BATCH_MIN, BATCH_MAX = 64 * 1024 * 1024, 8, 128
"""Moving shards are not trimmed, so at most an eighth of them move at once, and fewer if they are large."""

MEMBERS_MAX = 128
"""Half of the holders that a map can name, so that all of them can be replaced at once."""


@dataclass(frozen=True, slots=True)
class Decision:
    entries: tuple[Advance | Assign | Adopt, ...]  # to be proposed in this order
    events: tuple[tuple[str, str], ...]  # kinds and texts, to be logged once the entries are applied


class Coordinator:
    """The leader's state machine for placing shards and trimming the buffer of recent changes.

    The caller asks for `polls`, sends them, passes each outcome to `answered`, and calls `decide` after a round.

    Args:
        drop_after_s: A holder that is silent for this long loses its shards.
    """

    def __init__(self, drop_after_s: float) -> None:
        self._drop_after_s = drop_after_s
        self._health: dict[str, Health] = {}
        self._polled: object = None  # the situation at the last full round
        self._polled_at = self._retried_at = -inf
        self._pause_s = inf  # that the last decision asked for
        self._targets: tuple[object, Targets] = None, {}
        self._indexes: deque[tuple[float, int]] = deque()
        self._was_moving = self._was_full = False
        self._extras = Extras()
        self._unawaited: set[str] = set()  # part-time nodes that are no holders
        self.wake_at = inf
        """Call `polls` again at this time, or when the facts have changed."""

    def polls(self, now: float, facts: Facts) -> dict[str, Poll] | None:
        """Start a round and return its polls, or return None if no round is due."""
        self._update(now, facts)
        members = self._members(now, facts)
        present = [one.id for one in facts.candidates.values() if one.absent_s is None]
        nodes = [facts.candidates[one] for one in present]
        states = [(one.boot, one.is_rationed, self._is_well(one.id)) for one in nodes]
        situation = facts.map.version, members, sorted(facts.candidates), facts.part_time(), present, states
        failing = [one for one in present if not self._is_well(one)]
        round_at = self._polled_at + (MOVING_S if situation != self._polled else self._interval_s(facts))
        retry_at = self._retried_at + RETRY_S if failing else inf
        self.wake_at = min(round_at, retry_at, now + TIMER_S if self._has_timers(now, facts) else inf)
        if now < min(round_at, retry_at):
            return None
        self._retried_at = now
        if now >= round_at:
            self._polled, self._polled_at = situation, now
        poll = Poll(facts.map.version, facts.map.horizon, OLD_TRANSACTION_S if facts.fill >= FULL else 0.0)
        asked = [one for one in (present if now >= round_at else failing) if self._health[one].asking is None]
        polls = {holder: self._extras.poll(poll, holder, facts) for holder in asked}
        for holder in asked:
            self._health[holder].asked(now, polls[holder])
        self._unawaited = set(facts.part_time()).difference(one.id for one in facts.map.holders)
        return polls

    def answered(self, now: float, holder: str, report: Report | str) -> None:
        """Record a poll's report, or the reason why it failed. It may come after its round."""
        self._health[holder].answered(now, report)

    def is_waiting(self, now: float, patience_s: float) -> bool:
        """Return whether a round should wait for an open poll: its holder has not been silent for this long."""
        awaited = (health for holder, health in self._health.items() if holder not in self._unawaited)
        return any(one.asking is not None and one.silent_s(now) < patience_s for one in awaited)

    def decide(self, now: float, facts: Facts) -> Decision:
        """End a round."""
        self._update(now, facts)
        self._extras.note(now, facts)
        evidence = [self._health[holder].evidence(now, holder, facts) for holder in facts.candidates]
        copied = tuple(one for one in evidence if one is not None)
        members = self._members(now, facts)
        conditions = self._conditions(now, facts, copied, members)
        step = next_step(facts, self._targets_for(facts, members), conditions)
        adoption = self._extras.adoption(
            facts, self._health, conditions, is_quiet=not (step.moving or step.assignments)
        )
        if adoption is not None:
            self._pause_s = MOVING_S
            text = f"shards that continue from the extra copy on {facts.name(adoption.holder)}: {len(adoption.shards)}"
            return Decision((adoption,), (("shards.adopted", text),))
        named = {one.id for one in facts.map.holders}.union(*(one.target for one in step.assignments))
        relevant = tuple(one for one in copied if one.id in named) + self._problems(now, facts, copied)
        has_others = len(named.union(one.id for one in facts.usable() if not one.is_draining)) > 1
        held_back = self._extras.held_back(now, facts, self._health, relevant)
        advance = Advance(facts.map.version, self._horizon(now, facts), held_back, has_others)
        if (extras := recorded_copies(facts, self._health, conditions.copies)) != facts.map.extras:
            advance = AdvanceWithExtras(advance.version, advance.horizon, held_back, has_others, extras)
        goal = max([facts.changed_at, *(one.report.wants_horizon for one in self._health.values() if one.report)])
        if facts.marks and facts.part_time():  # see `Extras.held_back`
            goal = max(goal, facts.map.version)
        entries: list[Advance | Assign] = [advance] if _is_useful(advance, facts, goal) else []
        if step.assignments:
            entries.append(Assign(facts.map.version, step.assignments, relevant))
        if step.moving or step.assignments:
            self._pause_s = MOVING_S
        else:
            self._pause_s = POLL_S if entries or self._extras.has_needless or self._is_unsettled(now, facts) else inf
        return Decision(tuple(entries), tuple(self._events(facts, step, relevant)))

    def _update(self, now: float, facts: Facts) -> None:
        self._health = {key: one for key, one in self._health.items() if key in facts.candidates or one.asking}
        for holder, candidate in facts.candidates.items():
            self._health.setdefault(holder, Health()).update(now, candidate, facts, self._drop_after_s)

    def _problems(self, now: float, facts: Facts, copied: tuple[Holder, ...]) -> tuple[Holder, ...]:
        """Return new problems of holders that are not down and have no usable report. These attest no copy."""
        reported = {one.id for one in copied}
        found = []
        for holder in facts.map.holders:
            candidate = facts.candidates.get(holder.id)
            if candidate is not None and candidate.absent_s is None and holder.id not in reported:
                problem = self._health[holder.id].problem(now)
                if problem and problem.partition(":")[0] != holder.problem.partition(":")[0]:
                    found.append(replace(holder, as_of=0, problem=problem))
        return tuple(found)

    def _is_well(self, holder: str) -> bool:
        report = self._health[holder].report
        return report is not None and not report.problem

    def _interval_s(self, facts: Facts) -> float:
        if facts.marks and (facts.fill >= FILLING or facts.marks >= FILLING_MARKS):
            return min(self._pause_s, FILLING_S)
        return min(self._pause_s, POLL_S if facts.marks or facts.map.horizon < facts.changed_at else inf)

    def _has_timers(self, now: float, facts: Facts) -> bool:
        for holder in facts.map.holders:
            if (candidate := facts.candidates.get(holder.id)) is not None:
                health = self._health[holder.id]
                if candidate.absent_s is not None and not health.is_overdue:
                    return True
                is_draining = candidate.is_draining and candidate.absent_s is None
                if is_draining and not health.is_drained(now, self._drop_after_s):
                    return True
        return any(health.is_troubled(now) for health in self._health.values())

    def _is_unsettled(self, now: float, facts: Facts) -> bool:
        """Return whether a holder has yet to answer, to catch up, or to delete rows."""
        for holder, candidate in facts.candidates.items():
            health, current = self._health[holder], facts.map
            if health.asking is not None or (report := health.report) is None:
                if candidate.absent_s is None and health.silent_s(now) < QUIET_S:
                    return True
            elif not report.problem and (
                report.is_working
                or report.wants_horizon
                or report.version != current.version
                or (report.complete and report.as_of < min(current.horizon, facts.changed_at))
                or (report.as_of < current.horizon if isinstance(report, ExtraReport) else candidate.is_part_time)
                or health.complete.difference(current.assigned(holder))
            ):
                return True
        return False

    def _members(self, now: float, facts: Facts) -> tuple[Member, ...]:
        """Return the holders to lay the shards out on. A holder that is briefly silent keeps its share."""
        holders, usable = {one.id for one in facts.map.holders}, {one.id for one in facts.usable()}
        members = []
        for holder, candidate in facts.candidates.items():
            health = self._health[holder]
            stays = holder in usable and not health.is_drained(now, self._drop_after_s)
            can_join = stays and health.weight and not candidate.is_draining and health.silent_s(now) < SILENT_S
            if not candidate.is_detaching and not health.is_overdue and (holder in holders or can_join):
                takes = candidate.takes and not health.is_troubled(now)
                members.append(Member(NodeId(holder), max(1, health.weight) * stays, candidate.zone, takes))
        members.sort(key=lambda member: (member.node_id not in holders, -member.weight, member.node_id))
        return tuple(sorted(members[:MEMBERS_MAX], key=lambda member: member.node_id))

    def _targets_for(self, facts: Facts, members: tuple[Member, ...]) -> Targets:
        """Keep the targets until the members or the pins change, so that a series of batches has one goal."""
        key = members, facts.part_time(), [(one.number, one.pinned) for one in facts.map.named]
        if key != self._targets[0]:
            self._targets = key, choose_targets(facts.map, members, facts.part_time())
        return self._targets[1]

    def _conditions(
        self, now: float, facts: Facts, copied: tuple[Holder, ...], members: tuple[Member, ...]
    ) -> Conditions:
        health = self._health
        reports = [one.report for one in health.values() if one.report is not None and one.report.complete]
        shard_bytes = max((report.used_bytes // len(report.complete) for report in reports), default=0)
        return Conditions(
            copies={one.id: Copies(one.as_of, health[one.id].complete, one.lacking) for one in copied},
            overdue=frozenset(one for one in facts.candidates if health[one].is_overdue),
            quiet=frozenset(one for one in facts.candidates if health[one].silent_s(now) >= QUIET_S),
            takers=frozenset(member.node_id for member in members if member.has_room and member.weight),
            batch=max(BATCH_MIN, min(BATCH_MAX, BATCH_BYTES // max(1, shard_bytes))),
        )

    def _horizon(self, now: float, facts: Facts) -> int:
        """Return the oldest `since` of the nodes that answer. A full buffer also passes nodes whose log lags."""
        nodes = [self._health[one.id] for one in facts.candidates.values() if one.is_node and not one.is_part_time]
        horizon = min((one.since for one in nodes if one.silent_s(now) < SILENT_S), default=0)
        horizon = min(horizon, self._extras.horizon_max(now, facts, self._health))
        self._indexes.append((now, facts.index))
        while len(self._indexes) > 1 and self._indexes[1][0] <= now - OLD_TRANSACTION_S:
            self._indexes.popleft()
        seen_at, index = self._indexes[0]
        if facts.fill >= FULL and seen_at <= now - OLD_TRANSACTION_S:
            horizon = max(horizon, index)
        return min(horizon, facts.index)

    def _events(self, facts: Facts, step: Step, copied: tuple[Holder, ...]) -> list[tuple[str, str]]:
        events = [
            ("shards.dropped", f"{facts.name(holder)} is dropped as a holder of {count} shards: {reason}")
            for (holder, reason), count in sorted(step.dropped.items())
        ]
        known = {one.id: one.problem for one in facts.map.holders}
        troubled = [one for one in copied if one.problem and not known.get(one.id)]
        events += [("shards.problem", f"shard holder {facts.name(one.id)}: {one.problem}") for one in troubled]
        is_moving = bool(step.moving) or (self._was_moving and bool(step.assignments))
        if is_moving and not self._was_moving:
            events.append(("shards.moving", "copying shards to new holders"))
        elif self._was_moving and not is_moving:
            events.append(("shards.settled", f"no shards are moving; holders: {len(facts.map.holders)}"))
        is_full = facts.fill >= (1 / 2 if self._was_full else FULL)
        if is_full and not self._was_full:
            events.append(("shards.buffer-full", "the buffer of the sharded tables is full"))
        self._was_moving, self._was_full = is_moving, is_full
        return events


def _is_useful(advance: Advance, facts: Facts, goal: int) -> bool:
    """Return whether an entry brings the horizon closer to this index, trims the buffer, or has news of a holder."""
    current = facts.map
    if current.horizon < min(advance.horizon, goal):
        return True
    if isinstance(advance, AdvanceWithExtras) and has_news(current, advance.extras):
        return True
    after = next_map(current, advance, facts.index + 1)
    if any(oldest <= after.place(shard).floor for shard, oldest in facts.oldest_marks.items()):
        return True
    return any(replace(old, as_of=new.as_of) != new for old, new in zip(current.holders, after.holders, strict=True))
