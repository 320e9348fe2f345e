"""Placement filters. Each returns a reason why a node cannot take a replica, or None.

Each filter checks one condition. Only the first reason is reported, so the filters are ordered by how useful their
reasons are to the user.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import field

from consensus.ledger.records import Member, MemberStatus, Out
from gossip.members import MemberState
from gossip.record import NodeRecord
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.sizes import manifest_size
from scheduler.manifest.manifest import MIB, Manifest, MemoryUse, Resources
from scheduler.planning import reservations
from scheduler.planning.interpreters import manifest_line, needed_programs
from scheduler.planning.model import ClusterView, DatabaseHosts, NodeFacts
from scheduler.planning.trust import distrust
from scheduler.runtimes.capacity import app_memory_bytes

UNTRUSTED_REPLICAS_MAX = 100
"""On one untrusted node. It bounds the node's orders and its report."""

HOLDERS_NAMED = 5


@dataclass(slots=True)
class NodeAllocation:
    """A node's status and reserved resources, updated as a planning pass places replicas on it."""

    member: Member
    facts: NodeFacts
    out: Out | None
    is_hosted: bool = False
    may_sleep: bool = False
    is_asleep: bool = False
    is_main: bool = False
    databases: DatabaseHosts = field(default_factory=DatabaseHosts)
    hosts_in_zone: tuple[NodeId, ...] = ()  # the database hosts in this node's zone
    measured: Mapping[str, int] = field(default_factory=dict)  # the memory that a replica uses, by app
    cpu_used: float = 0.0  # the sum of its replicas' weights, which may exceed its CPUs
    memory_used_bytes: int = 0
    disk_used_bytes: int = 0
    replicas: int = 0
    of_app: dict[str, int] = field(default_factory=dict)  # replicas that stay, by app
    apps: Counter[str] = field(default_factory=Counter)  # all replicas, by app
    memory_of_app: dict[str, int] = field(default_factory=dict)
    disk_of_app: dict[str, int] = field(default_factory=dict)

    @property
    def has_full_disk(self) -> bool:
        """Whether this is a trusted node that reports no free space. It rounds down to 256 MiB."""
        return self.member.trusted and self.facts.record is not None and self.facts.record.disk_free_bytes == 0

    @property
    def record(self) -> NodeRecord:
        """What the node tells of itself; only for whom `heard` has nothing against."""
        assert self.facts.record is not None, "a node that told nothing is no place"
        return self.facts.record

    def take(self, app: str, resources: Resources, sign: int = 1, *, one_off: bool = False) -> None:
        """Count a replica in, or out with sign -1."""
        memory_bytes = sign * self.memory_for(app, resources, one_off=one_off)
        disk_bytes = sign * reservations.disk_bytes(resources)
        self.cpu_used += sign * resources.cpu
        self.memory_used_bytes += memory_bytes
        self.disk_used_bytes += disk_bytes
        self.replicas += sign
        self.apps[app] += sign
        self.memory_of_app[app] = self.memory_of_app.get(app, 0) + memory_bytes
        self.disk_of_app[app] = self.disk_of_app.get(app, 0) + disk_bytes

    def memory_for(self, app: str, resources: Resources, *, one_off: bool = False) -> int:
        """Return the memory that a replica reserves on this node. A replica's use says nothing about a command's."""
        return reservations.memory_bytes(
            app, resources, {} if one_off else self.measured, is_trusted=self.member.trusted
        )


def empty_room(view: ClusterView, member: Member) -> NodeAllocation:
    """Return a member as a place that has no replicas yet."""
    node_id = member.node_id
    hosts = [view.members.get(host) for host in (view.databases.leader, view.databases.primary) if host]
    return NodeAllocation(
        member,
        view.facts(node_id),
        view.outs.get(node_id),
        node_id in view.hosted,
        may_sleep=node_id in view.sleepers,
        is_asleep=view.is_asleep(node_id),
        is_main=node_id == view.main_node,
        databases=view.databases,
        hosts_in_zone=tuple(host.node_id for host in hosts if host and member.zone and host.zone == member.zone),
    )


@dataclass(frozen=True, slots=True)
class PlacementRequest:
    """A request to place one replica or one-off command of a release on some node."""

    app: str
    release: int
    bundle: str
    manifest: Manifest
    troubled: frozenset[str] = frozenset()  # nodes where this release failed lately
    one_off: bool = False  # a release command or a cron run
    companions: tuple[Manifest, ...] = ()  # other apps that must fit on the same node
    replaces: Resources | None = None  # of the replica whose room it takes; needing no more than that always fits
    is_return: bool = False  # the release returns after a failed update, and so gets its room back in any case


Filter = Callable[[NodeAllocation, PlacementRequest], str | None]


def removed(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    return "was removed from the mesh" if room.member.status is MemberStatus.REMOVED else None


def out(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    return f"is out of service ({room.out.reason})" if room.out is not None else None


def draining(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    return "is being drained" if room.member.status is MemberStatus.DRAINING else None


_STATES = {
    MemberState.SUSPECT: "is suspected to be down",
    MemberState.DOWN: "is down",
    MemberState.LEFT: "is shut down",
    MemberState.AWAY: "is temporarily away",
    MemberState.UNKNOWN: "has not been seen since this node started",
}


def heard(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    if room.facts.state is not MemberState.ALIVE and not room.is_asleep:
        return _STATES[room.facts.state]
    return "has not reported its capacity yet" if room.facts.record is None else None


def takes_apps(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    if room.record.takes_apps:
        return None
    if room.member.trusted:
        return "does not run apps, because it has no sandbox (`freecloud doctor` there gives the cause and the fix)"
    return "has no sandbox and was not started with --unsandboxed"


def untrusted_limits(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    if room.member.trusted:
        return None
    if room.record.sandbox == "none" and (others := sorted((+room.apps).keys() - {wish.app})):
        return f"has no sandbox, so it runs only one app, and already runs {others[0]}"
    if room.replicas >= UNTRUSTED_REPLICAS_MAX:
        return f"already runs {UNTRUSTED_REPLICAS_MAX} replicas, the limit for an untrusted node"
    return None


def trusted(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    if wish.one_off and not room.member.trusted:
        return "is untrusted, and release commands and cron jobs run only on trusted nodes"
    return distrust(wish.manifest, room.member, room.is_hosted)


def pinned(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    if (node := wish.manifest.node) in ("", room.member.name):
        return None
    return f"is ruled out, because the app {'has its folders on' if wish.manifest.folders else 'is tied to'} {node}"


def constraints(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    labels = dict(room.member.labels)
    for key, wanted in wish.manifest.constraints:
        if labels.get(key) != wanted:
            return (
                f"has label {key}={labels[key]}, but the app requires {key}={wanted}"
                if key in labels
                else f"lacks the required label {key}={wanted}"
            )
    return None


def interpreter(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    """A node is allowed if its record lists no programs, as when it had no room for them."""
    for program, key in needed_programs(wish.manifest) if room.record.programs else ():
        if program not in room.record.programs:
            return f"does not have `{program}` installed, which the app's `{key}` needs{manifest_line(program)}"
    return None


def services(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    why = room.record.why_no_services if wish.manifest.network.uses and not wish.manifest.container else ""
    return f"cannot run apps with `uses`, because {why}" if why else None


def containers(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    if (container := wish.manifest.container) is None:
        return None
    own = room.record.architecture
    if why := room.record.why_no_containers:
        return f"cannot run containers, because {why} (run `freecloud doctor` on it)"
    if not own:
        return "has not reported that it can run containers"
    wanted = [image.architecture for image in container.images] or [container.architecture or own]
    return None if own in wanted else f"has the architecture {own}, but the release's image is for {', '.join(wanted)}"


def cpu(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    """Refuse only a replica that is larger than the node, because CPU is a weight and is not reserved."""
    has, wanted = room.record.cpus, wish.manifest.resources.cpu
    return None if wanted <= has + 0.001 else f"has {has:g} CPU{'s' * (has != 1)}, but the app needs {wanted:g}"


def memory(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    """A measured reservation has no slack, so it must also leave the daemon its share."""
    manifests = (wish.manifest, *wish.companions)
    wanted = room.memory_for(wish.app, wish.manifest.resources, one_off=wish.one_off)
    wanted += sum(room.memory_for(each.name, each.resources) for each in wish.companions)
    if wish.replaces is not None:
        held = room.record.memory_bytes if wish.is_return else room.memory_for(wish.app, wish.replaces)
        if wanted <= held:
            return None
    is_measured = room.member.trusted and all(each.resources.memory_use is not MemoryUse.STATED for each in manifests)
    total = app_memory_bytes(room.record.memory_bytes) if is_measured else room.record.memory_bytes
    return _lack("memory", total - room.memory_used_bytes, wanted, room.memory_of_app)


def disk(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    """What runs there may have taken its share of the free bytes already: counted twice, which only errs on the
    safe side, because a full disk is every neighbour's failure."""
    wanted = sum(reservations.disk_bytes(each.resources) for each in (wish.manifest, *wish.companions))
    fits = wish.replaces is not None and (wish.is_return or wanted <= reservations.disk_bytes(wish.replaces))
    if fits and wanted <= room.record.disk_free_bytes:
        return None
    return _lack("disk", room.record.disk_free_bytes - room.disk_used_bytes, wanted, room.disk_of_app)


def troubled(room: NodeAllocation, wish: PlacementRequest) -> str | None:
    return f"recently failed to run release {wish.release}" if room.member.node_id in wish.troubled else None


def _lack(what: str, left_bytes: int, wanted_bytes: int, held: Mapping[str, int]) -> str | None:
    if wanted_bytes <= left_bytes:
        return None
    free = manifest_size(max(left_bytes, 0) // MIB * MIB)
    return f"has {free} of {what} free, but the app needs {manifest_size(wanted_bytes)}{_holders(held)}"


def _holders(held: Mapping[str, int]) -> str:
    """Name the apps that reserve a resource on a node, the largest first."""
    apps = sorted((app for app in held if held[app] > 0), key=lambda app: (-held[app], app))
    named = [f"{app} holds {manifest_size(held[app])}" for app in apps[:HOLDERS_NAMED]]
    if len(apps) > HOLDERS_NAMED:
        named.append(f"and {len(apps) - HOLDERS_NAMED} more")
    return f" ({', '.join(named)})" if named else ""


FILTERS: tuple[Filter, ...] = (
    removed,
    pinned,
    out,
    draining,
    trusted,
    heard,
    takes_apps,
    constraints,
    untrusted_limits,
    interpreter,
    services,
    containers,
    memory,
    cpu,
    disk,
    troubled,
)

STAYING: tuple[Filter, ...] = (draining, trusted, constraints)
"""The filters that also move a running replica. They follow the owner's settings, not measurements."""


def refusal(room: NodeAllocation, wish: PlacementRequest, filters: tuple[Filter, ...] = FILTERS) -> str | None:
    """The first reason against this node, or None: it may."""
    for each in filters:
        reason = each(room, wish)
        if reason is not None:
            return reason
    return None
