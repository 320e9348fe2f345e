"""`GET /v1/status`: this node's view of the mesh, with its staleness and warnings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from math import inf

import trio

from consensus.ledger.main_node import uses_main_node
from consensus.ledger.records import Member, MemberStatus, ReleaseState
from consensus.ledger.voters import is_stopping
from consensus.replica.epochs import epoch_number
from daemon.api.cluster.availability import add_availability
from daemon.api.cluster.outages import absent_members, find_outages, quorum_advice
from daemon.api.cluster.upgrade import reported_level, upgrade_document
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.advice import advice_for_down_node, symptom
from daemon.base.tasks import failed_check, warnings_of
from daemon.cluster.level_check import level_notice
from daemon.cluster.member_status import has_full_data_disk, has_full_disk, home_of, observed, state_of
from daemon.cluster.membership import LIED
from daemon.cluster.roles import size_warning
from daemon.deploys.views.apps import app_summary, source_warnings
from daemon.deploys.views.uses import uses_problems
from daemon.documents.apps import AppSummary
from daemon.documents.nodes import NodeState
from daemon.documents.status import AppCounts, DatabaseUse, NodeCounts, Quorum, SandboxProblem, SeenNode, Status
from daemon.monitoring.alerts.findings import APP_FAILING, HIGH_5XX, NO_QUORUM
from daemon.monitoring.replicas import replica_document
from daemon.version import FEATURE_LEVEL, VERSION
from mesh.names import NodeId
from query.store.entries import PART as SQL_PART
from scheduler.manifest.manifest import decode_manifest


async def get_status(call: Call) -> Status:
    return status_document(call.services)


def status_document(services: Services) -> Status:
    """Build the status from memory alone, with or without a quorum."""
    state = services.ledger.state
    members = state.active_members()
    me = members.get(services.identity.node_id)
    apps = [app_summary(services, name) for name in sorted(state.apps)]
    status: Status = {
        "node": {
            "id": services.identity.node_id,
            "name": me.name if me is not None else services.config.name,
            "zone": me.zone if me is not None else services.config.zone,
            "version": VERSION,
            "feature_level": FEATURE_LEVEL,
            "uptime_s": round(trio.current_time() - services.started_at, 1),
            "addresses": services.addresses,
            "sandbox": services.sandbox,
            "sandbox_problems": _sandbox_problems(services),
            "timing": services.config.network.timing,
            "trusted": True,
            "memory_used_bytes": services.headroom.memory_bytes(),
            "disk_used_percent": round(services.headroom.disk_use().used_percent, 1),
            "ledger_bytes": services.headroom.disk_use().ledger_bytes,
        },
        "mesh": {
            "id": state.mesh.mesh_id if state.mesh else None,
            "epoch": epoch_number(state.mesh.epoch) if state.mesh else None,
            "feature_level": state.mesh.feature_level if state.mesh else None,
        },
        "quorum": quorum_document(services),
        "nodes": _node_counts(Counter(state_of(services, member) for member in members.values())),
        "sees": _seen_nodes(services, members.values()),
        "upgrade": upgrade_document(state),
        "apps": _app_counts(apps),
        "database": _database(services),
        "links": len(services.peers.linked()),
        "refused": services.refusals.counts(),
        "limits_hit": services.refusals.limits_hit(),
        "limits_reached": services.refusals.limits_reached(),
        "warnings": _warnings(services, apps),
        "alerts": [],
        "alerted_warnings": [],
    }
    add_availability(services, status)
    extend_by_features(services, status)
    if outages := find_outages(services, status):
        status["outages"] = outages
    status["warnings"] = list(map(str, status["warnings"]))
    return status


def feature_warnings(services: Services) -> Iterator[str]:
    """Yield the warnings of all features. A source that fails yields a warning about that instead."""
    for feature in services.features:
        for subject, read in feature.warnings.items():
            yield from warnings_of(subject, partial(read, services))


def extend_by_features(services: Services, status: Status) -> None:
    """Add the fields of all features. A feature that fails adds a warning about that instead."""
    for feature in services.features:
        try:
            if feature.extend_status is not None:
                feature.extend_status(services, status)
        except Exception as error:
            status["warnings"].append(failed_check(feature.name, error))


def _node_counts(states: Counter[NodeState]) -> NodeCounts:
    return {
        "total": states.total(),
        "alive": states["alive"],
        "draining": states["draining"],
        "suspect": states["suspect"],
        "down": states["down"],
        "left": states["left"],
        "away": states["away"],
        "unknown": states["unknown"],
    }


def _sandbox_problems(services: Services) -> list[SandboxProblem]:
    return [{"part": each.part, "reason": each.reason, "cure": each.cure} for each in services.sandbox_report.problems]


def _database(services: Services) -> DatabaseUse:
    seen = services.database.statistics()
    return {"running": seen.pid != 0, "connections": seen.connections, "failures": seen.failures}


def _seen_nodes(services: Services, members: Iterable[Member]) -> list[SeenNode]:
    """List the other members, each with its observed state and the time since this node last heard from it."""
    rows: list[SeenNode] = []
    for member in sorted(members, key=lambda member: member.name):
        if member.node_id != services.identity.node_id:
            seen = observed(services, member.node_id)
            rows.append(
                {
                    "name": member.name,
                    "state": state_of(services, member),
                    "version": seen.record.program_version if seen.record else None,
                    "feature_level": reported_level(services.ledger.state, member),
                    "asleep": services.sleep.is_resting(member.node_id),
                    "part_time": member.is_part_time,
                    "direct": seen.direct,
                    "heard_s": seen.heard_s,
                }
            )
    return rows


def quorum_document(services: Services) -> Quorum:
    ledger = services.ledger
    quorum = ledger.quorum()
    members = ledger.state.members
    proposed = ledger.proposals.statistics()

    def name(node_id: NodeId) -> str:
        return members[node_id].name if node_id in members else node_id

    return {
        "has_quorum": quorum.has_leader,
        "leader": None if ledger.leader is None else name(ledger.leader),
        "voters": sorted(map(name, quorum.voters)),
        "reached": sorted(map(name, quorum.reached)),
        "needed": quorum.needed,
        "by_hearsay": quorum.leader_known_indirectly,
        "leader_known_indirectly": quorum.leader_known_indirectly,
        "term": ledger.term,
        "index": ledger.state.applied,
        "proposals": proposed.proposals,
        "retries": proposed.retries,
        "age_s": None if ledger.age() == inf else round(ledger.age(), 3),
    }


def _app_counts(apps: list[AppSummary]) -> AppCounts:
    counts: AppCounts = {
        "total": len(apps),
        "replicas": sum(app["replicas"] for app in apps),
        "healthy": sum(app["healthy"] for app in apps),
        "asleep": sum(app["asleep"] for app in apps),
    }
    if stopped := sum(bool(app.get("stopped")) for app in apps):
        counts["stopped"] = stopped
    return counts


def _app_problems(app: AppSummary) -> Iterator[str]:
    """Yield the problems of an app that has no rollout in progress."""
    see = f"see `freecloud apps why {app['name']}`"
    if app["state"] == ReleaseState.FAILED.value and not app.get("stopped"):
        yield f"release {app['release']} failed; {see}"
    elif app["state"] == ReleaseState.STABLE.value and app["healthy"] + app["asleep"] < app["replicas"]:
        yield f"{app['healthy']} of {app['replicas']} replicas healthy; {see}"


def no_quorum_warning(reached: int, voters: int, needed: int, advice: str) -> str:
    """Explain why there is no leader. Enough voters can be reachable while one of them is not allowed to vote."""
    effect = "writes are unavailable, but running apps keep running"
    if reached >= needed:
        return f"no quorum: enough voters are reachable, but they have not elected a leader; {effect}"
    return f"no quorum: this node reaches {reached} of {voters} voters and needs {needed}; {effect} ({advice})"


def _quorum_warnings(services: Services) -> list[str]:
    quorum, members = services.ledger.quorum(), services.ledger.state.members
    missing = [members[node].name for node in quorum.voters if node in members and node not in quorum.reached]
    found = [
        no_quorum_warning(len(quorum.reached), len(quorum.voters), quorum.needed, quorum_advice(services, missing))
    ]
    if quorum.reached == (services.identity.node_id,) and len(quorum.voters) > 1:
        found.append("this node cannot reach any other voter")
    return [symptom(text, "", missing, (NO_QUORUM, "")) for text in found]


def _node_warnings(services: Services) -> list[str]:
    found: list[str] = []
    for member in services.ledger.state.active_members().values():
        seen = observed(services, member.node_id)
        if member.status is MemberStatus.DRAINING and not (member.is_part_time and is_stopping(member)):
            is_stopped = seen.state == "left"
            text = f"{member.name} {'was stopped with `freecloud down`' if is_stopped else 'is draining'}"
            found.append(symptom(text, "" if is_stopped or is_stopping(member) else text, [member.name]))
        if member.status is MemberStatus.DRAINING and (day := dict(member.labels).get(LIED)) and not member.trusted:
            found.append(
                f"{member.name} failed a storage audit on {day}: it claimed chunks that it does not have; see "
                "`freecloud nodes remove`"
            )
        if member.node_id != services.identity.node_id and has_full_disk(seen):
            found.append(f"the disk of {member.name} is full; see `freecloud disk`")
        if member.node_id != services.identity.node_id and has_full_data_disk(seen):
            found.append(f"the data disk of {member.name} is full; see `freecloud disk`")
        if member.is_part_time:
            found += _part_time_warnings(services, member)
        elif seen.state == "down":
            is_hosted = member.node_id in services.ledger.state.hosted
            advice = advice_for_down_node(member.name, is_hosted=is_hosted, home=home_of(services, member))
            found.append(symptom(f"{member.name} is down; {advice}", "", [member.name]))
        elif not seen.direct:
            found.append(
                f"this node has no direct connection to {member.name}, but other nodes do; see `freecloud nodes why "
                f"{member.name}`"
            )
    return found


def _part_time_warnings(services: Services, member: Member) -> list[str]:
    if member.node_id not in services.ledger.quorum().voters:
        return []
    effect = f"{member.name} is part-time but still a voter"
    return [symptom(f"{effect}; keep it running until an always-on node has taken over", effect, [member.name])]


def _app_warnings(services: Services, app: AppSummary, absent: Mapping[str, Member]) -> Iterator[str]:
    name, state = app["name"], services.ledger.state
    needed = _needed_by_app(services, name, absent) if absent and app["state"] == ReleaseState.STABLE.value else ()
    for text in _app_problems(app):
        effect = f"app {name} has {app['healthy']} of {app['replicas']} replicas healthy"
        yield symptom(f"{name}: {text}", effect, needed, (APP_FAILING, name), (HIGH_5XX, name))
    causes: dict[str, Iterable[str]] = {}
    if absent and app["debts"]:
        always_on = [each for each, member in absent.items() if member.is_always_on]
        causes = dict.fromkeys(source_warnings(services, app["release"], app["holders"]), always_on)
        manifest = decode_manifest(state.releases[name, app["release"]].manifest)
        causes |= {text: _needed_by_app(services, used, absent) for used, text in uses_problems(services, manifest)}
    for text in app["debts"]:
        yield symptom(f"{name}: {text}", f"{name}: {text}", causes.get(text, ()))


def _needed_by_app(services: Services, name: str, absent: Mapping[str, Member]) -> set[str]:
    """Name the absent nodes that have an app's replicas, volumes or folders, unless it also fails on another node."""
    state = services.ledger.state
    if (app := state.apps.get(name)) is None:
        return set()
    placed = [
        replica_document(services, services.runner, services.sleep, each)
        for each in state.assignments.values()
        if each.app == name
    ]
    if any(each["health"] in ("unhealthy", "backing-off", "failed") and each["node"] not in absent for each in placed):
        return set()
    manifest = decode_manifest(state.releases[name, app.current].manifest)
    homes = {manifest.node, *(each["node"] for each in placed)}
    if (volumes := state.volumes.apps.get(manifest.volume_app)) is not None:
        homes.add(state.members[volumes.node].name)
    return homes & absent.keys()


def _warnings(services: Services, apps: list[AppSummary]) -> list[str]:
    state = services.ledger.state
    found = []
    if state.mesh is None:
        found.append("this node has no data yet: it is fetching the cluster state from the other nodes")
    if notice := level_notice(state, services.identity.node_id, services.peers.linked()):
        found.append(notice)
    if notice := services.registration_notice():
        found.append(notice)
    if warning := size_warning(state.active_members().values(), has_main_node=uses_main_node(state)):
        found.append(warning)
    quorum = services.ledger.quorum()
    if not quorum.has_leader:
        found.extend(_quorum_warnings(services))
    elif quorum.leader_known_indirectly:
        found.append("this node has no direct connection to the leader and reaches it through other nodes")
    found.extend(services.tasks.warnings())
    found.extend(_node_warnings(services))
    found.extend(feature_warnings(services))
    absent = absent_members(services)
    for app in apps:
        found.extend(_app_warnings(services, app, absent))
    found.extend(services.headroom.warnings())
    if why := services.ledger.missing_files():
        what = "the SQL database" if state.stored_parts[SQL_PART].required_entry else "the object index"
        found.append(
            f"this node is fetching {what} from another node and does not take part in the mesh until then: {why}"
        )
    if services.ledger.is_full and not services.headroom.is_disk_full():
        found.append("this node's disk is full: it rejects writes until you free some space; see `freecloud disk`")
    found.extend(services.sandbox_report.warnings())
    return found


OPERATIONS = (
    Operation("GET", "/v1/status", "read", "Show the mesh's status as seen from this node", get_status, Status),
)
