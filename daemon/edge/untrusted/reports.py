"""An untrusted node's report about itself, and its validation by a trusted node. No I/O.

Reports are long-polled: the request names the last report seen, and is answered when there is another one. The reader
sets the pace, so no backlog can form.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from enum import Enum
from math import inf

from consensus.ledger.records import Assignment, Member
from daemon.edge.untrusted.orders import OrdersVersion
from gossip.members import MemberState
from gossip.record import NodeRecord, ReplicaReport
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits
from scheduler.agent.start_record import DETAIL_CHARACTERS_MAX
from scheduler.ingress.debug_pages import DEBUG_PAGE
from scheduler.runtimes.logs import escape_controls

REPLICAS_MAX = 200
"""In one report: twice as many as may be assigned, because the previous ones may still be stopping."""

REPORTS = Codec(
    Limits(total_bytes_max=128 * 1024, text_bytes_max=512, bytes_max=64, items_max=REPLICAS_MAX, lists_max=2_000)
)

HOLD_S = 60.0
"""A request is answered after this long even if nothing has changed."""

SUSPECT_S = 5.0
"""From losing a node's reports until it counts as down. A new link usually takes less."""

FIRST_CONTACT_S = 30.0
"""The same for a node that has not reported to this one yet."""

AWAY_S = 60.0
"""A daemon that was stopped by a signal has this long to come back, as on a trusted node."""

CPUS_MAX, BYTES_MAX, RESTARTS_MAX, HOSTS_MAX = 4096, 1 << 60, 1_000_000, 64

_VERSION = re.compile(r"[0-9A-Za-z.+-]{1,40}")
_SANDBOX = re.compile(r"[a-z][a-z ,-]{0,59}")
_PROGRAM = re.compile(r"[a-z0-9][a-z0-9._+-]{0,29}")


class Presence(Enum):
    RUNNING = "running"
    RESTARTING = "restarting"  # the daemon is stopping, and leaves its replicas running
    SHUT_DOWN = "shut-down"  # it has stopped its replicas


@REPORTS.message("untrusted.report")
@dataclass(frozen=True, slots=True)
class Report:
    serial: bytes  # differs between any two reports of a node
    presence: Presence
    orders: OrdersVersion
    program_version: str
    cpus: float
    memory_bytes: int
    disk_free_bytes: int
    load_percent: int
    takes_apps: bool
    sandbox: str
    programs: tuple[str, ...]
    replicas: tuple[ReplicaReport, ...]
    debug_pages: tuple[str, ...] = added(31, ())  # see `DebugPages.conditions`
    hosts: tuple[bytes, ...] = added(31, ())  # its machine's packed IP addresses; none if it is hosted


@REPORTS.message("untrusted.await-report")
@dataclass(frozen=True, slots=True)
class AwaitReport:
    node_id: NodeId  # the untrusted node
    after: bytes  # the serial of the last report; b"" for none
    level: int = added(30, 0)  # the mesh's feature level, which the untrusted node does not know


AWAIT_REPORT = Method(
    "untrusted.await-report",
    AwaitReport,
    Report,
    REPORTS,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)
"""Answered by the untrusted node, and by a trusted node that gets its reports first-hand."""


def check_report(report: Report) -> None:
    """Raise ProtocolError if a report contains something that no node of this program would send."""
    is_valid = {
        "version": _VERSION.fullmatch(report.program_version),
        "CPU count": 0 < report.cpus <= CPUS_MAX,
        "memory size": 0 <= report.memory_bytes <= BYTES_MAX,
        "disk size": 0 <= report.disk_free_bytes <= BYTES_MAX,
        "load": 0 <= report.load_percent <= 100,
        "sandbox level": _SANDBOX.fullmatch(report.sandbox),
        "list of interpreters": all(map(_PROGRAM.fullmatch, report.programs)),
        "list of addresses": len(report.hosts) <= HOSTS_MAX and all(len(each) in (4, 16) for each in report.hosts),
        "replica port": all(0 <= each.port <= 65535 for each in report.replicas),
        "restart count": all(each.restarts >= 0 for each in report.replicas),
    }
    for subject, valid in is_valid.items():
        if not valid:
            raise ProtocolError(f"its report has an invalid {subject}")


def record_of(report: Report, member: Member, assignments: Mapping[str, Assignment]) -> NodeRecord:
    """Turn a checked report into a gossip record that says nothing about other nodes or their replicas."""
    replicas: dict[str, ReplicaReport] = {}
    for claim in report.replicas:
        assignment = assignments.get(claim.replica_id)
        if assignment is not None and (assignment.node, assignment.index) == (member.node_id, claim.assignment_index):
            replicas[claim.replica_id] = replace(
                claim,
                app=assignment.app,
                release=assignment.release,
                restarts=min(claim.restarts, RESTARTS_MAX),
                detail=escape_controls(claim.detail)[:DETAIL_CHARACTERS_MAX],
            )
    own = tuple(f"{DEBUG_PAGE}:{each.app}:" for each in replicas.values())
    return NodeRecord(
        node_id=member.node_id,
        boot_counter=0,
        version=0,
        name=member.name,
        mesh_addresses=member.addresses,
        ingress_address="",
        api_address="",
        program_version=report.program_version,
        feature_level=member.feature_level,
        cpus=report.cpus,
        memory_bytes=report.memory_bytes,
        disk_free_bytes=report.disk_free_bytes,
        load_percent=report.load_percent,
        takes_apps=report.takes_apps,
        sandbox=report.sandbox,
        ledger_index=0,
        leader="",
        bundles=(),  # its copy of a source never counts, and is never fetched
        replicas=tuple(replicas.values()),
        programs=report.programs,
        conditions=tuple(each for each in report.debug_pages if each.startswith(own)),
        hosts=report.hosts,
    )


class Liveness:
    """Whether an untrusted node is up, judged by whether its reports arrive."""

    def __init__(self, now: float) -> None:
        self.state = MemberState.UNKNOWN
        self.since = now
        self.down_at = now + FIRST_CONTACT_S
        """When `tick` has to be called."""

    def heard(self, now: float, presence: Presence) -> None:
        if presence is Presence.RUNNING:
            self._enter(MemberState.ALIVE, now, inf)
        elif presence is Presence.SHUT_DOWN:
            self._enter(MemberState.LEFT, now, inf)
        elif self.state is not MemberState.DOWN:  # repeating the announcement does not extend the time
            self._enter(MemberState.AWAY, now, now + AWAY_S)

    def lost(self, now: float) -> None:
        if self.state is MemberState.ALIVE:
            self._enter(MemberState.SUSPECT, now, now + SUSPECT_S)

    def tick(self, now: float) -> None:
        if now >= self.down_at:
            self._enter(MemberState.DOWN, now, inf)

    def _enter(self, state: MemberState, now: float, down_at: float) -> None:
        if state is not self.state:
            self.state, self.since, self.down_at = state, now, down_at


class TokenBucket:
    """A rate limiter for work that another node can trigger on this node, such as processing its status reports."""

    def __init__(self, burst: int, every_s: float) -> None:
        self._burst_s = burst * every_s
        self._every_s = every_s
        self._empty_at = -inf

    def take(self, now: float) -> float:
        """Take a token, and return the time at which it may be used."""
        self._empty_at = max(self._empty_at, now - self._burst_s) + self._every_s
        return max(now, self._empty_at)
