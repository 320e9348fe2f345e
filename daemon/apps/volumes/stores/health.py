"""Explains the state of one app's replicated volumes: what they guarantee now, and what is wrong. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from consensus.ledger.features.replica_sets import CHAIN_MAX, Member
from consensus.ledger.features.volume_records import AppVolumes, Replication
from consensus.ledger.main_node import Pair
from daemon.apps.volumes.warnings import NO_STANDBY, NODE_DOWN, STORE, WRITES_WAIT, Loss, VolumeWarning
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.replication.model import Host, Standing, State, may_be_outdated
from scheduler.replication.volume_model import NodeReport, Placement, StoreReport

ROUND_TRIP_MS_MAX = 20
"""Every sync waits for one round trip to the nearest standby."""


@dataclass(frozen=True, slots=True)
class Health:
    """An app's members as one node sees them."""

    record: AppVolumes
    group: Replication
    hosts: Mapping[NodeId, Host]
    reports: Mapping[NodeId, NodeReport]  # of the nodes that answer; empty until this node has asked them
    placement: Placement
    absences: Mapping[NodeId, str]  # of the nodes that are known to be gone, as "is down"
    obstacle: str = ""  # why the app's settings forbid a failover
    has_quorum: bool = True
    keeps_quorum: bool = True  # the nodes that are up can go on without the primary's
    pair: Pair | None = None
    is_needed: bool = True  # an app that uses the volumes is meant to run
    is_required: bool = True  # a volume states `replicate: true`, so unsuitable nodes deserve an alert

    def name(self, member: Member) -> str:
        return self.hosts[member.node].name

    def role(self, member: Member) -> str:
        if member == self.group.joiner:
            return "outdated copy" if self.group.is_behind or self.group.is_rejoining else "new copy"
        return "primary" if member == self.group.primary else "standby"

    def answers(self, member: Member) -> bool:
        return member.node in self.reports and member.node not in self.absences

    def report(self, member: Member) -> StoreReport:
        """Return a member's report, or an empty one if its node is silent or has not started it."""
        stores = self.reports[member.node].stores if self.answers(member) else ()
        return next((each for each in stores if each.member == member.id), StoreReport())

    def is_up(self, member: Member) -> bool:
        return self.report(member).state is State.RUNNING

    def is_damaged(self, member: Member) -> bool:
        return any(member.id in self.report(each).damaged for each in self.group.members)

    def streams(self, member: Member) -> bool:
        is_stalled = member.id in self.report(self.group.primary).stalled
        return self.is_up(member) and self.report(member).is_streaming and not is_stalled

    @property
    def streaming(self) -> list[Member]:
        return [each for each in self.group.replicas if self.streams(each)]

    def is_coming(self, member: Member) -> bool:
        """Check whether a member is starting or catching up, and nothing is known to keep it from that."""
        report = self.report(member)
        if report.problem or report.is_newer or not self.is_trusted(member):
            return False
        if member == self.group.primary:
            return not self.is_up(member) or not (self.group.in_sync or self.group.is_alone)
        return self.is_up(self.group.primary) and (member == self.group.joiner or not self.streams(member))

    def lag_frames(self, member: Member) -> int | None:
        primary = self.group.primary
        if member == primary or not (self.is_up(member) and self.is_up(primary)) or self.report(member).is_incomplete:
            return None
        return max(0, self.report(primary).position - self.report(member).position)

    def round_trip_ms(self, member: Member) -> int | None:
        """Return the round trip between the primary's node and a member's, if it is known."""
        report = self.reports.get(self.group.primary.node, NodeReport())
        return dict(report.round_trips_ms).get(member.node)

    def why_no_mount(self, node: NodeId) -> str:
        report = self.reports.get(node, NodeReport())
        return report.cannot_mount or (report.cannot_mount_owners if self.group.has_owners else "")

    def why_not_primary(self, node: NodeId) -> str:
        """Say why a node could not mount the store and run the app, or return ""."""
        name, report = self.hosts[node].name, self.reports.get(node, NodeReport())
        if why := self.why_no_mount(node):
            return f"{name} cannot mount it ({why})"
        if report.is_disk_full:
            return f"the disk of {name} is full"
        return "" if node in self.placement.runners else f"{name} cannot run the app"

    def why_no_successor(self) -> str:
        """Say why each standby that works could not run the app. Return "" if one could, or none may be promoted."""
        if self.obstacle or not all(map(self.is_up, self.group.replicas)):
            return ""
        reasons = [self.why_not_primary(each.node) for each in self.group.replicas]
        return " and ".join(reasons) if all(reasons) else ""

    @property
    def commits(self) -> bool:
        """Whether a sync returns without waiting for a member to come back."""
        is_serving = self.is_up(self.group.primary) and not self.group.is_held
        return is_serving and (self.group.is_alone or bool(self.streaming))

    def is_trusted(self, member: Member) -> bool:
        """Check that nothing is known against the content of a member's store."""
        is_outdated = may_be_outdated(self.group, member, self.hosts[member.node])
        return not (is_outdated or self.is_damaged(member) or self.report(member).state is State.BROKEN)

    @property
    def is_mirrored(self) -> bool:
        """Whether the standbys that answer are known to have every synced write. Either of two may be the only one."""
        group = self.group
        if group.is_alone or not group.in_sync or not group.replicas:
            return False
        return all(map(self._is_sound, group.replicas))

    def _is_sound(self, member: Member) -> bool:
        return self.is_up(member) and not self.report(member).is_incomplete and self.is_trusted(member)

    def why_no_failover(self) -> str:
        """Say why the app would not continue by itself without the primary's node, or return ""."""
        group = self.group
        if not group.replicas:
            return self._why_alone()
        if doubtful := [each for each in group.replicas if not self._is_sound(each)]:
            return self.trouble(doubtful[0])
        if not self.is_mirrored:
            return "the primary has not confirmed its standbys yet"
        if self.obstacle:
            return self.obstacle
        if why := self.why_no_successor():
            return why
        if not self.has_quorum:
            return "the mesh has no quorum"
        if self._is_on_main_node:
            return "the mesh stops with its main node"
        return "" if self.keeps_quorum else f"the mesh has no quorum without {self.name(group.primary)}"

    @property
    def can_hand_over(self) -> bool:
        """Whether a drain or a stop of the primary's node would promote a standby."""
        successors = [each for each in self.streaming if not self.why_not_primary(each.node)]
        return self.is_mirrored and not self.obstacle and bool(successors)

    @property
    def _is_on_main_node(self) -> bool:
        return self.pair is not None and self.pair.main == self.group.primary.node

    @property
    def loss(self) -> Loss:
        if not self.why_no_failover():
            return Loss.FAILOVER
        can_run = any(not self.why_not_primary(each.node) for each in self.group.replicas)
        return Loss.RECOVERY if self.is_mirrored and self.record.is_fully_replicated and can_run else Loss.WRITES

    @property
    def needed(self) -> set[NodeId]:
        """The nodes without which the app would stop, or would have no copy of its synced writes."""
        if self.loss is Loss.FAILOVER:
            return set()
        group = self.group
        if group.primary.node in self.absences:
            return {each.node for each in group.members}
        return {group.primary.node}

    def trouble(self, member: Member) -> str:
        """Describe a member that does not work, as in "the standby on n2 does not answer"."""
        report = self.report(member)
        if not self.answers(member):
            verb = "does not answer"
        elif self.is_damaged(member) or report.state is State.BROKEN:
            verb = "is damaged"
        elif not self.is_trusted(member):
            verb = "may have gone back in time"
        elif report.is_incomplete or report.state is State.COPYING:
            verb = "is being copied"
        elif member == self.group.primary and self.group.is_held:
            verb = "is handing over"
        elif report.state is State.RUNNING:
            verb = "is catching up" if member == self.group.joiner else "is not streaming"
        else:
            verb = "cannot start" if report.problem else "is starting"
        return f"the {self.role(member)} on {self.name(member)} {verb}"

    @property
    def _candidates(self) -> list[NodeId]:
        """The other nodes that are expected to hold a standby, even if they are down now."""
        return [
            node
            for node, host in self.hosts.items()
            if node != self.record.node and host.is_durable and host.standing in (Standing.STAYING, Standing.STOPPING)
        ]

    def _why_alone(self) -> str:
        if self.group.joiner is not None:
            return self.trouble(self.group.joiner)
        reasons = [f"{self.hosts[node].name} {self._why_no_standby(node)}" for node in self._candidates]
        return " and ".join(sorted(reasons)[: CHAIN_MAX - 1]) or "the mesh has no other always-on node"

    def _why_no_standby(self, node: NodeId) -> str:
        if why := self.placement.excluded.get(node) or self.absences.get(node):
            return why
        if self.hosts[node].standing is not Standing.STAYING:
            return "is stopping"
        return "has no copy yet" if node in self.placement.holders else "has no room for a copy"

    def guarantee(self) -> str:
        """Say in one sentence what the app can rely on now."""
        group, primary = self.group, self.name(self.group.primary)
        if problem := self._outage():
            return problem.summary
        if not self.commits:
            return self.trouble(group.primary)
        if group.is_alone:
            return f"new writes are only on {primary}, because {self._why_alone()}"
        both = f"every synced write is on {primary} and on {' or '.join(map(self.name, self.streaming))}"
        why = self.why_no_failover()
        return f"{both}, but there is no failover, because {why}" if why else f"{both}, and failover is automatic"

    def problems(self) -> list[VolumeWarning]:
        """List what deserves an alert, the most serious first. Too few nodes for a standby are no problem."""
        return [*filter(None, (self._outage(), self._missing_standby(), self._failing_store()))]

    def _warning(
        self, code: str, summary: str, silent: Sequence[NodeId], *, is_critical: bool = False
    ) -> VolumeWarning:
        app, names = self.record.app, sorted(self.hosts[node].name for node in silent if node in self.absences)
        hint = f"see `freecloud volumes list {app}`"
        if names:
            hint = f"start {names[0]}, or if it will not return, run `freecloud nodes replace {names[0]}`"
        return VolumeWarning(code, app, summary, hint, is_critical and self.is_needed, names[0] if names else "")

    def _outage(self) -> VolumeWarning | None:
        app, group = self.record.app, self.group
        if gone := self.absences.get(group.primary.node):
            return self._primary_absent(gone)
        if self.commits or group.is_held or not self.is_up(group.primary):
            return None
        cause = " and ".join(map(self.trouble, group.replicas)) or "it has no standby"
        summary = f"writes to the volumes of {app} are waiting, because {cause}"
        return self._warning(WRITES_WAIT, summary, [each.node for each in group.replicas], is_critical=True)

    def _primary_absent(self, gone: str) -> VolumeWarning:
        app, name, why = self.record.app, self.name(self.group.primary), self.why_no_failover()
        summary = f"the volumes of {app} are on {name}, which {gone}"
        if not why:
            return VolumeWarning(NODE_DOWN, app, summary, "a standby is taking over", self.is_needed, name)
        command = "`freecloud recover`" if not self.has_quorum else f"`freecloud volumes recover {app}`"
        # Without a quorum, this node may not know that the primary has gone on alone.
        is_lossless = self.has_quorum and self.loss is Loss.RECOVERY
        effect = "loses no synced write" if is_lossless else "first says what would be lost"
        hint = f"start {name}, or continue without it by {command}, which {effect}"
        return VolumeWarning(
            NODE_DOWN, app, f"{summary}; there is no failover, because {why}", hint, self.is_needed, name
        )

    def _missing_standby(self) -> VolumeWarning | None:
        app, group = self.record.app, self.group
        if not self.commits:
            return None
        expected = [node for node in self._candidates if self.is_required or node not in self.placement.excluded]
        if not group.replicas and expected:
            summary = f"the volumes of {app} have a single copy, on {self.name(group.primary)}, because "
            silent = [group.joiner.node] if group.joiner else self._candidates
            warning = self._warning(NO_STANDBY, summary + self._why_alone(), silent)
            if warning.absent_node or group.joiner is not None:
                return warning
            return replace(warning, hint=f"{warning.hint}; to accept a single copy, give them `replicate: false`")
        if lagging := [each for each in group.replicas if not self.is_up(each)]:
            summary = f"the volumes of {app} cannot fail over, because {self.trouble(lagging[0])}"
            return self._warning(NO_STANDBY, summary, [each.node for each in lagging])
        if self.is_required and (why := self.why_no_successor()):
            summary = f"the volumes of {app} cannot fail over, because {why}"
            return VolumeWarning(
                NO_STANDBY, app, summary, "run `freecloud doctor` there, and see `freecloud nodes list`"
            )
        return None

    def _failing_store(self) -> VolumeWarning | None:
        app, primary = self.record.app, self.group.primary
        for member, fault in self._faults():
            summary = f"the store of the volumes of {app} on {self.name(member)} {fault}"
            hint = f"see `freecloud volumes list {app}`, and check the disk of {self.name(member)}"
            is_critical = member == primary and not self.commits and self.is_needed
            return VolumeWarning(STORE, app, summary, hint, is_critical)
        return None

    def _faults(self) -> Iterator[tuple[Member, str]]:
        for member in self.group.members:
            report = self.report(member)
            if self.is_damaged(member) or report.state is State.BROKEN:
                yield member, f"is damaged: {report.problem}" if report.problem else "is damaged"
            elif report.is_newer:
                yield member, "has writes that the primary lacks"
            elif report.problem and not self.is_up(member):
                yield member, f"is failing: {report.problem}"

    def slow_link(self) -> str:
        """Warn if a member cannot catch up, or even the nearest standby is far from the primary, or return ""."""
        if outrun := [each for each in self.group.members if each.id in self.report(self.group.primary).outrun]:
            return (
                f"the copy of the volumes of {self.record.app} on {self.name(outrun[0])} cannot catch up, because the "
                "app writes faster than that node receives; check its link and its disk"
            )
        times = [(time, self.name(each)) for each in self.streaming if (time := self.round_trip_ms(each)) is not None]
        if not times or len(times) < len(self.streaming) or min(times)[0] <= ROUND_TRIP_MS_MAX:
            return ""
        time_ms, name = min(times)
        return (
            f"each sync of {self.record.app} waits {time_ms} ms for its nearest standby, on {name}; add a node near "
            f"{self.name(self.group.primary)}, or give its volumes `replicate: false`"
        )
