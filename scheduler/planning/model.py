"""The reconciler's input and output types. They are immutable, so a plan can be computed anywhere and replayed.

A `ClusterView` is a snapshot of the cluster state and the gossip records. Times are seconds on the planning node's
monotonic clock. Nothing is ordered by wall time, which can jump.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import field
from enum import Enum
from math import inf
from typing import TYPE_CHECKING

from consensus.ledger.features.runs import NO_RUNS, AppRuns, LastStop, RunRecord
from consensus.ledger.features.sleep import Phase, SleepRecord
from consensus.ledger.ledger_entries import Entry
from consensus.ledger.records import App, Assignment, LogReset, Member, MemberStatus, Out, Release, ReleaseState
from gossip.members import MemberState
from gossip.record import NodeRecord, ReplicaHealth, ReplicaReport, ReplicaStage
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, VolumeSpec, decode_manifest
from scheduler.planning import legacy_text

if TYPE_CHECKING:  # an untrusted node imports this module, and has no use for these
    from consensus.ledger.features.volume_records import AppVolumes, Outcome

EXCLUSIVE_WAIT_S = 15.0
"""How long an exclusive replica may still run after its assignment ended: its shim kills it 8 s after the daemon's
last renewal, and the daemon stops renewing when its ledger copy is 4 s old. Three seconds are for drift."""


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """A node's SWIM state and latest gossip record, as known to this node."""

    state: MemberState
    record: NodeRecord | None


NOT_HEARD = NodeFacts(MemberState.UNKNOWN, None)


@dataclass(frozen=True, slots=True)
class Progress:
    """The highest number of healthy replicas that a rollout has reached, and when it last made progress."""

    release: int
    healthy_max: int
    at: float
    preparing: bool = False  # a node was fetching or building at `at`
    failed_on: frozenset[NodeId] = frozenset()  # the nodes where it has kept failing since it reached that number


@dataclass(frozen=True, slots=True)
class NodeAbsence:
    """The time at which the leader first saw that a node was marked out (declared failed) or removed.

    `mark` identifies the absence. It changes if the node returned and failed again between two planning passes.
    """

    mark: int  # `Out.since_ms`; -1 for a node that is no member any more
    at: float


@dataclass(frozen=True, slots=True)
class ReleaseFailure:
    """A release's failure on one node: when the leader first saw it, and the status that the replica reported."""

    at: float
    replica_id: str
    said: str
    index: int  # of the replica's assignment


@dataclass(frozen=True, slots=True)
class Pause:
    """A delay before the scheduler places more replicas of an app whose deploys have all failed.

    It begins when one of the app's replicas is unassigned from its node.
    """

    until: float
    request: tuple[int, int, int]  # the release, the number of replicas and the last restart; a change ends the pause


@dataclass(frozen=True, slots=True)
class FirstFailure:
    """The first replica that failed to start during a rollout, and why. Its node or the new release may be at fault."""

    assignment: Assignment
    cause: str


@dataclass(frozen=True, slots=True)
class LeaderObservations:
    """The events that the current leader has observed, timed on its own clock; see `scheduler.planning.timers`.

    A new leader has no history, so its timers start when it takes over. That can only lengthen a wait, which is safe.
    """

    led_since: float
    gone: Mapping[NodeId, NodeAbsence] = field(default_factory=dict)  # marked out or removed
    vacated: Mapping[str, float] = field(default_factory=dict)  # app → since when its last assignment is no more
    progress: Mapping[str, Progress] = field(default_factory=dict)
    trouble: Mapping[tuple[str, int, NodeId], ReleaseFailure] = field(default_factory=dict)  # by app, release, node
    assignments: Mapping[str, Assignment] = field(default_factory=dict)  # at the last look
    run_nodes_gone: Mapping[NodeId, NodeAbsence] = field(default_factory=dict)  # as `gone`, for nodes with one-off runs
    first_failures: Mapping[str, FirstFailure] = field(default_factory=dict)  # by app, during its rollout
    pauses: Mapping[str, Pause] = field(default_factory=dict)  # by app
    presumed_serving: frozenset[Assignment] = frozenset()  # healthy once or older than this leader; no failure since
    unused_stores: Mapping[str, float] = field(default_factory=dict)  # app → since when no app uses its store


LONG_SEEN = LeaderObservations(led_since=-inf)
"""For a plan that is only shown: no waiting that comes from a change of leader."""


AskRoundTrips = Callable[[NodeId], Awaitable[Mapping[NodeId, float]]]
"""Returns the round trips in seconds that a node has measured to others, or none if it does not answer."""


@dataclass(frozen=True, slots=True)
class DatabaseHosts:
    """The nodes that apps' SQL statements have to reach, and how far they are from the other nodes."""

    leader: NodeId | None = None  # the Raft leader, for the built-in engine
    primary: NodeId | None = None  # the node with the managed PostgreSQL server's primary
    owners: Mapping[str, str] = field(default_factory=dict)  # that server's databases, each with its app or ""
    round_trips: Mapping[NodeId, Mapping[NodeId, float]] = field(default_factory=dict)  # by host, then by node

    def is_managed(self, manifest: Manifest) -> bool:
        """Return whether a release uses the managed PostgreSQL server."""
        if manifest.engine:
            return manifest.engine in self.owners
        owner = manifest.database_app
        return manifest.wants_postgres or (bool(owner) and owner in self.owners.values())

    def host_of(self, manifest: Manifest) -> NodeId | None:
        """Return the host of a release's database; None if it has none, or one outside the mesh."""
        if self.is_managed(manifest):
            return self.primary
        return self.leader if manifest.database_app and not manifest.engine else None

    def title_of(self, manifest: Manifest) -> str:
        return "the PostgreSQL primary" if self.is_managed(manifest) else "the database's leader"


@dataclass(frozen=True, slots=True)
class ClusterView:
    """A snapshot of the cluster state, gossip and the leader's timers: the complete input of `reconcile`."""

    now: float
    apps: Mapping[str, App]
    releases: Mapping[tuple[str, int], Release]
    assignments: Mapping[str, Assignment]
    outs: Mapping[NodeId, Out]
    memories: Mapping[NodeId, LogReset]
    members: Mapping[NodeId, Member]
    gossip: Mapping[NodeId, NodeFacts]
    seen: LeaderObservations = LONG_SEEN
    runs: Mapping[str, AppRuns] = field(default_factory=dict)
    wall_ms: int = 0  # the wall clock, used only for cron; 0: plan no cron runs
    hosted: frozenset[NodeId] = frozenset()
    sleepers: Mapping[NodeId, SleepRecord] = field(default_factory=dict)  # the nodes that sleep while they are idle
    stops: Mapping[str, LastStop] = field(default_factory=dict)  # by app
    volumes: Mapping[str, AppVolumes] = field(default_factory=dict)  # by app
    volume_outcomes: tuple[Outcome, ...] = ()
    databases: DatabaseHosts = field(default_factory=DatabaseHosts)
    main_node: NodeId | None = None  # of a mesh of two

    def is_stopped(self, app: str) -> bool:
        return app in self.stops and self.stops[app].is_stopped

    def is_asleep(self, node_id: NodeId) -> bool:
        """Return whether a node is asleep or waking. It takes replicas all the same, which wakes it."""
        record = self.sleepers.get(node_id)
        is_resting = record is not None and record.phase in (Phase.ASLEEP, Phase.WAKING)
        return is_resting and self.facts(node_id).state is not MemberState.ALIVE

    def runs_of(self, app: str) -> AppRuns:
        return self.runs.get(app, NO_RUNS)

    def active_runs(self) -> list[RunRecord]:
        return [run for _, known in sorted(self.runs.items()) for run in known.runs if run.is_active]

    def manifest_of(self, app: str, release: int) -> Manifest | None:
        """Return the manifest of a release; None if it was removed, or this version cannot read it."""
        try:
            return decode_manifest(self.releases[app, release].manifest)
        except FreecloudError, KeyError:
            return None

    def facts(self, node_id: NodeId) -> NodeFacts:
        return self.gossip.get(node_id, NOT_HEARD)

    def live_hosts(self, manifests: Iterable[Manifest | None]) -> list[NodeId]:
        """Return the live nodes that host these releases' databases."""
        hosts = {self.databases.host_of(manifest) for manifest in manifests if manifest is not None}
        return sorted(host for host in hosts if host is not None and self.facts(host).state is MemberState.ALIVE)

    def is_gone(self, node_id: NodeId) -> bool:
        """True when the ledger says so: marked out, or no member (any more). Gossip alone never says it."""
        member = self.members.get(node_id)
        return member is None or member.status is MemberStatus.REMOVED or node_id in self.outs

    def gone_mark(self, node_id: NodeId) -> int:
        """Which absence of a gone node this is."""
        return self.outs[node_id].since_ms if node_id in self.outs else -1

    def report(self, assignment: Assignment) -> ReplicaReport | None:
        """What the node says of this very assignment; None when it doesn't know it (yet), or was not heard."""
        record = self.facts(assignment.node).record
        if record is None:
            return None
        for report in record.replicas:
            if report.replica_id == assignment.replica_id and report.assignment_index == assignment.index:
                return report
        return None

    def said_of(self, assignment: Assignment) -> str:
        """Of a replica that is not healthy: which, where, and what its node says."""
        report = self.report(assignment)
        said = report.detail or report.health.value if report is not None else "no status reported yet"
        return f"{assignment.replica_id} on {self.name_of(assignment.node)}: {said}"

    def name_of(self, node_id: NodeId) -> str:
        member = self.members.get(node_id)
        return node_id[:8] if member is None else member.name


FETCHING, INSTALLING = "fetching its source", "installing dependencies"
FETCHING_IMAGE = "fetching its image"
WAITING_FOR_VOLUMES = "waiting for its volumes"
WAITING_FOR_FOLDER = "waiting for a folder: "
WAITING_FOR_ROOM = "waiting for the old replica to stop"

PREPARING_STEPS = (FETCHING, FETCHING_IMAGE, INSTALLING, WAITING_FOR_VOLUMES, WAITING_FOR_ROOM)
PREPARING_RETRIES_MAX = 4


def shares_lease(assignment: Assignment) -> bool:
    """Return whether a replica has a lease because it mounts another app's volumes."""
    return assignment.has_lease or legacy_text.has_lease(assignment.reason)


def is_preparing(report: ReplicaReport) -> bool:
    """Return whether a replica's node is still fetching or building it, or waiting before its first start.

    That time says nothing about the release. Each step has its own limit, after which it counts as a failed start.
    """
    is_early = report.health is ReplicaHealth.STARTING and report.restarts <= PREPARING_RETRIES_MAX
    return is_early and report.stage in (ReplicaStage.PREPARING, ReplicaStage.WAITING_FOR_VOLUMES)


def is_first_start(report: ReplicaReport) -> bool:
    """Return whether the replica is being prepared, or has neither passed nor failed its first health check."""
    return is_preparing(report) or (report.health is ReplicaHealth.STARTING and not report.restarts)


class Condition(Enum):
    """A replica's condition, ordered from worst to best. The planner removes the worst replicas first."""

    GONE = 0  # its node is out or no member
    FAILED = 1  # its node gave up
    BAD = 2  # unhealthy, backing off, stopping
    STARTING = 3
    UNSEEN = 4  # its node is not heard now: it may well serve
    HEALTHY = 5


_CONDITIONS = {
    ReplicaHealth.STARTING: Condition.STARTING,
    ReplicaHealth.HEALTHY: Condition.HEALTHY,
    ReplicaHealth.UNHEALTHY: Condition.BAD,
    ReplicaHealth.BACKING_OFF: Condition.BAD,
    ReplicaHealth.STOPPING: Condition.BAD,
    ReplicaHealth.FAILED: Condition.FAILED,
}


def serving_release(app: App) -> int:
    """Return the release whose cron jobs run: the last one that became stable, or 0."""
    return app.current if app.state is ReleaseState.STABLE else app.previous_stable


def is_of_another_memory(assignment: Assignment, memories: Mapping[NodeId, LogReset]) -> bool:
    """Whether its node lost its memory since: a copy of its home may run this elsewhere, and nobody here knows."""
    memory = memories.get(assignment.node)
    return memory is not None and assignment.index < memory.index


def condition_of(view: ClusterView, assignment: Assignment) -> Condition:
    """How the replica of this assignment is, as far as the ledger and gossip tell.

    DOWN is UNSEEN here: what gossip calls down may be on the other side of a cut, serving; only the ledger's out
    makes it GONE.
    """
    if view.is_gone(assignment.node):
        return Condition.GONE
    if view.is_asleep(assignment.node):  # one that was healthy serves on demand, and must not hold up a rollout
        return (
            Condition.HEALTHY if assignment.index in view.sleepers[assignment.node].last.healthy else Condition.UNSEEN
        )
    facts = view.facts(assignment.node)
    if facts.record is None or facts.state not in (MemberState.ALIVE, MemberState.SUSPECT):
        return Condition.UNSEEN
    report = view.report(assignment)
    return Condition.STARTING if report is None else _CONDITIONS[report.health]


@dataclass(frozen=True, slots=True)
class Replica:
    """The planner's view of one app replica: its node, its health, and whether it is outdated or must move."""

    assignment: Assignment
    condition: Condition
    current: bool  # of the release that is wanted
    leaving: str  # why it must go from its node; "" when it may stay
    is_on_part_time: bool = False


@dataclass(frozen=True, slots=True)
class Reason:
    """A message for the user that explains a scheduling decision about an app."""

    app: str
    text: str


@dataclass(frozen=True, slots=True)
class Plan:
    """The Raft entries to propose, in order, and the reasons for them.

    `next_check_s` says when to plan again if nothing changes earlier.
    """

    entries: tuple[Entry, ...] = ()
    reasons: tuple[Reason, ...] = ()
    next_check_s: float = inf


def asks_for_replication(specs: Iterable[VolumeSpec], members: Iterable[Member]) -> bool:
    """Check whether one of these volumes states `replicate: true`, or has that by default in a mesh that allows it."""
    wanting = [spec for spec in specs if spec.wants_replication]
    if any(spec.replicate for spec in wanting):
        return True
    return bool(wanting) and sum(each.is_always_on and each.status is not MemberStatus.REMOVED for each in members) > 1
