"""What a node, an app and a replica look like to a caller: made from the ledger and from what gossip observed.

Every observed fact has its age and its source; agreed facts have the ledger's index beside them.
"""

from __future__ import annotations

import re
from math import inf
from typing import Literal

import trio

from consensus.ledger.records import Assignment, Member, MemberStatus, ReleaseState
from daemon.api.apps.domains import domain_urls
from daemon.api.apps.run_views import cron_documents, latest_runs
from daemon.api.cluster.link_views import link_document
from daemon.api.cluster.upgrade import reported_level
from daemon.api.providers.sites import site_documents
from daemon.api.services import Services
from daemon.base.clock import when
from daemon.cluster.views import with_names
from daemon.documents.apps import App, AppSummary, AutoscaleSettings, Health, Release, Replica
from daemon.documents.nodes import Node, NodeState
from daemon.edge.gateway.urls import ordered_urls
from daemon.edge.sleep.documents import fell_asleep_unhealthy, sleep_document
from gossip.members import MemberState
from gossip.record import NodeRecord, ReplicaReport
from gossip.view import MemberView
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, MissingError, rebuild
from mesh.names import NodeId
from mesh.transports.address import is_url, public_url_of
from scheduler.manifest.manifest import AppKind, Autoscaling, decode_manifest
from scheduler.untrusted_output import printable_error

_PROJECT = re.compile(r"^# detected in project (\w+)$", re.MULTILINE)
"""The comment that `freecloud deploy` adds to a detected manifest."""


@dataclass(frozen=True, slots=True)
class Observed:
    """What gossip last heard of a member."""

    state: NodeState
    record: NodeRecord | None
    age_s: float | None  # since it was known to be as its record says
    heard_s: float | None  # since anything of its own arrived here
    direct: bool  # False: others alone reach it


def observed(services: Services, node_id: NodeId) -> Observed:
    """This member as gossip sees it; this very node is alive and its facts are fresh."""
    view: MemberView | None = services.views.view().get(node_id)
    if node_id == services.identity.node_id:
        return Observed("alive", view.record if view else None, 0.0, 0.0, True)
    member = services.ledger.state.members.get(node_id)
    is_untrusted = member is not None and not member.trusted
    if view is None or (is_untrusted and view.record is None):  # an untrusted node that has not reported
        silent_s = services.peers.silent_s(node_id)
        heard_s = None if silent_s == inf else round(silent_s, 3)
        return Observed(services.sponsoring.state(node_id), None, None, heard_s, True)
    now = trio.current_time()
    is_dated = view.record is not None and view.record_heard_at != -inf  # not so if the ledger kept it for a sleeper
    age_s = round(max(0.0, now - view.record_heard_at), 3) if is_dated else None
    heard_s = min(max(0.0, now - view.heard_at), services.peers.silent_s(node_id))
    known_s = None if heard_s == inf else round(heard_s, 3)
    if is_untrusted and view.state is MemberState.ALIVE:  # it would have sent a change at once
        age_s = known_s
    return Observed(view.state.value, view.record, age_s, known_s, not view.is_indirect)


def state_of(services: Services, member: Member) -> NodeState:
    """How a member is, as people are told: what gossip sees, unless the ledger knows more."""
    if member.status is MemberStatus.REMOVED:
        return "removed"
    seen = observed(services, member.node_id).state
    return "draining" if member.status is MemberStatus.DRAINING and seen == "alive" else seen


def find_member(services: Services, name: str) -> Member:
    """The member of this name or id (or the id's beginning, if that is unique).

    Raises:
        MissingError: None, or more than one.
    """
    members = services.ledger.state.members
    exact = [member for member in members.values() if name in (member.name, member.node_id)]
    found = exact or [member for member in members.values() if len(name) >= 4 and member.node_id.startswith(name)]
    alive = [member for member in found if member.status is not MemberStatus.REMOVED] or found
    if len(alive) != 1:
        raise MissingError(f"node {name!r} not found", hint="see `freecloud nodes list`")
    return alive[0]


def by_name(services: Services, error: FreecloudError) -> FreecloudError:
    """What came of asking another node, for a person: links know members by their ids alone."""
    members = services.ledger.state.members
    what, why, hint = (with_names(text, members) for text in (error.what, error.why, error.hint))
    return printable_error(rebuild(error.stable_code, error.kind, what, why, hint))


def role(services: Services, member: Member) -> Literal["leader", "voter", "observer", "guest"]:
    """What a member is to the ledger."""
    node_id = member.node_id
    if not member.trusted:
        return "guest"
    if services.ledger.leader == node_id:
        return "leader"
    return "voter" if node_id in services.ledger.quorum().voters else "observer"


def node_document(services: Services, member: Member) -> Node:
    """One member, for `nodes list` and `nodes show`."""
    seen = observed(services, member.node_id)
    state = services.ledger.state
    record = seen.record
    is_linked = services.peers.transport_of(member.node_id) is not None
    mesh_addresses = record.mesh_addresses if record else member.addresses
    return {
        "id": member.node_id,
        "name": member.name,
        "state": state_of(services, member),
        "self": member.node_id == services.identity.node_id,
        "role": role(services, member),
        "zone": member.zone,
        "provider": member.provider,
        "labels": dict(member.labels),
        "trusted": member.trusted,
        "hosted": member.node_id in state.hosted,
        "asleep": services.sleep.is_resting(member.node_id),
        "sleep": sleep_document(state, services.sleep, member.node_id),
        "url": next((public_url_of(each) for each in member.addresses if is_url(each)), None),
        "addresses": {
            "mesh": mesh_addresses[0] if mesh_addresses else None,
            "http": record.api_address if record else None,
            "ingress": record.ingress_address if record else None,
        },
        "api_url": (record.api_url or None) if record else None,
        "link": link_document(services.peers.path_status(member.node_id), state.members) if is_linked else None,
        "version": record.program_version if record else None,
        "feature_level": reported_level(state, member),
        "sandbox": record.sandbox if record else None,
        "takes_apps": record.takes_apps if record else None,
        "cpus": record.cpus if record else None,
        "memory_bytes": record.memory_bytes if record else None,
        "disk_free_bytes": record.disk_free_bytes if record else None,
        "load_percent": record.load_percent if record else None,
        "draining": member.status is MemberStatus.DRAINING,
        "out": member.node_id in state.outs,
        "replicas": sum(assignment.node == member.node_id for assignment in state.assignments.values()),
        "age_s": seen.age_s,
        "heard_s": seen.heard_s,
        "direct": seen.direct,
        "source": "itself" if member.node_id == services.identity.node_id else "gossip" if member.trusted else "link",
    }


def report_of(services: Services, assignment: Assignment) -> tuple[ReplicaReport | None, float | None]:
    """What the node that runs this replica says of it, and how old that is."""
    seen = observed(services, assignment.node)
    reports = (
        services.runner.reports()
        if assignment.node == services.identity.node_id
        else (seen.record.replicas if seen.record else ())
    )
    for report in reports:
        if (report.replica_id, report.assignment_index) == (assignment.replica_id, assignment.index):
            return report, seen.age_s
    return None, seen.age_s


def replica_document(services: Services, assignment: Assignment) -> Replica:
    report, age_s = report_of(services, assignment)
    member = services.ledger.state.members[assignment.node]
    seen = observed(services, assignment.node)
    health: Health = report.health.value if report else "assigned"
    if seen.state in ("down", "left"):
        health = "unreachable"
    is_resting = report is None and services.sleep.is_resting(assignment.node)
    detail = report.detail if report else f"its node is {services.sleep.status(assignment.node)}" if is_resting else ""
    if is_resting and fell_asleep_unhealthy(services.ledger.state, assignment):
        health, is_resting, detail = "unhealthy", False, "it was not healthy when its node fell asleep"
    return {
        "id": assignment.replica_id,
        "release": assignment.release,
        "node": member.name,
        "node_id": member.node_id,
        "zone": member.zone,
        "health": health,
        "restarts": report.restarts if report else 0,
        "asleep": is_resting,
        "detail": detail,
        "reason": assignment.reason,
        "index": assignment.index,
        "age_s": age_s,
    }


def app_summary(services: Services, name: str) -> AppSummary:
    """One app, for `apps list`.

    Raises:
        MissingError: No such app.
    """
    state = services.ledger.state
    app = state.apps.get(name)
    if app is None:
        raise MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")
    holders = bundle_holders(services, state.releases[name, app.current].bundle)
    debts = [] if len(holders) >= 2 else [f"the source of release {app.current} is stored on only one node"]
    if text := services.scheduler.crowded(name):
        debts.append(text)
    placed = _placed(services, name)
    manifest = decode_manifest(state.releases[name, app.current].manifest)
    return {
        "name": name,
        "state": app.state.value,
        "reason": app.reason,
        "release": app.current,
        "replicas": app.replicas,
        "healthy": sum(replica["health"] == "healthy" for replica in placed),
        "asleep": sum(replica["asleep"] for replica in placed),
        "idle": manifest.scales_to_zero and app.replicas == 0 and app.state is ReleaseState.STABLE,
        "autoscale": autoscale_settings(manifest.autoscale) if manifest.autoscale else None,
        "urls": app_urls(services, name),
        "holders": holders,
        "debts": debts,
        "warnings": debts,
    }


def autoscale_settings(settings: Autoscaling) -> AutoscaleSettings:
    return {
        "min": settings.min,
        "max": settings.max,
        "requests": settings.requests or None,
        "cpu_percent": settings.cpu_percent or None,
        "memory_percent": settings.memory_percent or None,
        "cooldown_s": settings.cooldown_s,
    }


def app_document(services: Services, name: str) -> App:
    """One app with its replicas and releases.

    Raises:
        MissingError: No such app.
    """
    releases: list[Release] = [
        {"release": release.number, "bundle": release.bundle, "created_at": when(release.created_ms)}
        for (owner, _), release in sorted(services.ledger.state.releases.items())
        if owner == name
    ]
    summary = app_summary(services, name)
    app = services.ledger.state.apps[name]
    current = services.ledger.state.releases[name, app.current]
    project = _PROJECT.search(current.manifest_text)
    manifest = decode_manifest(current.manifest)
    return {
        **summary,  # type: ignore[typeddict-item]  # `autoscaler` needs the leader, so the route adds it
        "kind": "worker" if manifest.kind is AppKind.WORKER else "web",
        "placed": _placed(services, name),
        "releases": releases,
        "current_since": when(app.changed_ms),
        "previous_stable": app.previous_stable or None,
        "cron": cron_documents(services.ledger.state, name),
        "runs": latest_runs(services.ledger.state, name),
        "database": manifest.database_app or None,
        "bucket": manifest.bucket or None,
        "sites": site_documents(services.ledger.state, name),
        "project": project[1] if project else None,
    }


def _placed(services: Services, name: str) -> list[Replica]:
    assignments = [each for each in services.ledger.state.assignments.values() if each.app == name]
    return [replica_document(services, each) for each in sorted(assignments, key=lambda each: each.index)]


def bundle_holders(services: Services, bundle: str) -> list[str]:
    """Names of the members that say they hold this bundle, or held it when it was deployed and are alive."""
    names = []
    for member in services.ledger.state.active_members().values():
        seen = observed(services, member.node_id)
        if seen.record is not None and bundle[:16] in seen.record.bundles and seen.state in ("alive", "suspect"):
            names.append(member.name)
    return sorted(names)


def app_urls(services: Services, name: str) -> list[str]:
    """Return the app's URLs at the gateways and on this node. A worker has none."""
    state = services.ledger.state
    if decode_manifest(state.releases[name, state.apps[name].current].manifest).kind is AppKind.WORKER:
        return []
    address = services.addresses["ingress"]
    port = address.rpartition(":")[2]
    local = [f"http://{name}.localhost:{port}/", f"http://{address}/apps/{name}/"]
    return ordered_urls(
        state, name, domain_urls(services, name), local, is_gateway=bool(services.config.network.public_url)
    )


def living_in(services: Services) -> set[NodeId]:
    """The members that answer, as far as this node can tell."""
    members = services.ledger.state.active_members()
    return {node_id for node_id in members if observed(services, node_id).state in ("alive", "suspect")}
