"""The leader's housekeeping: choosing voters, recording node liveness, reaping members, key rotation and layout.

`Duties` does no I/O. From the cluster state and gossip's view, it computes the entries and the membership change to
propose. It lasts for one leadership term; losing its flap history is harmless, because that only lengthens delays.

This is the only place where a gossip observation becomes an entry. Gossip reports a node as *down*, and the leader
marks it *out* after three seconds. The delay doubles with each failure in five minutes, so flapping moves nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from enum import Enum
from math import inf

from consensus.layout.duty import MOVED_AFTER_S, LayoutDuty
from consensus.ledger.ledger_entries import (
    ChangeMember,
    DropKey,
    Entry,
    MarkBack,
    MarkOut,
    MarkRelearned,
    MarkSeen,
    PutSecret,
    RaiseFeatureLevel,
    RemoveMember,
    RotateKey,
)
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.main_node import STEADY_S, choose_main, should_lead
from consensus.ledger.records import UNTIL_OUT, KeyGeneration, Member, SecretRecord
from consensus.ledger.voters import (
    VOTER_REPLACED_AFTER_S,
    Candidate,
    VoterStep,
    is_eligible,
    next_step,
    should_hand_over,
)
from mesh.dataclass import dataclass
from mesh.names import NodeId

OUT_AFTER_S = 3.0
RECONNECT_S = 8.0
"""The time that a node gets to reconnect if it went down while the mesh had no leader, as in a gateway's outage."""

OUT_AFTER_S_MAX = 96.0
FLAP_WINDOW_S = 300.0
REAP_AFTER_S = 600.0
REAP_HOSTED_AFTER_S = 3600.0
"""A provider may take this long to build and start a new service."""

KEY_KEPT_MS = 24 * 3600 * 1000
LEARNER_POLL_S = 0.25
"""Polling interval while a learner catches up, because Raft emits no event when it has."""

LEAD_RETRY_S = 60.0
"""The pause between attempts to transfer leadership to the main node. It refuses while its disk is full."""

POLL_EVERY_S = 30.0
"""Polling interval for expiring old keys and never-seen members, whose limits are minutes or hours."""


class GossipStatus(Enum):
    """A member's liveness according to gossip, from which the Raft leader chooses voters and records failures."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    DOWN = "down"
    LEFT = "left"
    AWAY = "away"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class MemberObservation:
    """A member's gossip status on the leader, and when that status began."""

    status: GossipStatus
    since: float  # monotonic time


@dataclass(frozen=True, slots=True)
class GroupFacts:
    """The membership of the cluster-state Raft group, as its leader sees it."""

    voters: frozenset[NodeId]
    learners: frozenset[NodeId]
    caught_up: frozenset[NodeId]
    changing: bool  # a change of the configuration is under way
    main: NodeId | None = None
    unchecked: NodeId | None = None  # a returning node that cannot be added yet; see `Group.unchecked_peer`


@dataclass(frozen=True, slots=True)
class Plan:
    """The leader's due housekeeping: the Raft entries and voter change to propose, and when to plan again."""

    entries: tuple[Entry, ...]
    step: VoterStep | None
    again_at: float
    hands_over: bool = False  # the leader is part-time or not the main node, and is to transfer leadership


class KeyMaker:
    """Callbacks that generate keys and re-encrypt secrets during rotation; injected because they use randomness."""

    def __init__(
        self,
        make: Callable[[str, int, Mapping[NodeId, Member], int], KeyGeneration],
        reencrypt: Callable[[SecretRecord], SecretRecord | None],
    ) -> None:
        self.make = make
        self.reencrypt = reencrypt


class Duties:
    """Plans the leader's housekeeping for one leadership term.

    Args:
        me: The leader.
        keys: Callbacks for key rotation.
        moved_after_s: How long a node may be down before its data is re-replicated elsewhere.
        began: When this leadership began, on the clock of `MemberObservation.since`.
    """

    def __init__(
        self, me: NodeId, keys: KeyMaker, *, moved_after_s: float = MOVED_AFTER_S, began: float = -inf
    ) -> None:
        self._began = began
        self._me = me
        self._keys = keys
        self._downs: dict[NodeId, list[float]] = {}
        self._unseen: dict[NodeId, float] = {}
        self._layout = LayoutDuty(moved_after_s)
        self._voters_since: tuple[frozenset[NodeId], float] = frozenset(), began
        self._lead_at = began + STEADY_S

    def plan(
        self,
        now: float,
        now_ms: int,
        state: LedgerState,
        observations: Mapping[NodeId, MemberObservation],
        group: GroupFacts,
    ) -> Plan:
        """Return the housekeeping entries and the voter change that are due now.

        Args:
            now: The monotonic time, as in `MemberObservation.since`.
            now_ms: The leader's wall clock, for durations of minutes or more.
            state: The locally applied cluster state.
            observations: Each member's gossip status; this node always counts as alive.
            group: The Raft group's membership.
        """
        members = state.active_members()
        seen = {node: self._seen(node, observations) for node in members}
        self._record_downs(now, seen)
        wake_times = [now + POLL_EVERY_S]
        entries: list[Entry] = []
        entries += self._newly_seen(members, seen)
        entries += self._outs(now, state, members, seen, wake_times)
        entries += self._reap(now, state, members, seen)
        entries += self._key_entries(now_ms, state, members)
        entries += self._relearned(members, seen, group)
        alive_nodes = {node for node, one in seen.items() if one.status in (GossipStatus.ALIVE, GossipStatus.SUSPECT)}
        entries += self._promotion(now, members, alive_nodes, group, wake_times)
        entries += self._layout.plan(now, now_ms, state, alive_nodes, wake_times)
        if state.mesh is not None:
            level = min((each.feature_level for each in members.values() if each.trusted), default=0)
            if level > state.mesh.feature_level:
                entries.append(RaiseFeatureLevel(level))
        if group.changing:
            return Plan(tuple(entries), None, min(wake_times))
        candidates = self._candidates(now, members, seen, group, wake_times)
        step = next_step(self._me, candidates, group.voters, group.learners)
        step = self._with_main(now, state, step, group, wake_times)
        hands_over = step is None and (
            should_hand_over(self._me, candidates, group.voters) or self._yields_to_main(now, state, group, wake_times)
        )
        return Plan(tuple(entries), step, min(wake_times), hands_over)

    def _with_main(
        self, now: float, state: LedgerState, step: VoterStep | None, group: GroupFacts, wake_times: list[float]
    ) -> VoterStep | None:
        """Give a change of voters its main node, or return a change of the main node if no other change is due."""
        if self._voters_since[0] != group.voters:
            self._voters_since = group.voters, now
        steady_at = self._voters_since[1] + STEADY_S
        if now < steady_at and len(group.voters) == 2:
            wake_times.append(steady_at)
        voters = group.voters if step is None else step.voters
        holder = self._me if group.voters == {self._me} else group.main
        is_steady = voters == group.voters and now >= steady_at
        main = choose_main(state, voters, holder, had_main=group.main is not None, is_steady=is_steady)
        if step is not None:
            return replace(step, main=main)
        if main == group.main:
            return None
        if not voters <= {self._me, *group.caught_up}:
            wake_times.append(now + LEARNER_POLL_S)
            return None
        reason = "writes wait for both voters" if main is None else f"main node: {state.members[main].name}"
        return VoterStep(voters, group.learners, reason, main)

    def _yields_to_main(self, now: float, state: LedgerState, group: GroupFacts, wake_times: list[float]) -> bool:
        """Decide whether to transfer leadership to the main node now."""
        if not should_lead(state, group.main, self._me):
            return False
        is_due = now >= self._lead_at
        if is_due:
            self._lead_at = now + LEAD_RETRY_S
        wake_times.append(self._lead_at)
        return is_due

    def _seen(self, node: NodeId, observations: Mapping[NodeId, MemberObservation]) -> MemberObservation:
        return (
            MemberObservation(GossipStatus.ALIVE, -inf)
            if node == self._me
            else observations.get(node, MemberObservation(GossipStatus.UNKNOWN, inf))
        )

    def _record_downs(self, now: float, seen: Mapping[NodeId, MemberObservation]) -> None:
        """Record when each node went down, keeping five minutes of history to detect flapping."""
        for node, one in seen.items():
            times = [time for time in self._downs.get(node, []) if now - time < FLAP_WINDOW_S]
            if one.status is GossipStatus.DOWN and one.since not in times:
                times.append(one.since)
            self._downs[node] = times
        for node in [node for node in self._downs if node not in seen]:
            del self._downs[node]

    def _out_after_s(self, node: NodeId) -> float:
        flaps = max(0, len(self._downs.get(node, ())) - 1)
        return min(OUT_AFTER_S_MAX, OUT_AFTER_S * 2.0**flaps)

    @staticmethod
    def _newly_seen(members: Mapping[NodeId, Member], seen: Mapping[NodeId, MemberObservation]) -> Iterable[Entry]:
        new = sorted(
            node
            for node, member in members.items()
            if not member.seen_alive and seen[node].status is GossipStatus.ALIVE
        )
        return [MarkSeen(tuple(new))] if new else []

    def _outs(
        self,
        now: float,
        state: LedgerState,
        members: Mapping[NodeId, Member],
        seen: Mapping[NodeId, MemberObservation],
        wake_times: list[float],
    ) -> Iterable[Entry]:
        for node in sorted(members):
            one = seen[node]
            if node in state.outs:
                if one.status is GossipStatus.ALIVE:
                    yield MarkBack(node)
                elif members[node].away_until_ms == UNTIL_OUT:  # it had no quorum to end its drain
                    yield ChangeMember(node, None, None, False, None, None, 0, None, None)
            elif one.status is GossipStatus.DOWN:
                due = one.since + self._out_after_s(node)
                if due < self._began:
                    due = self._began + RECONNECT_S
                if now >= due:
                    yield MarkOut(node, f"down for {now - one.since:.1f} s")
                else:
                    wake_times.append(due)
            elif one.status is GossipStatus.LEFT:
                # An AWAY node is not marked out: it announced its return, and gossip reports it down if it is late.
                yield MarkOut(node, "it left the mesh")

    def _reap(
        self, now: float, state: LedgerState, members: Mapping[NodeId, Member], seen: Mapping[NodeId, MemberObservation]
    ) -> Iterable[Entry]:
        """Yield entries that remove members that joined but never came online.

        A member gets ten minutes, or an hour at a hosting provider. The time is measured on this leader's monotonic
        clock, so that a wall-clock jump cannot remove a new member.
        """
        unseen = {
            node
            for node, member in members.items()
            if not member.seen_alive and seen[node].status not in (GossipStatus.ALIVE, GossipStatus.SUSPECT)
        }
        self._unseen = {node: self._unseen.get(node, now) for node in unseen}
        for node in sorted(unseen):
            if now - self._unseen[node] >= (REAP_HOSTED_AFTER_S if node in state.hosted else REAP_AFTER_S):
                yield RemoveMember(node, "never seen alive since it joined")

    def _key_entries(self, now_ms: int, state: LedgerState, members: Mapping[NodeId, Member]) -> Iterable[Entry]:
        """Yield entries that rotate keys when due, re-encrypt secrets, and drop old generations after a day."""
        trusted = {node for node, member in members.items() if member.trusted}
        for purpose in sorted({key.purpose for key in state.keys.values()}):
            newest = state.newest_key(purpose)
            if newest is None:
                continue
            if newest.retire or trusted - {share.node_id for share in newest.shares}:
                yield RotateKey(self._keys.make(purpose, newest.generation + 1, members, now_ms))
                continue
            if purpose == "data":
                stale = [secret for secret in state.secrets.values() if secret.generation < newest.generation]
                for secret in sorted(stale, key=lambda secret: secret.name):
                    if (fresh := self._keys.reencrypt(secret)) is not None:
                        yield PutSecret(fresh, secret.mark)
                if stale:
                    continue
            if now_ms - newest.created_ms >= KEY_KEPT_MS:
                for name, generation in sorted(state.keys):
                    if name == purpose and generation < newest.generation:
                        yield DropKey(purpose, generation)

    def _relearned(
        self, members: Mapping[NodeId, Member], seen: Mapping[NodeId, MemberObservation], group: GroupFacts
    ) -> Iterable[Entry]:
        """Yield entries that make a node that lost its Raft log eligible to vote again.

        Its forgotten votes no longer matter once it has left the configuration, or a recovery made it the sole voter.
        """
        for node, member in sorted(members.items()):
            outside = node not in group.voters and node not in group.learners
            outside |= node == self._me and group.voters == {node}
            if member.relearn and outside and seen[node].status is GossipStatus.ALIVE and not group.changing:
                yield MarkRelearned(node)

    def _promotion(
        self,
        now: float,
        members: Mapping[NodeId, Member],
        alive_nodes: set[NodeId],
        group: GroupFacts,
        wake_times: list[float],
    ) -> list[Entry]:
        """Make this node always-on if it is the only voter and no always-on node is left, as after a recovery."""
        is_needed = self._me in members and members[self._me].is_part_time and group.voters == {self._me}
        if not is_needed or group.changing or any(members[node].is_always_on for node in alive_nodes):
            return []
        if now < self._began + RECONNECT_S:
            wake_times.append(self._began + RECONNECT_S)
            return []
        return [ChangeMember(self._me, None, None, None, None, True, None, None, None)]

    def _candidates(
        self,
        now: float,
        members: Mapping[NodeId, Member],
        seen: Mapping[NodeId, MemberObservation],
        group: GroupFacts,
        wake_times: list[float],
    ) -> dict[NodeId, Candidate]:
        candidates = {}
        for node, member in members.items():
            one = seen[node]
            down_for = (
                max(0.0, now - one.since)
                if one.status in (GossipStatus.DOWN, GossipStatus.LEFT, GossipStatus.AWAY)
                else 0.0
            )
            alive = one.status in (GossipStatus.ALIVE, GossipStatus.SUSPECT)
            if alive and node == group.unchecked and is_eligible(member):
                alive = False
                wake_times.append(now + LEARNER_POLL_S)
            candidates[node] = Candidate(member, alive, down_for, node in group.caught_up)
            if node in group.voters and 0.0 < down_for < VOTER_REPLACED_AFTER_S:
                wake_times.append(one.since + VOTER_REPLACED_AFTER_S)
        if group.learners - group.caught_up:
            wake_times.append(now + LEARNER_POLL_S)
        return candidates
