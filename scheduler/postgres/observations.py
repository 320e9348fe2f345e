"""The leader's view of the managed server: the latest report of each node, and a timer for each symptom of a failure.

A new leader starts its timers again.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import Enum, auto
from math import inf

from consensus.ledger.features.postgres_records import ChangeChain, Server
from consensus.ledger.features.replica_sets import Member, Step
from consensus.ledger.main_node import Pair
from mesh.names import NodeId
from scheduler.postgres.model import Report
from scheduler.replication.model import Host, Standing, State, may_be_outdated

FRESH_S = 3.0
"""A report counts for this long."""

PRIMARY_DOWN_S = 10.0
"""The timeout for a primary that is starting, or does not answer its own node."""

DISK_FULL_S = 10.0
"""The timeout after which a primary that is read-only for lack of space hands over."""

REPLACE_STANDBY_S = 20.0
REPLACE_SPARE_S = 60.0
"""The timeouts after which a new copy on another node replaces a member, while commits wait and while they do not."""

COPY_AGAIN_S = 10.0
"""The pause before a node gets another copy after one has failed."""

CAUGHT_UP_BYTES = 32 << 20


class Symptom(Enum):
    SILENT = auto()  # its node does not answer
    DOWN = auto()  # its process does not run or answer
    FULL = auto()
    FAILING = auto()  # it is silent, or reports a problem
    STALLED = auto()  # a replica does not stream although the primary answers
    DIVERGED = auto()  # a former primary cannot be rewound, because no replica streams from the new one
    HANDING_OVER = auto()
    CUT_OFF = auto()


class Observations:
    """The reports of one leader's term, beside the cluster state that `update` was last given.

    Args:
        patience: Multiplies the timeouts.
    """

    server: Server
    hosts: Mapping[NodeId, Host]
    pair: Pair | None
    now: float

    def __init__(self, patience: float) -> None:
        self.patience = patience
        self._reports: dict[NodeId, tuple[Report, float]] = {}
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

    def observe(self, node: NodeId, report: Report, at: float) -> None:
        self._reports[node] = report, at

    def update(self, server: Server, hosts: Mapping[NodeId, Host], pair: Pair | None, now: float) -> None:
        """Start a timer for each symptom that is new, and forget those that have ended."""
        self.server, self.hosts, self.pair, self.now = server, hosts, pair, now
        if server.primary.id != self._primary:
            self._primary, self.resumed_at, self.hand_overs_given_up = server.primary.id, {}, 0
        if self.leads():
            self.failovers_given_up = 0
        symptoms = [(kind, member.id) for member in server.members for kind in self._symptoms(member)]
        self._since = {symptom: self._since.get(symptom, now) for symptom in symptoms}

    def _symptoms(self, member: Member) -> Iterator[Symptom]:
        server, report = self.server, self.own_report(member)
        is_held = member == server.primary and server.is_held
        state = State.ABSENT if report is None else report.state
        conditions = {
            Symptom.SILENT: self.report(member.node) is None,
            Symptom.DOWN: not self.is_up(member) and state is not State.STOPPED,
            Symptom.FULL: self.is_full(member),
            Symptom.FAILING: report is None or bool(report.problem),
            # A replica also stops streaming when the primary dies, and replacing it then would prevent the failover.
            Symptom.STALLED: member in server.replicas and self.leads() and not self.streams(member),
            Symptom.DIVERGED: state is State.DIVERGED and self.leads() and not any(map(self.streams, server.replicas)),
            Symptom.HANDING_OVER: is_held and not server.is_cut_off,
            Symptom.CUT_OFF: is_held and server.is_cut_off,
        }
        return (kind for kind, holds in conditions.items() if holds)

    def lasts(self, kind: Symptom, member: Member, seconds: float) -> bool:
        since, heard_at = self._since.get((kind, member.id), inf), self._heard_at(member.node)
        if kind is Symptom.STALLED:
            return self._heard_at(self.server.primary.node) - since >= seconds * self.patience
        if self.report(member.node) is None and -inf < heard_at < since <= heard_at + FRESH_S * self.patience + 1:
            since = heard_at  # the silence began with its last report, not when that expired
        return self.now - since >= seconds * self.patience

    def step(self, step: Step, member: Member, reason: str) -> ChangeChain:
        return ChangeChain(self.server.id, self.server.revision, step, member, reason)

    def _heard_at(self, node: NodeId) -> float:
        return self._reports[node][1] if node in self._reports else -inf

    def report(self, node: NodeId) -> Report | None:
        return self._reports[node][0] if self.now - self._heard_at(node) <= FRESH_S * self.patience else None

    def own_report(self, member: Member) -> Report | None:
        report = self.report(member.node)
        return report if report is not None and report.member == member.id else None

    def current_report(self, member: Member) -> Report:
        """Return a member's report if it was made in the current epoch, or else an empty one."""
        report = self.own_report(member)
        is_current = report is not None and report.epoch == self.server.epoch and not self.is_lost(member)
        return report if report is not None and is_current else Report()

    def is_up(self, member: Member) -> bool:
        report = self.own_report(member)
        return report is not None and report.state is State.RUNNING and not self.is_lost(member)

    def is_full(self, member: Member) -> bool:
        report = self.report(member.node)
        return report is not None and report.is_disk_full

    def is_lost(self, member: Member) -> bool:
        report, host = self.own_report(member), self.hosts[member.node]
        is_broken = report is not None and report.state is State.BROKEN
        if member == self.server.primary and self.has_newer_standby():
            return True
        return is_broken or host.standing is Standing.GONE or may_be_outdated(self.server, member, host)

    def is_newer(self, member: Member) -> bool:
        return (report := self.own_report(member)) is not None and report.is_newer

    def has_newer_standby(self) -> bool:
        """Check whether the primary has gone back in time, while its only replica has every acknowledged commit."""
        server = self.server
        return server.in_sync and len(server.replicas) == 1 and self.is_newer(server.replicas[0])

    def is_absent(self, member: Member) -> bool:
        """Check whether a member is on the second node of two, and the main node has gone on without that."""
        return self.pair is not None and self.pair.is_alone and member.node == self.pair.second

    def is_paired(self, member: Member) -> bool:
        """Check whether a member is on a node of a mesh with a main node, and need not leave it."""
        is_expected = self.standing(member) in (Standing.STAYING, Standing.STOPPING)
        return self.pair is not None and member.node in (self.pair.main, self.pair.second) and is_expected

    def leads(self) -> bool:
        """Check that the primary is up, has been promoted, and works in the current epoch."""
        return self.is_up(self.server.primary) and self.current_report(self.server.primary).is_primary

    def streams(self, member: Member) -> bool:
        return self.is_up(member) and self.current_report(member).is_streaming

    def has_caught_up(self, member: Member, upstream: Member) -> bool:
        report = self.own_report(upstream)
        position = self.current_report(member).position
        return report is not None and self.streams(member) and report.position - position <= CAUGHT_UP_BYTES

    def standing(self, member: Member) -> Standing:
        return self.hosts[member.node].standing

    def name(self, member: Member) -> str:
        return self.hosts[member.node].name

    def departure(self, member: Member) -> str:
        """Say why a member is about to leave or stop. Return "" if it stays."""
        if self.standing(member) is not Standing.STAYING:
            return f"{self.name(member)} is {self.hosts[member.node].condition}"
        return report.departure if (report := self.report(member.node)) is not None else ""

    def is_fit(self, node: NodeId) -> bool:
        return node not in self._reports or not self._reports[node][0].unfit

    def has_other_hosts(self, member: Member) -> bool:
        """Check whether another node is expected to hold a copy, even if it is down now."""
        return any(
            host.standing in (Standing.STAYING, Standing.STOPPING)
            and (self.server.member_on(node) is not None or (host.is_durable and self.is_fit(node)))
            for node, host in self.hosts.items()
            if node != member.node
        )

    def candidate(self) -> NodeId | None:
        """Choose a node for a new copy: one that has not failed lately, and preferably in another zone."""
        server, found = self.server, []
        zones = {self.hosts[member.node].zone for member in server.chain}
        for node, host in self.hosts.items():
            report, failed_at = self.report(node), self.failed_at.get(node, -inf)
            if report is None or report.unfit or report.is_disk_full or self.now - failed_at < COPY_AGAIN_S:
                continue
            if host.standing is Standing.STAYING and host.is_durable and server.member_on(node) is None:
                found.append((failed_at, host.zone in zones, host.name, node))
        return min(found)[-1] if found else None
