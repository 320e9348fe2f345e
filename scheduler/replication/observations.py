"""The leader's view of one replica set: the latest report of each node, and a timer for each symptom of a failure.

A new leader starts its timers again. PostgreSQL and volumes each have a subclass with their policy.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from math import inf
from typing import Protocol

from consensus.ledger.features.replica_sets import LogEnd, Member, ReplicaSet, Step
from consensus.ledger.main_node import Pair
from mesh.names import NodeId
from scheduler.replication.model import Host, Standing, State, may_be_outdated

FRESH_S = 3.0
"""A report counts for this long."""

PRIMARY_DOWN_S = 10.0
"""The timeout for a primary that is starting, or does not answer its own node."""

HAND_OVER_S = 20.0
"""The time for the primary to write a checkpoint and stop."""

DISK_FULL_S = 10.0
"""The timeout after which a primary that is read-only for lack of space hands over."""

REPLACE_STANDBY_S = 20.0
REPLACE_SPARE_S = 60.0
"""The timeouts after which a new copy on another node replaces a member, while commits wait and while they do not."""

COPY_AGAIN_S = 10.0
"""The pause before a node gets another copy after one has failed."""


class Symptom(Enum):
    SILENT = auto()  # its node does not answer
    DOWN = auto()  # its process does not run or answer
    FULL = auto()
    FAILING = auto()  # it is silent, or reports a problem
    STALLED = auto()  # a replica does not stream although the primary answers
    DIVERGED = auto()  # a former primary cannot be rewound, because no replica streams from the new one
    HANDING_OVER = auto()
    CUT_OFF = auto()
    RESTARTING = auto()  # its daemon has announced a restart
    UNUSABLE = auto()  # its node does not suit the app that needs it
    REQUESTED = auto()  # a move has not ended
    FAR = auto()  # the primary's standbys are far from it, and a free node is near


class MemberReport(Protocol):
    """The fields that the reports of PostgreSQL and of a store have in common."""

    @property
    def member(self) -> str: ...
    @property
    def state(self) -> State: ...
    @property
    def epoch(self) -> int: ...
    @property
    def is_primary(self) -> bool: ...
    @property
    def is_streaming(self) -> bool: ...
    @property
    def is_newer(self) -> bool: ...
    @property
    def has_failed(self) -> bool: ...
    @property
    def damaged(self) -> tuple[str, ...]: ...
    @property
    def problem(self) -> str: ...


class Observations[R: MemberReport](ABC):
    """The reports of one leader's term, beside the cluster state that `update` was last given.

    Args:
        patience: Multiplies the timeouts.
        empty: The report of a node without a member.
    """

    group: ReplicaSet
    hosts: Mapping[NodeId, Host]
    pair: Pair | None
    now: float

    def __init__(self, patience: float, empty: R) -> None:
        self.patience, self._empty = patience, empty
        self._reports: dict[NodeId, tuple[R, float]] = {}
        self._since: dict[tuple[Symptom, str], float] = {}  # by member id
        self._primary = ""
        self.failed_at: dict[NodeId, float] = {}
        """When a copy to each node was last given up."""
        self.resumed_at: dict[Step, float] = {}
        """When the last HAND_OVER or CUT_OFF for the present primary was given up."""
        self.failovers_given_up = 0
        """The number of failovers that were given up since a primary last worked."""
        self.hand_overs_given_up = 0
        """The number of hand-overs that the present primary has given up."""

    def observe(self, node: NodeId, report: R, at: float) -> None:
        self._reports[node] = report, at

    def update(self, group: ReplicaSet, hosts: Mapping[NodeId, Host], pair: Pair | None, now: float) -> None:
        """Start a timer for each symptom that is new, and forget those that have ended."""
        self.group, self.hosts, self.pair, self.now = group, hosts, pair, now
        if group.primary.id != self._primary:
            self._primary, self.resumed_at, self.hand_overs_given_up = group.primary.id, {}, 0
        if self.leads():
            self.failovers_given_up = 0
        self._since = {symptom: self._since.get(symptom, now) for symptom in self._symptoms()}

    def _symptoms(self) -> Iterator[tuple[Symptom, str]]:
        for member in self.group.members:
            yield from ((kind, member.id) for kind, holds in self._conditions(member).items() if holds)

    def _conditions(self, member: Member) -> dict[Symptom, bool]:
        group, report = self.group, self.own_report(member)
        is_held = member == group.primary and group.is_held
        state = State.ABSENT if report is None else report.state
        return {
            Symptom.SILENT: self.report(member.node) is None,
            Symptom.DOWN: not self.is_up(member) and state is not State.STOPPED,
            Symptom.FULL: self.is_full(member),
            Symptom.FAILING: report is None or bool(report.problem),
            # A replica also stops streaming when the primary dies, and replacing it then would prevent the failover.
            Symptom.STALLED: member in group.replicas and self.leads() and not self.streams(member),
            Symptom.DIVERGED: state is State.DIVERGED and self.leads() and not self.streaming(),
            Symptom.HANDING_OVER: is_held and not group.is_cut_off,
            Symptom.CUT_OFF: is_held and group.is_cut_off,
        }

    def lasts(self, kind: Symptom, member: Member, seconds: float) -> bool:
        since, heard_at = self._since.get((kind, member.id), inf), self._heard_at(member.node)
        if kind is Symptom.STALLED:
            return self._heard_at(self.group.primary.node) - since >= seconds * self.patience
        if self.report(member.node) is None and -inf < heard_at < since <= heard_at + FRESH_S * self.patience + 1:
            since = heard_at  # the silence began with its last report, not when that expired
        return self.now - since >= seconds * self.patience

    def _heard_at(self, node: NodeId) -> float:
        return self._reports[node][1] if node in self._reports else -inf

    def report(self, node: NodeId) -> R | None:
        return self._reports[node][0] if self.now - self._heard_at(node) <= FRESH_S * self.patience else None

    def own_report(self, member: Member) -> R | None:
        report = self.report(member.node)
        return report if report is not None and report.member == member.id else None

    def current_report(self, member: Member) -> R:
        """Return a member's report if it was made in the current epoch, or else an empty one."""
        report = self.own_report(member)
        is_current = report is not None and report.epoch == self.group.epoch and not self.is_lost(member)
        return report if report is not None and is_current else self._empty

    def is_up(self, member: Member) -> bool:
        report = self.own_report(member)
        return report is not None and report.state is State.RUNNING and not self.is_lost(member)

    def is_lost(self, member: Member) -> bool:
        report, host = self.own_report(member), self.hosts[member.node]
        is_broken = report is not None and report.state is State.BROKEN
        if member == self.group.primary and self.has_newer_standby():
            return True
        return is_broken or host.standing is Standing.GONE or may_be_outdated(self.group, member, host)

    def is_damaged(self, member: Member) -> bool:
        return any(member.id in self.current_report(each).damaged for each in self.group.members)

    def is_newer(self, member: Member) -> bool:
        return (report := self.own_report(member)) is not None and report.is_newer

    def has_newer_standby(self) -> bool:
        """Check whether the primary has gone back in time, while its replicas have every acknowledged commit."""
        return self.group.in_sync and any(map(self.is_newer, self.group.replicas))

    def is_absent(self, member: Member) -> bool:
        """Check whether a member is on the second node of two, and the main node has gone on without that."""
        return self.pair is not None and self.pair.is_alone and member.node == self.pair.second

    def is_paired(self, member: Member) -> bool:
        """Check whether a member is on a node of a mesh with a main node, and need not leave it."""
        return self.pair is not None and member.node in (self.pair.main, self.pair.second) and self.is_expected(member)

    def is_expected(self, member: Member) -> bool:
        """Check whether a member's node stays in the mesh, even if it stops for a while."""
        return self.standing(member) in (Standing.STAYING, Standing.STOPPING)

    def leads(self) -> bool:
        """Check that the primary is up, has been promoted, and works in the current epoch."""
        return self.is_up(self.group.primary) and self.current_report(self.group.primary).is_primary

    def streams(self, member: Member) -> bool:
        return self.is_up(member) and self.current_report(member).is_streaming

    def streaming(self) -> list[Member]:
        return [each for each in self.group.replicas if self.streams(each)]

    def standing(self, member: Member) -> Standing:
        return self.hosts[member.node].standing

    def name(self, member: Member) -> str:
        return self.hosts[member.node].name

    def departure(self, member: Member) -> str:
        """Say why a member is about to leave or stop. Return "" if it stays."""
        if self.standing(member) is not Standing.STAYING:
            return f"{self.name(member)} is {self.hosts[member.node].condition}"
        return self._announced_departure(member)

    def has_other_hosts(self, member: Member) -> bool:
        """Check whether another node is expected to hold a copy."""
        return any(
            host.standing in (Standing.STAYING, Standing.STOPPING)
            and (self.group.member_on(node) is not None or self._could_hold(node))
            for node, host in self.hosts.items()
            if node != member.node
        )

    def free_nodes(self) -> Iterator[NodeId]:
        """Yield the nodes that answer and could take a new copy now."""
        for node, host in self.hosts.items():
            is_free = host.standing is Standing.STAYING and self.group.member_on(node) is None
            if is_free and self.report(node) is not None and self._could_hold(node) and not self._is_disk_full(node):
                yield node

    def shares_zone(self, node: NodeId) -> bool:
        return any(self.hosts[each.node].zone == self.hosts[node].zone for each in self.group.chain)

    def is_full(self, member: Member) -> bool:
        return self._is_disk_full(member.node)

    # --- the policy -------------------------------------------------------------------------------------------------

    @abstractmethod
    def _is_disk_full(self, node: NodeId) -> bool: ...

    @abstractmethod
    def _announced_departure(self, member: Member) -> str: ...

    @abstractmethod
    def _could_hold(self, node: NodeId) -> bool:
        """Check whether a node without a member is suitable for one."""

    @abstractmethod
    def candidate(self) -> NodeId | None:
        """Choose a node for a new copy."""

    @abstractmethod
    def end_of(self, member: Member) -> LogEnd:
        """Return the end of the log of a member that is cut off or has stopped cleanly, or else `UNKNOWN_END`."""

    @abstractmethod
    def has_caught_up(self, member: Member) -> bool: ...

    def end_of_commits(self, end: LogEnd) -> LogEnd:
        """Return the end of a cleanly stopped primary's log without what its stop has appended."""
        return end

    def is_fit(self, node: NodeId) -> bool:
        """Check that a node can run a member at all."""
        return True

    def is_worth_copying_again(self, member: Member) -> bool:
        """Check whether a member is damaged, and a new copy would be better."""
        return self.is_damaged(member)

    def may_fail_over(self) -> bool:
        """Check whether a primary that has not stopped cleanly may be replaced."""
        return True

    def may_promote(self, member: Member) -> bool:
        return True

    def is_prepared(self, member: Member) -> bool:
        """Check whether a replica would serve at once as the primary."""
        return True

    def promotion_costs_copy(self) -> bool:
        """Check whether a failover would leave the old primary unable to rejoin with its files."""
        return False

    def trusts_in_sync(self) -> bool:
        """Check whether the cluster state is known not to have gone back in time since the primary last worked."""
        return False

    def is_settling(self) -> bool:
        """Check whether the last fault moved the primary too recently for another one to move it."""
        return False

    def is_old_primary_busy(self) -> bool:
        """Check whether a promotion should wait for the node of the primary that is cut off."""
        return False

    def insists_on_successor(self) -> bool:
        """Check whether a hand-over is given up rather than ended on another replica."""
        return False

    def hand_over_s(self) -> float:
        return HAND_OVER_S
