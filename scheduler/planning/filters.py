"""May this node take this replica? Each filter gives a reason against it, or nothing.

A filter knows one subject. All of them are asked, the first reason is told: so they stand in the order in which a
person would want to hear of it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field

from consensus.ledger.records import Member, MemberStatus, Out
from gossip.members import MemberState
from gossip.record import NodeRecord
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import Manifest, Resources, show_size
from scheduler.planning.interpreters import needed_programs
from scheduler.planning.model import NodeFacts


@dataclass(slots=True)
class NodeRoom:
    """One member as a place for replicas; what is assigned to it grows while a plan is made."""

    member: Member
    facts: NodeFacts
    out: Out | None
    cpu_used: float = 0.0
    memory_used_bytes: int = 0
    disk_used_bytes: int = 0
    replicas: int = 0
    of_app: dict[str, int] = field(default_factory=dict)  # replicas that stay, by app

    @property
    def record(self) -> NodeRecord:
        """What the node tells of itself; only for whom `heard` has nothing against."""
        assert self.facts.record is not None, "a node that told nothing is no place"
        return self.facts.record

    def take(self, resources: Resources, sign: int = 1) -> None:
        """Count a replica in, or out with sign -1."""
        self.cpu_used += sign * resources.cpu
        self.memory_used_bytes += sign * resources.memory_bytes
        self.disk_used_bytes += sign * resources.disk_bytes
        self.replicas += sign


@dataclass(frozen=True, slots=True)
class Wish:
    """What is to be placed."""

    app: str
    release: int
    bundle: str
    manifest: Manifest
    troubled: frozenset[str] = frozenset()  # nodes where this release failed lately


Filter = Callable[[NodeRoom, Wish], str | None]


def removed(room: NodeRoom, wish: Wish) -> str | None:
    return "was removed from the mesh" if room.member.status is MemberStatus.REMOVED else None


def out(room: NodeRoom, wish: Wish) -> str | None:
    return f"is marked out ({room.out.reason})" if room.out is not None else None


def draining(room: NodeRoom, wish: Wish) -> str | None:
    return "is being drained" if room.member.status is MemberStatus.DRAINING else None


_STATES = {
    MemberState.SUSPECT: "is suspected to be down",
    MemberState.DOWN: "is down",
    MemberState.LEFT: "is shut down",
    MemberState.AWAY: "is temporarily away",
    MemberState.UNKNOWN: "has not been seen since this node started",
}


def heard(room: NodeRoom, wish: Wish) -> str | None:
    if room.facts.state is MemberState.UNKNOWN and not room.member.trusted:
        return "is untrusted and only stores files"
    if room.facts.state is not MemberState.ALIVE:
        return _STATES[room.facts.state]
    return "has not reported its capacity yet" if room.facts.record is None else None


def takes_apps(room: NodeRoom, wish: Wish) -> str | None:
    return None if room.record.takes_apps else "does not run apps"


def trusted(room: NodeRoom, wish: Wish) -> str | None:
    if room.member.trusted or wish.manifest.untrusted:
        return None
    return "is untrusted, and the manifest does not set `untrusted: true`"


def constraints(room: NodeRoom, wish: Wish) -> str | None:
    labels = dict(room.member.labels)
    for key, wanted in wish.manifest.constraints:
        if labels.get(key) != wanted:
            return (
                f"has label {key}={labels[key]}, but the app requires {key}={wanted}"
                if key in labels
                else f"lacks the required label {key}={wanted}"
            )
    return None


def interpreter(room: NodeRoom, wish: Wish) -> str | None:
    """Nodes of older versions report no programs, and are allowed."""
    for program, key in needed_programs(wish.manifest) if room.record.programs else ():
        if program not in room.record.programs:
            return f"does not have `{program}` installed, which the app's `{key}` needs"
    return None


def cpu(room: NodeRoom, wish: Wish) -> str | None:
    has, wanted = room.record.cpus, wish.manifest.resources.cpu
    left = has - room.cpu_used
    # Sums of fractions carry an error in the last digits; a thousandth of a core is nobody's app.
    return (
        None if wanted <= left + 0.001 else f"has {max(left, 0):.3g} of {has:g} CPUs free, but the app needs {wanted:g}"
    )


def memory(room: NodeRoom, wish: Wish) -> str | None:
    return _lack("memory", room.record.memory_bytes - room.memory_used_bytes, wish.manifest.resources.memory_bytes)


def disk(room: NodeRoom, wish: Wish) -> str | None:
    """What runs there may have taken its share of the free bytes already: counted twice, which only errs on the
    safe side, because a full disk is every neighbour's failure."""
    return _lack("disk", room.record.disk_free_bytes - room.disk_used_bytes, wish.manifest.resources.disk_bytes)


def troubled(room: NodeRoom, wish: Wish) -> str | None:
    return f"recently failed to run release {wish.release}" if room.member.node_id in wish.troubled else None


def _lack(what: str, left_bytes: int, wanted_bytes: int) -> str | None:
    if wanted_bytes <= left_bytes:
        return None
    return f"has {show_size(max(left_bytes, 0))} of {what} free, but the app needs {show_size(wanted_bytes)}"


FILTERS: tuple[Filter, ...] = (
    removed,
    out,
    draining,
    trusted,
    heard,
    takes_apps,
    constraints,
    interpreter,
    memory,
    cpu,
    disk,
    troubled,
)

STAYING: tuple[Filter, ...] = (draining, trusted, constraints)
"""Reasons for which a replica that runs there already has to move: what an operator said, never what was measured."""


def refusal(room: NodeRoom, wish: Wish, filters: tuple[Filter, ...] = FILTERS) -> str | None:
    """The first reason against this node, or None: it may."""
    for each in filters:
        reason = each(room, wish)
        if reason is not None:
            return reason
    return None
