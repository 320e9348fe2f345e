"""Coalesced heartbeats for sleeping Raft groups: liveness is tracked per pair of nodes, with one timer.

Once a second, a node sends each follower one message that lists the sleeping groups it leads. A follower that is caught
up sleeps too; one that is not wakes the leader. When a node's heartbeats stop, all those groups hold elections.

Leaders do not contact observers, because that work would grow with the mesh. Instead each observer periodically sends
its progress to a neighbour, and whichever of the two is behind wakes up and pulls. Part-time nodes may
sleep at any moment, so a leader also wakes their observers when it applies an entry.

This module does no I/O, and takes time as an argument.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import floor

from consensus.groups.sleeping import SleepingGroup
from consensus.replica.group_effects import STALL_S, Mode
from mesh.dataclass import dataclass
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

HEARTBEAT_EVERY_S = 1.0
SILENT_S = 1.7
"""Silence after which a sleeping leader is presumed dead.

With the default timing its heartbeat is then overdue by an election timeout, and failover takes less than 3 s.
"""

COMPARE_EVERY_S = 3.0

WAKE_PART_TIME_EVERY_S = 2.0
"""The least time between two wake-up calls to part-time nodes for one group. An observer stays awake for longer."""

ASLEEP_TOPIC, COMPARE_TOPIC = 1, 2
"""The topics of these messages on a metered link (`mesh.link.repeats`). The cluster state's heartbeats have 0."""

LIVENESS = Codec(Limits(total_bytes_max=8192, items_max=256))


@dataclass(frozen=True, slots=True)
class IdleGroup:
    """A heartbeat item saying that an idle Raft group's leader stopped its timers at this term and commit index."""

    group: int
    term: int
    commit: int


@dataclass(frozen=True, slots=True)
class Progress:
    """One node's position in a Raft group: its epoch (changed by each forced recovery) and its applied index."""

    group: int
    epoch: int
    applied: int


@LIVENESS.message("groups.asleep")
@dataclass(frozen=True, slots=True)
class Asleep:
    """One combined heartbeat for all idle Raft groups that the sender leads and the receiver belongs to."""

    idle_groups: tuple[IdleGroup, ...]


@LIVENESS.message("groups.compare")
@dataclass(frozen=True, slots=True)
class Compare:
    """Asks a peer to compare applied indexes in idle Raft groups, so that whichever node is behind catches up.

    It lists the groups that the sender copies without being a member, because their leaders never contact it.
    """

    copies: tuple[Progress, ...]


@LIVENESS.message("groups.rouse")
@dataclass(frozen=True, slots=True)
class WakeUp:
    """Asks the receiver to wake these idle Raft groups, because the two nodes' log positions in them differ."""

    groups: tuple[int, ...]


@LIVENESS.message("groups.notice")
@dataclass(frozen=True, slots=True)
class Notice:
    body: Asleep | Compare | WakeUp


@dataclass(frozen=True, slots=True)
class LivenessOutput:
    send: tuple[tuple[NodeId, Notice], ...]  # may be lost
    ready: tuple[int, ...]  # groups whose output is to be taken


class Liveness:
    """Sends and monitors the coalesced heartbeats for all sleeping Raft groups of one node."""

    def __init__(self, me: NodeId, stall_s: float = STALL_S) -> None:
        self._me = me
        self._silent_s = SILENT_S + (stall_s - STALL_S)
        self._groups: dict[int, SleepingGroup] = {}
        self._neighbours: Sequence[NodeId] = ()
        self._part_time: Sequence[NodeId] = ()
        self._wake_part_time_at: dict[int, float] = {}  # by group: when part-time nodes may be woken again
        self._next_neighbour = 0
        self._heartbeats: dict[NodeId, Notice] = {}
        self._heard: dict[NodeId, float] = {}  # last heartbeat from each leader of a locally sleeping group
        self._unchanged: dict[NodeId, Notice] = {}  # each leader's last message, while all its groups still sleep
        self._heartbeat_at = self._compare_at = NO_DEADLINE
        self._send: list[tuple[NodeId, Notice]] = []
        self._ready: dict[int, None] = {}

    def add(self, number: int, group: SleepingGroup) -> None:
        self._groups[number] = group

    def set_neighbours(self, neighbours: Sequence[NodeId], part_time: Sequence[NodeId] = ()) -> None:
        """Set the connected always-on and part-time peers. Positions are compared with the latter only if alone."""
        self._neighbours, self._part_time = neighbours or part_time, part_time

    def note_applied(self, now: float, number: int) -> bool:
        """Wake the part-time peers' copies of a group that this node leads. Return whether there is output."""
        if not self._part_time or now < self._wake_part_time_at.get(number, now):
            return False
        self._wake_part_time_at[number] = now + WAKE_PART_TIME_EVERY_S
        notice = Notice(WakeUp((number,)))
        self._send += [(to, notice) for to in self._part_time]
        return True

    def refresh(self, now: float) -> None:
        """Recompute the heartbeats and timers after a group went to sleep or woke up."""
        idle_groups: dict[NodeId, list[IdleGroup]] = {}
        for number, group in self._groups.items():
            if (idle := group.idle_position) is not None:
                for node_id in group.configuration.everyone():
                    idle_groups.setdefault(node_id, []).append(IdleGroup(number, *idle))
        before = self._heartbeats
        # Equal ones are encoded once.
        notices = {listed: Notice(Asleep(listed)) for listed in map(tuple, idle_groups.values())}
        self._heartbeats = {to: notices[tuple(listed)] for to, listed in idle_groups.items() if to != self._me}
        self._send += [(to, notice) for to, notice in self._heartbeats.items() if notice != before.get(to)]
        self._heartbeat_at = min(self._heartbeat_at, _next(now, HEARTBEAT_EVERY_S)) if self._heartbeats else NO_DEADLINE
        self._compare_at = min(self._compare_at, _next(now, COMPARE_EVERY_S)) if self._copies() else NO_DEADLINE
        leaders = {group.sleeping_leader for group in self._groups.values()}
        self._heard = {node_id: at for node_id, at in self._heard.items() if node_id in leaders}
        self._unchanged.clear()

    def receive(self, now: float, sender: NodeId, notice: Notice) -> None:
        """Handle a liveness message. A late, duplicated or reordered one at worst wakes a group needlessly."""
        match notice.body:
            case Asleep(idle_groups=idle_groups):
                self._heard[sender] = now
                if self._unchanged.get(sender) is notice:  # the common case: nothing changed
                    for idle in idle_groups:
                        self._groups[idle.group].hear_leader(now)
                elif self._follow(now, sender, idle_groups):
                    self._unchanged[sender] = notice
            case Compare(copies=copies):
                self._compare(now, sender, copies)
            case WakeUp(groups=numbers):
                for number in numbers:
                    self._wake_up(now, number)

    def _follow(self, now: float, leader: NodeId, idle_groups: Sequence[IdleGroup]) -> bool:
        """Handle a leader's list of its idle Raft groups: stop their timers here, and wake groups no longer listed.

        Return whether all listed groups are now asleep on this node.
        """
        listed = {idle.group: idle for idle in idle_groups}
        mismatched, asleep = [], 0
        for number, group in self._groups.items():
            was = group.is_asleep
            if (idle := listed.get(number)) is not None:
                if not group.sleep_as_follower(now, leader, idle.term, idle.commit):
                    mismatched.append(number)
                asleep += group.sleeping_leader == leader
            elif group.sleeping_leader == leader:
                group.wake_up(now)
            if group.is_asleep != was:
                self._ready[number] = None
        if mismatched:
            self._send.append((leader, Notice(WakeUp(tuple(mismatched)))))
        return asleep == len(idle_groups)

    def _compare(self, now: float, sender: NodeId, copies: Sequence[Progress]) -> None:
        behind = []
        for copy in copies:
            if (group := self._groups.get(copy.group)) is None:
                continue
            theirs, ours = (copy.epoch, copy.applied), (group.epoch, group.state.applied)
            if theirs < ours:
                behind.append(copy.group)
            elif theirs > ours:
                self._wake_up(now, copy.group)
        if behind:
            self._send.append((sender, Notice(WakeUp(tuple(behind)))))

    def _wake_up(self, now: float, number: int, *, is_leader_silent: bool = False) -> None:
        if number in self._groups:
            self._groups[number].wake_up(now, is_leader_silent=is_leader_silent)
            self._ready[number] = None

    def _copies(self) -> tuple[Progress, ...]:
        return tuple(
            Progress(number, group.epoch, group.state.applied)
            for number, group in self._groups.items()
            if group.is_asleep and group.mode is Mode.OBSERVER
        )

    def repetition(self, notice: Notice) -> tuple[int, float] | None:
        """Return the topic of a message that an idle node sends to a peer again and again, and its interval."""
        if isinstance(notice.body, Compare):
            return COMPARE_TOPIC, COMPARE_EVERY_S * len(self._neighbours)
        return (ASLEEP_TOPIC, HEARTBEAT_EVERY_S) if isinstance(notice.body, Asleep) else None

    def next_deadline(self) -> float:
        return min(
            self._heartbeat_at, self._compare_at, min(self._heard.values(), default=NO_DEADLINE) + self._silent_s
        )

    def tick(self, now: float) -> None:
        if now >= self._heartbeat_at:
            self._heartbeat_at = _next(now, HEARTBEAT_EVERY_S)
            self._send += self._heartbeats.items()
        if now >= self._compare_at:
            self._compare_at, self._next_neighbour = _next(now, COMPARE_EVERY_S), self._next_neighbour + 1
            if self._neighbours:
                to = self._neighbours[self._next_neighbour % len(self._neighbours)]
                self._send.append((to, Notice(Compare(self._copies()))))
        for silent in [node_id for node_id, at in self._heard.items() if now >= at + self._silent_s]:
            del self._heard[silent]
            self._unchanged.pop(silent, None)
            for number, group in self._groups.items():
                if group.sleeping_leader == silent:
                    self._wake_up(now, number, is_leader_silent=True)

    def take_output(self) -> LivenessOutput:
        output = LivenessOutput(tuple(self._send), tuple(self._ready))
        self._send.clear()
        self._ready.clear()
        return output


def _next(now: float, every_s: float) -> float:
    """Return the next multiple of `every_s`, so that an idle node's timers all fire together."""
    return (floor(now / every_s) + 1) * every_s
