"""Who lives is kept for each pair of nodes, not for each group: one timer for all that sleep.

A node tells each follower of its sleeping groups once a second, in one notice, which those are. A follower that is
level with one sleeps, too; one that is not has the leader woken. When the notices of a node cease, all groups that
slept under it elect.

Observers are told by no leader, whose work would grow with the mesh. Each shows a neighbour now and then how far it is,
and whichever of the two is behind wakes up and copies.

A machine: notices come in and go out, groups are woken, time is an argument.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import floor

from consensus.groups.sleeping import SleepingGroup
from consensus.replica.group_effects import STALL_S, Mode
from mesh.dataclass import dataclass
from mesh.machine import ASLEEP
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

TELL_EVERY_S = 1.0
SILENT_S = 1.7
"""With the default timing, a notice is then overdue by an election timeout, and failover takes less than 3 s."""

COMPARE_EVERY_S = 3.0

LIVENESS = Codec(Limits(total_bytes_max=8192, items_max=256))


@dataclass(frozen=True, slots=True)
class Lull:
    """Where a group sleeps."""

    group: int
    term: int
    commit: int


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a copy is."""

    group: int
    epoch: int
    applied: int


@LIVENESS.message("groups.asleep")
@dataclass(frozen=True, slots=True)
class Asleep:
    """All groups that the sender leads in its sleep, and that the receiver is in."""

    lulls: tuple[Lull, ...]


@LIVENESS.message("groups.compare")
@dataclass(frozen=True, slots=True)
class Compare:
    """All groups that the sender observes in its sleep."""

    copies: tuple[Progress, ...]


@LIVENESS.message("groups.rouse")
@dataclass(frozen=True, slots=True)
class Rouse:
    """The sender has not the same of these as the receiver has told."""

    groups: tuple[int, ...]


@LIVENESS.message("groups.notice")
@dataclass(frozen=True, slots=True)
class Notice:
    body: Asleep | Compare | Rouse


@dataclass(frozen=True, slots=True)
class LivenessOutput:
    send: tuple[tuple[NodeId, Notice], ...]  # they may be lost
    fed: tuple[int, ...]  # groups whose output is to be taken


class Liveness:
    """Of one node."""

    def __init__(self, me: NodeId, stall_s: float = STALL_S) -> None:
        self._me = me
        self._silent_s = SILENT_S + (stall_s - STALL_S)
        self._groups: dict[int, SleepingGroup] = {}
        self._neighbours: Sequence[NodeId] = ()
        self._turn = 0
        self._telling: dict[NodeId, Notice] = {}
        self._heard: dict[NodeId, float] = {}  # of those that groups sleep under here
        self._level: dict[NodeId, Notice] = {}  # their last notices, if all groups in them still sleep by those
        self._tell_at = self._compare_at = ASLEEP
        self._send: list[tuple[NodeId, Notice]] = []
        self._fed: dict[int, None] = {}

    def add(self, number: int, group: SleepingGroup) -> None:
        self._groups[number] = group

    def set_neighbours(self, neighbours: Sequence[NodeId]) -> None:
        """The trusted nodes that this one has links with."""
        self._neighbours = neighbours

    def look(self, now: float) -> None:
        """A group has fallen asleep, or woken up."""
        lulls: dict[NodeId, list[Lull]] = {}
        for number, group in self._groups.items():
            if (lull := group.lull) is not None:
                for node_id in group.configuration.everyone():
                    lulls.setdefault(node_id, []).append(Lull(number, *lull))
        before = self._telling
        notices = {told: Notice(Asleep(told)) for told in map(tuple, lulls.values())}  # equal ones are encoded once
        self._telling = {to: notices[tuple(told)] for to, told in lulls.items() if to != self._me}
        self._send += [(to, notice) for to, notice in self._telling.items() if notice != before.get(to)]
        self._tell_at = min(self._tell_at, _next(now, TELL_EVERY_S)) if self._telling else ASLEEP
        self._compare_at = min(self._compare_at, _next(now, COMPARE_EVERY_S)) if self._copies() else ASLEEP
        under = {group.sleeps_under for group in self._groups.values()}
        self._heard = {node_id: at for node_id, at in self._heard.items() if node_id in under}
        self._level.clear()

    def receive(self, now: float, sender: NodeId, notice: Notice) -> None:
        """It may be late, doubled or out of order: at worst something wakes for nothing."""
        match notice.body:
            case Asleep(lulls=lulls):
                self._heard[sender] = now
                if self._level.get(sender) is notice:  # as nearly always
                    for lull in lulls:
                        self._groups[lull.group].hear_leader(now)
                elif self._follow(now, sender, lulls):
                    self._level[sender] = notice
            case Compare(copies=copies):
                self._compare(now, sender, copies)
            case Rouse(groups=numbers):
                for number in numbers:
                    self._rouse(now, number)

    def _follow(self, now: float, leader: NodeId, lulls: Sequence[Lull]) -> bool:
        """Returns whether all of these sleep under it now."""
        told = {lull.group: lull for lull in lulls}
        unlike, asleep = [], 0
        for number, group in self._groups.items():
            was = group.is_asleep
            if (lull := told.get(number)) is not None:
                if not group.sleep_under(now, leader, lull.term, lull.commit):
                    unlike.append(number)
                asleep += group.sleeps_under == leader
            elif group.sleeps_under == leader:
                group.rouse(now)
            if group.is_asleep != was:
                self._fed[number] = None
        if unlike:
            self._send.append((leader, Notice(Rouse(tuple(unlike)))))
        return asleep == len(lulls)

    def _compare(self, now: float, sender: NodeId, copies: Sequence[Progress]) -> None:
        behind = []
        for copy in copies:
            if (group := self._groups.get(copy.group)) is None:
                continue
            theirs, ours = (copy.epoch, copy.applied), (group.epoch, group.state.applied)
            if theirs < ours:
                behind.append(copy.group)
            elif theirs > ours:
                self._rouse(now, copy.group)
        if behind:
            self._send.append((sender, Notice(Rouse(tuple(behind)))))

    def _rouse(self, now: float, number: int, *, is_deserted: bool = False) -> None:
        if number in self._groups:
            self._groups[number].rouse(now, is_deserted=is_deserted)
            self._fed[number] = None

    def _copies(self) -> tuple[Progress, ...]:
        return tuple(
            Progress(number, group.epoch, group.state.applied)
            for number, group in self._groups.items()
            if group.is_asleep and group.mode is Mode.OBSERVER
        )

    def next_deadline(self) -> float:
        return min(self._tell_at, self._compare_at, min(self._heard.values(), default=ASLEEP) + self._silent_s)

    def tick(self, now: float) -> None:
        if now >= self._tell_at:
            self._tell_at = _next(now, TELL_EVERY_S)
            self._send += self._telling.items()
        if now >= self._compare_at:
            self._compare_at, self._turn = _next(now, COMPARE_EVERY_S), self._turn + 1
            if self._neighbours:
                to = self._neighbours[self._turn % len(self._neighbours)]
                self._send.append((to, Notice(Compare(self._copies()))))
        for silent in [node_id for node_id, at in self._heard.items() if now >= at + self._silent_s]:
            del self._heard[silent]
            self._level.pop(silent, None)
            for number, group in self._groups.items():
                if group.sleeps_under == silent:
                    self._rouse(now, number, is_deserted=True)

    def take_output(self) -> LivenessOutput:
        output = LivenessOutput(tuple(self._send), tuple(self._fed))
        self._send.clear()
        self._fed.clear()
        return output


def _next(now: float, every_s: float) -> float:
    """On the beat of all else that a node at rest does."""
    return (floor(now / every_s) + 1) * every_s
