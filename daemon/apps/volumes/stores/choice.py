"""Chooses the store from which a forced recovery continues, and says what that may lose. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from consensus.ledger.features.replica_sets import Keep, Member
from consensus.ledger.features.volume_records import AppVolumes, RetiredStore
from daemon.apps.volumes.stores.health import Health
from daemon.apps.volumes.stores.messages import StoreFacts
from daemon.base.clock import when
from mesh.dataclass import dataclass
from mesh.names import NodeId

CLOCK_SLACK_MS = 5000
"""A snapshot counts as newer than a store only by more than this, because two clocks are compared."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The store from which the replicated volumes continue. Without a member all continue from their snapshots."""

    member: Member | None
    text: str  # the store, as in "the standby on n2"; without one, why none is used
    is_lossless: bool = False  # by the cluster state, it has every synced write
    changed_ms: int = 0  # when it last got a change
    has_plain: bool = False  # the app has plain volumes too, which continue from their snapshots

    def loss(self, app: str) -> str:
        """Say what continuing from the store loses."""
        if self.is_lossless:
            volumes = "the replicated volumes of " if self.has_plain else ""
            return f"{self.text} has every synced write of {volumes}{app}"
        after = f" after about {when(self.changed_ms)}" if self.changed_ms else " that it has not received"
        return f"{app} continues from {self.text}, so a recovery may lose the writes{after}"


def candidates(health: Health, retired: Iterable[RetiredStore]) -> list[Member]:
    """List the members and the stores that have just left. One that a recovery has kept is of another history."""
    group = health.group
    former = (each.copy for each in retired if (each.app, each.replication) == (health.record.app, group.id))
    return [*group.members, *(Member(each.id, each.node) for each in former if each.keep is Keep.UNTIL_IN_SYNC)]


def choose_store(
    health: Health, retired: Iterable[RetiredStore], found: Mapping[str, StoreFacts], node: NodeId | None = None
) -> Choice:
    """Choose the furthest complete store that another node can mount, unless the snapshots are newer.

    Args:
        found: What the nodes that answer have read from the stores, by member id.
        node: Consider only this node, which may be that of the primary.
    """
    record, group = health.record, health.group
    wanted = [each for each in candidates(health, retired) if node == each.node or (not node and each != group.primary)]
    faults = {each: _fault(health, each, found) for each in wanted}
    usable = [each for each in wanted if not faults[each]]
    if not usable:
        reasons = (f"{_describe(health, each)} {fault}" for each, fault in faults.items())
        return Choice(None, " and ".join(reasons) or "no other node has a store")
    best = max(
        usable, key=lambda each: (found[each.id].end, each.node in health.placement.runners, each in group.chain)
    )
    facts, what = found[best.id], _describe(health, best)
    if _has_every_commit(health, best, found):
        return Choice(best, what, True, facts.changed_ms, bool(record.plain))
    if facts.changed_ms and _snapshots_ms(record) > facts.changed_ms + CLOCK_SLACK_MS:
        return Choice(None, f"{what} is older than the last snapshot")
    return Choice(best, what, False, facts.changed_ms, bool(record.plain))


def _describe(health: Health, member: Member) -> str:
    role = health.role(member) if member in health.group.members else "former copy"
    return f"the {role} on {health.name(member)}"


def _fault(health: Health, member: Member, found: Mapping[str, StoreFacts]) -> str:
    """Say why the volumes cannot continue from a store, or return ""."""
    if (facts := found.get(member.id)) is None:
        return "cannot be reached"
    if facts.problem:
        return f"cannot be read ({facts.problem})"
    if not facts.is_complete:
        return "is incomplete"
    if health.is_damaged(member):
        return "is damaged"
    if why := facts.cannot_mount or health.why_no_mount(member.node):
        return f"cannot be mounted there ({why})"
    stored = (each for each in health.record.volumes if each.is_replicated)
    lacking = [each.name for each in stored if f"{each.name}.{each.folder}" not in facts.folders]
    return f"is older than the present content of {lacking[0]}" if lacking else ""


def _has_every_commit(health: Health, member: Member, found: Mapping[str, StoreFacts]) -> bool:
    """Check that every standby could be read, and that none is further. Any one of them may have a commit alone."""
    group = health.group
    if group.is_alone or not group.in_sync or member not in group.replicas:
        return False
    for standby in group.replicas:
        facts = found.get(standby.id)
        if facts is None or facts.problem or not facts.is_complete or not health.is_trusted(standby):
            return False
        if facts.end > found[member.id].end:
            return False
    return True


def _snapshots_ms(record: AppVolumes) -> int:
    """Return the time that the snapshots of all replicated volumes reach; 0 if one has none."""
    snapshots = (record.snapshot(volume.snapshot) for volume in record.volumes if volume.is_replicated)
    return min((0 if each is None else each.created_ms for each in snapshots), default=0)
