"""`GET /v1/status`: the mesh as this node sees it, and how old that is."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from math import inf

import trio

from consensus.ledger.records import Member, MemberStatus, ReleaseState
from consensus.raft.quorum import is_quorum
from consensus.replica.epochs import epoch_number
from daemon.api.operations import Call, Operation
from daemon.api.views import app_summary, living_in, observed, state_of
from daemon.documents.apps import AppSummary
from daemon.documents.status import DatabaseUse, Quorum, SeenNode, Status
from daemon.services import Services
from daemon.storage_wiring import LIED
from daemon.version import VERSION
from mesh.names import NodeId
from query.store.entries import PART as SQL_PART
from scheduler.runtimes.sandbox import OPEN_NETWORK


async def get_status(call: Call) -> Status:
    return status_document(call.services)


def status_document(services: Services) -> Status:
    """Answered from memory alone, with or without a quorum."""
    state = services.ledger.state
    members = state.active_members()
    me = members.get(services.identity.node_id)
    states = Counter(state_of(services, member) for member in members.values())
    apps = [app_summary(services, name) for name in sorted(state.apps)]
    return {
        "node": {
            "id": services.identity.node_id,
            "name": me.name if me is not None else services.config.name,
            "zone": me.zone if me is not None else services.config.zone,
            "version": VERSION,
            "uptime_s": round(trio.current_time() - services.started_at, 1),
            "addresses": services.addresses,
            "sandbox": services.sandbox,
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
        "nodes": {
            "total": len(members),
            "alive": states["alive"],
            "draining": states["draining"],
            "suspect": states["suspect"],
            "down": states["down"],
            "left": states["left"],
            "away": states["away"],
            "unknown": states["unknown"],
        },
        "sees": _sees(services, members.values()),
        "apps": {
            "total": len(apps),
            "replicas": sum(app["replicas"] for app in apps),
            "healthy": sum(app["healthy"] for app in apps),
        },
        "database": _database(services),
        "links": len(services.peers.linked()),
        "refused": services.refusals.counts(),
        "limits_hit": services.refusals.limits_hit(),
        "limits_reached": services.refusals.limits_reached(),
        "warnings": _warnings(services, apps),
    }


def _database(services: Services) -> DatabaseUse:
    seen = services.database.statistics()
    return {"running": seen.pid != 0, "connections": seen.connections, "failures": seen.failures}


def _sees(services: Services, members: Iterable[Member]) -> list[SeenNode]:
    """The other members: how each is thought to be, and how long ago anything of its own arrived here."""
    rows: list[SeenNode] = []
    for member in sorted(members, key=lambda member: member.name):
        if member.node_id != services.identity.node_id:
            seen = observed(services, member.node_id)
            state = state_of(services, member)
            rows.append({"name": member.name, "state": state, "direct": seen.direct, "heard_s": seen.heard_s})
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
        "by_hearsay": quorum.by_hearsay,
        "term": ledger.term,
        "index": ledger.state.applied,
        "proposals": proposed.proposals,
        "retries": proposed.retries,
        "age_s": None if ledger.age() == inf else round(ledger.age(), 3),
    }


def _trouble(app: AppSummary) -> Iterator[str]:
    """What is wrong with an app that nobody is just changing."""
    see = f"see `freecloud apps why {app['name']}`"
    if app["state"] == ReleaseState.FAILED.value:
        yield f"release {app['release']} failed; {see}"
    elif app["state"] == ReleaseState.STABLE.value and app["healthy"] < app["replicas"]:
        yield f"{app['healthy']} of {app['replicas']} replicas healthy; {see}"


def _of_groups(services: Services) -> Iterator[str]:
    """What is wrong with the groups beside the ledger, and not with that as well."""
    hosted = sorted(services.groups.hosted.items())
    living = list(living_in(services)) if hosted else []
    lost = [str(slot) for slot, each in hosted if not is_quorum(each.group.configuration, living)]
    if lost and services.ledger.leader is not None:
        yield (
            f"too few voters answer of group {', '.join(lost)}: the buckets there cannot be changed, and may be old; "
            "see `freecloud storage status` (if they are lost for good: `freecloud recover`)"
        )
    for slot, each in hosted:
        if not each.state.is_complete:
            why = each.copies.why or "it is on its way"
            yield f"this node fetches the index of files of group {slot} from another one: {why}"


def _warnings(services: Services, apps: list[AppSummary]) -> list[str]:
    state = services.ledger.state
    found = []
    if state.mesh is None:
        found.append("this node holds nothing yet: it learns the ledger from the other members")
    if notice := services.not_named():
        found.append(notice)
    trusted = [member for member in state.active_members().values() if member.trusted]
    if len(trusted) == 1:
        found.append("one node: what it holds dies with it; `freecloud invite` a second")
    elif len(trusted) == 2:
        found.append("two nodes are durable, not available; from three nodes on, any one may die")
    quorum = services.ledger.quorum()
    if not quorum.has_leader:
        found.append(
            f"no quorum: this node reaches {len(quorum.reached)} of {len(quorum.voters)} voters; "
            "nothing can be changed, all that runs goes on (if the others are lost for good: `freecloud recover`)"
        )
        if quorum.reached == (services.identity.node_id,) and len(quorum.voters) > 1:
            found.append("this node is alone")
    elif quorum.by_hearsay:
        found.append("nothing passes between this node and the leader; it takes part by way of the others")
    for member in state.active_members().values():
        seen = observed(services, member.node_id)
        if member.status is MemberStatus.DRAINING:
            is_stopped = seen.state == "left"
            found.append(f"{member.name} {'was stopped with `freecloud down`' if is_stopped else 'is draining'}")
        if member.status is MemberStatus.DRAINING and (day := dict(member.labels).get(LIED)) and not member.trusted:
            found.append(f"{member.name} said on {day} that it keeps what it does not; see `freecloud nodes remove`")
        if seen.state == "down":
            found.append(f"{member.name} is down; see `freecloud nodes why {member.name}`")
        elif not seen.direct:
            found.append(
                f"nothing passes between this node and {member.name}, which others reach; "
                f"see `freecloud nodes why {member.name}`"
            )
    for app in apps:
        found.extend(f"{app['name']}: {text}" for text in (*_trouble(app), *app["debts"]))
    if trouble := services.database.statistics().trouble:
        found.append(f"the SQL database answers nobody on this node now: its process ended ({trouble})")
    found.extend(services.headroom.warnings())
    if why := services.ledger.lacking():
        what = "the SQL database" if state.stored_parts[SQL_PART].wanted else "the index of files"
        found.append(f"this node fetches {what} from another one, and takes no part until it has it: {why}")
    found.extend(_of_groups(services))
    if lost := services.census.lost:
        found.append(f"{lost} objects could not be read when copies were last counted; see `freecloud storage check`")
    if services.ledger.statistics().read_only:
        found.append("the disk of this node is full: it takes no changes; with some space freed it goes on by itself")
    if services.sandbox == "none":
        found.append("no sandbox works here; this node takes no apps (install bubblewrap)")
    if OPEN_NETWORK in services.sandbox:
        found.append("apps on this node reach what listens on this machine (closing that takes Linux 5.9 or newer)")
    return found


OPERATIONS = (Operation("GET", "/v1/status", "read", "the mesh as this node sees it", get_status, Status),)
