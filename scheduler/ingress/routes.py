"""Builds the route table, which lists the ready replicas of each app, from the cluster state and gossip.

A replica is ready when it is assigned and its node reports that same assignment as healthy. A report with an older
assignment index describes a stale process, which must not serve. A replica that is unassigned, stopping or on a dead
node gets no new requests, but may finish those in flight.
"""

from __future__ import annotations

import re
from collections.abc import Container, Mapping, Sequence
from dataclasses import field
from enum import Enum
from functools import lru_cache, partial
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from consensus.ledger.records import App, Assignment
from gossip.record import ReplicaHealth, ReplicaReport
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.ingress.guards import RouteGuard
from scheduler.manifest.manifest import Http

if TYPE_CHECKING:
    from scheduler.ingress.host_rules import HostRules

APP_NAME = re.compile(r"[a-z0-9-]{1,40}")
PATH_PREFIX = b"/apps/"

FAILING_RESTARTS = 2
"""A replica that has ended this often, and waits for its next start, is not worth holding a request for."""


class Target(NamedTuple):
    """A replica that the ingress can route to. Equal targets are the same replica under the same assignment.

    It is a tuple for fast hashing and comparison, because each request looks it up about ten times.
    """

    app: str
    replica_id: str
    assignment_index: int
    node: NodeId


class Scaling(NamedTuple):
    """The wanted and the highest number of replicas of an autoscaled app."""

    replicas: int
    maximum: int


@dataclass(frozen=True, slots=True)
class AppRoute:
    """The replicas that can serve one app.

    `suspected` lists ready replicas that are a last resort: those on nodes that SWIM suspects, and the successor of an
    app's only replica while that still serves. `coming` counts replicas on live nodes that are starting or have not
    reported yet. Requests wait briefly for those, because Raft can deliver the removal of an old replica before gossip
    reports the new one as ready.
    """

    name: str
    ready: tuple[Target, ...]
    suspected: tuple[Target, ...]
    waiting: int  # assigned and not ready
    coming: int = 0  # of these, worth a moment's patience
    is_worker: bool = False  # its current release serves no HTTP
    sleeping: tuple[NodeId, ...] = ()  # nodes that sleep, with a replica that is ready soon after they wake
    is_failing: bool = False  # it has replicas, and all of them keep ending
    scaling: Scaling | None = None
    http: Http | None = None  # None unless a release sets `sticky` or `http`
    starting: tuple[Target, ...] = ()  # replicas that run, and have not been healthy yet
    guard: RouteGuard | None = None
    restart_until: float = -inf  # a replica's daemon is restarting, and requests wait for it until this time

    def __post_init__(self) -> None:
        if self.guard is not None and self.http is None:
            raise AssertionError("the fast path looks for a guard only in a route that has `http`")

    @property
    def is_at_zero(self) -> bool:
        return self.scaling is not None and not self.scaling.replicas


class Endpoint(NamedTuple):
    """The replicas and ports of a web app or a service, for TCP connections that name the app and a port."""

    route: AppRoute
    ports: tuple[int, ...]  # the current release's first; a rollout may have another
    is_service: bool = False
    is_metered: bool = False  # it is autoscaled by requests
    is_container: bool = False  # all its ports are reachable


@dataclass(frozen=True, slots=True)
class RouteTable:
    """The reverse proxy's snapshot of which replicas can serve each app."""

    apps: Mapping[str, AppRoute] = field(default_factory=dict)
    public: Mapping[str, AppRoute] = field(default_factory=dict)  # the part that gateways serve
    fallback: tuple[Target, ...] = ()  # on an untrusted gateway, the trusted nodes that take other requests
    endpoints: Mapping[str, Endpoint] = field(default_factory=dict)  # services are only here, and not in `apps`

    def targets(self) -> frozenset[Target]:
        """All that may get a request."""
        replicas = (target for route in self.apps.values() for target in (*route.ready, *route.suspected))
        return frozenset((*replicas, *self.fallback))


@dataclass(frozen=True, slots=True)
class ReportedReplicas:
    """The replicas that a node reports through gossip, and whether the node is suspected to be down."""

    replicas: tuple[ReplicaReport, ...]
    suspected: bool  # a suspicion is out and nobody has confirmed it yet


def build_routes(
    apps: Mapping[str, App],
    assignments: Mapping[str, Assignment],
    nodes: Mapping[NodeId, ReportedReplicas],
    workers: Container[tuple[str, int]] = (),
    public: Container[tuple[str, int]] = (),
    sleepers: Container[NodeId] = (),
    scaling: Mapping[str, Scaling] | None = None,
    http: Mapping[str, Http] | None = None,
    guards: Mapping[str, RouteGuard] | None = None,
    restarts: Mapping[NodeId, float] | None = None,
) -> RouteTable:
    """The table of this moment.

    Args:
        nodes: Those that are alive or only suspected; one that is down, left or away isn't in it.
        workers: The releases, by app and number, that serve no HTTP.
        public: The releases that gateways serve. An app's current release must be one, and so must a replica's own:
            while a private app becomes public, its old replicas get no visitors.
        sleepers: The nodes that sleep while they are idle.
        scaling: The autoscaled apps that serve HTTP.
        http: The apps that set `sticky` or `http`.
        guards: The apps that have access rules.
        restarts: For each node that has announced a restart, the time until which requests wait for it.
    """
    reports = {
        (report.replica_id, report.assignment_index, node_id): report
        for node_id, seen in nodes.items()
        for report in seen.replicas
    }
    by_app: dict[str, list[Assignment]] = {name: [] for name in apps}
    for assignment in assignments.values():
        if assignment.app in by_app and (assignment.app, assignment.release) not in workers:
            by_app[assignment.app].append(assignment)
    route = partial(_route, nodes=nodes, reports=reports, sleepers=sleepers, scaling=scaling or {})
    route = partial(route, http=http or {}, guards=guards or {}, restarts=restarts or {})
    route = partial(route, lone={name for name, app in apps.items() if app.replicas == 1})
    return RouteTable(
        {name: route(name, placed, is_worker=(name, apps[name].current) in workers) for name, placed in by_app.items()},
        {
            name: route(name, [one for one in placed if (name, one.release) in public])
            for name, placed in by_app.items()
            if (name, apps[name].current) in public
        },
    )


@dataclass(frozen=True, slots=True)
class AppMatch:
    """The app that a request's host or path matched, and the path prefix to strip before proxying."""

    app: str
    prefix: bytes  # b"" when the app gets the whole path
    has_https: bool = False  # this node serves the host over HTTPS


@dataclass(frozen=True, slots=True)
class Redirect:
    """A redirect that adds a slash to an app's prefix, so that relative links resolve inside the app."""

    path: bytes


@dataclass(frozen=True, slots=True)
class HostRedirect:
    """The target of a domain that only redirects. The request's path and query are appended to it."""

    host: str
    path: str = ""
    is_ours: bool = False  # the mesh serves the target, and so at the same ports
    has_https: bool = False  # this node serves the target over HTTPS


@dataclass(frozen=True, slots=True)
class Hooks:
    """The destination of a domain that only receives Git webhooks."""

    has_https: bool = False


@dataclass(frozen=True, slots=True)
class Dashboard:
    """The destination of a domain that serves the dashboard and the API."""

    has_https: bool = False
    is_inside: bool = False  # only inside visitors get it


class Unrouted(Enum):
    """The reason that a request for a host with rules reaches no app."""

    NOWHERE = "nowhere"  # no app has its path, or none that the visitor may know of
    RESERVED = "reserved"  # the host has served the dashboard
    AMBIGUOUS = "ambiguous"  # a web framework could take its path for that of another app


Destination = AppMatch | HostRedirect | Hooks | Dashboard | Unrouted


def find_app(
    host: bytes,
    path: bytes,
    suffixes: tuple[str, ...],
    domains: Mapping[str, AppMatch] | None = None,
    rules: HostRules | None = None,
) -> Destination | Redirect | None:
    """Find the app of a request by its domain, by Host `NAME.SUFFIX`, or by path `/apps/NAME/`; None if there is none.

    A Host that names an app wins: there, `/apps/…` is the app's own path.

    Args:
        host: As sent, port included.
        suffixes: Names under which apps live, in lower case: "localhost" and what was configured.
        domains: The apps of exact host names.
        rules: The other domains.
    """
    asked = domains.get(host_name(host)) if domains else None
    if asked is None:
        if rules is not None and (found := rules.find(host_name(host), path)) is not None:
            return found
        asked = _asked_by_host(host, suffixes)
    if asked is not None:
        return asked
    if not path.startswith(PATH_PREFIX):
        return None
    label, slash, _ = path[len(PATH_PREFIX) :].partition(b"/")
    if not APP_NAME.fullmatch(app := label.decode("latin-1")):
        return None
    prefix = PATH_PREFIX + label
    return AppMatch(app, prefix) if slash else Redirect(prefix + b"/")


@lru_cache(maxsize=256)
def host_name(sent: bytes) -> str:
    """Return a Host header in lowercase, without its port or a final dot."""
    host = sent.decode("latin-1")
    name = host.rsplit(":", 1)[0] if not host.endswith("]") else host
    return name.lower().removesuffix(".")


@lru_cache(maxsize=256)
def _asked_by_host(sent: bytes, suffixes: tuple[str, ...]) -> AppMatch | None:
    """The app that this Host names; clients ask for few, and often."""
    label, dot, rest = host_name(sent).partition(".")
    return AppMatch(label, b"") if dot and rest in suffixes and APP_NAME.fullmatch(label) else None


def _route(
    name: str,
    assignments: Sequence[Assignment],
    nodes: Mapping[NodeId, ReportedReplicas],
    reports: Mapping[tuple[str, int, NodeId], ReplicaReport],
    sleepers: Container[NodeId],
    scaling: Mapping[str, Scaling],
    http: Mapping[str, Http],
    guards: Mapping[str, RouteGuard],
    restarts: Mapping[NodeId, float],
    lone: Container[str],
    *,
    is_worker: bool = False,
) -> AppRoute:
    ready: list[Target] = []
    suspected: list[Target] = []
    starting: list[Target] = []
    sleeping: set[NodeId] = set()
    waiting = coming = failing = 0
    for assignment in assignments:
        report = reports.get((assignment.replica_id, assignment.index, assignment.node))
        target = Target(name, assignment.replica_id, assignment.index, assignment.node)
        if report is None or report.health is not ReplicaHealth.HEALTHY or not report.port:
            waiting += 1
            is_starting = report is None or report.health is ReplicaHealth.STARTING
            coming += assignment.node in nodes and is_starting
            failing += report is not None and _is_failing(report)
            if is_starting and assignment.node in sleepers:
                sleeping.add(assignment.node)
            if is_starting and report is not None and report.port:
                starting.append(target)
            continue
        (suspected if nodes[assignment.node].suspected else ready).append(target)
    if name in lone and len(ready) > 1:
        oldest = min(ready, key=lambda each: each.assignment_index)
        if reports[oldest.replica_id, oldest.assignment_index, oldest.node].checked_restart >= 0:
            suspected += [each for each in ready if each != oldest]  # see `scheduler.agent.switchover`
            ready = [oldest]
    ready.sort(key=_order)
    suspected.sort(key=_order)
    return AppRoute(
        name,
        tuple(ready),
        tuple(suspected),
        waiting,
        coming,
        is_worker,
        tuple(sorted(sleeping, key=lambda one: (one not in nodes, one))),
        is_failing=0 < failing == waiting and not ready and not suspected,
        scaling=scaling.get(name),
        http=http.get(name, Http() if name in guards else None),
        starting=tuple(starting),
        guard=guards.get(name),
        restart_until=max((restarts.get(each.node, -inf) for each in assignments), default=-inf),
    )


def _is_failing(report: ReplicaReport) -> bool:
    is_backing_off = report.health is ReplicaHealth.BACKING_OFF and report.restarts >= FAILING_RESTARTS
    return is_backing_off or report.health is ReplicaHealth.FAILED


def _order(target: Target) -> tuple[str, int]:
    return target.replica_id, target.assignment_index
