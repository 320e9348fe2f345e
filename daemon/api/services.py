"""The components of a running node that API handlers can use, and the hooks through which they reach every feature.

Only the API, the dashboard and those hooks take all the components.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import KW_ONLY, field
from typing import TYPE_CHECKING

from consensus.groups.recovery import GroupRecovery
from consensus.groups.service import Groups
from consensus.ledger.records import Member
from daemon.apps.autoscaling.service import AutoscalingService
from daemon.apps.dns.service import DnsService
from daemon.backup.schedule.service import BackupScheduler
from daemon.backup.secret_kinds import Treatment
from daemon.cluster.discovery.address_book import AddressBook
from daemon.cluster.handover import VoterHandover
from daemon.cluster.own_record import OwnRecord
from daemon.cluster.sync_times import SyncTimes
from daemon.deploys.components import AppComponents
from daemon.deploys.service import DeployService
from daemon.documents.nodes import NodeLeaving
from daemon.documents.status import Status
from daemon.edge.untrusted.peers import UntrustedPeers
from daemon.files.cdn.service import Cdn
from daemon.files.remotes.service import RemoteService
from daemon.monitoring.alerts.service import AlertService
from daemon.monitoring.export.service import Exports
from daemon.monitoring.metrics.families import ReadSample
from daemon.monitoring.metrics.recorder import Recorder
from daemon.providers.keeper.service import Keeper
from daemon.sql.database import Database
from daemon.sql.shards.service import Shards
from gossip.service import Gossip
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.job import Jobs
from mesh.names import NodeId
from scheduler.app_exec import AppExec
from scheduler.bundles.transfer import BundleExchange
from scheduler.runtimes.sandbox_report import SandboxReport
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.audit import ReplicaAudit
from storage.maintenance.backlog import RepairBacklog
from storage.maintenance.expiry import Expirer
from storage.maintenance.reclaim import Reclaim
from storage.maintenance.rekey import Rekey
from storage.maintenance.release import OldCopyRelease
from storage.maintenance.untrusted_copies import UntrustedCopies
from storage.objects.versions import Versions

if TYPE_CHECKING:
    from daemon.cluster.stop_report import StopReport
    from daemon.edge.front.service import Front


@dataclass(frozen=True, slots=True)
class Services(AppComponents):
    """All components of a running node that API handlers can use, such as gossip, the scheduler, files and SQL."""

    features: tuple[FeatureHooks, ...]
    gossip: Gossip
    address_book: AddressBook
    own_record: OwnRecord
    groups: Groups
    group_recovery: GroupRecovery
    sync_times: SyncTimes
    voter_handover: VoterHandover
    keeper: Keeper
    bundle_exchange: BundleExchange
    exec: AppExec
    autoscaling: AutoscalingService
    mirror_files: Callable[[Callable[[], Awaitable[int]]], Awaitable[None]]
    versions: Versions
    database: Database
    shards: Shards
    expirer: Expirer
    chunks: LazyChunkStore
    repair_backlog: RepairBacklog
    replica_audit: ReplicaAudit
    rekey: Rekey
    reclaim: Reclaim
    old_copy_release: OldCopyRelease
    untrusted_peers: UntrustedPeers
    untrusted_copies: UntrustedCopies
    remotes: RemoteService
    jobs: Jobs
    metrics: Recorder
    deploys: DeployService
    read_sample: ReadSample
    alerts: AlertService
    exports: Exports
    cdn: Cdn
    front: Front | None
    dns: DnsService
    backups: BackupScheduler
    sandbox: str
    sandbox_report: SandboxReport
    registration_notice: Callable[[], str]  # why this boot is not registered yet, or "" once it is
    stop: Callable[[], None]
    stop_with: Callable[[FreecloudError], None]


Progress = Callable[[str], Awaitable[None]]
"""Shows the user a line of progress."""


@dataclass(frozen=True, slots=True)
class Recovery:
    """A recovery from a lost quorum that has just been made."""

    survivors: Collection[NodeId]
    leader: NodeId
    were_part_time: bool  # no always-on node survived


@dataclass(frozen=True, slots=True)
class NodeHooks:
    """A feature's part in stopping this node, and in draining, changing, removing or losing any node.

    Args:
        stop_warnings: Describes what the other nodes would lose if this one stopped now. It changes nothing and does
            not wait. `down` prints them.
        check_stop: Adds what a stop of this node would interrupt or endanger now. It does not wait; `status` calls it.
        probe_stop: Like `check_stop`, but it asks other nodes. It is called first, and only if the mesh has a leader.
        before_drain: Prepares for the drain with which this node stops. It is cancelled if it takes too long.
        hand_over: Waits, for a bounded time, until other nodes have taken over. This node is draining by then.
        before_stop: Saves what stays on this node, and returns warnings. The mesh has a leader and another live node.
        prepare_drain: Is called before a user starts a drain, and returns warnings. It may raise RefusedError.
        drain_warnings: Describes what a drain could not move. It changes nothing.
        drain_progress: Fills in the feature's field and warnings. Returns whether anything has yet to move.
        check_part_time: Raises RefusedError if the member must stay always-on.
        part_time_progress: Returns what has yet to move off a part-time member, and warnings.
        check_removal: Raises RefusedError if the feature needs the member. It is called before the removal changes
            anything, and again once the cluster state is known to be current.
        check_copies: Raises RefusedError if the member's data has too few other copies. Returns the nodes that hold
            them; the removal fails if one of those is removed first.
        removal_notices: Returns what ends with the member, and what the user has to do then. It changes nothing.
        recovery_preview: Returns a sentence for the preview of a recovery with these survivors, or "".
        after_recovery: Continues without the lost nodes if it can. Returns a sentence for the user, or "".
    """

    stop_warnings: Callable[[Services], list[str]] | None = None
    check_stop: Callable[[Services, StopReport], None] | None = None
    probe_stop: Callable[[Services, StopReport], Awaitable[None]] | None = None
    before_drain: Callable[[Services], Awaitable[None]] | None = None
    hand_over: Callable[[Services, Progress], Awaitable[None]] | None = None
    before_stop: Callable[[Services, Progress], Awaitable[list[str]]] | None = None
    prepare_drain: Callable[[Services, Member], Awaitable[list[str]]] | None = None
    drain_warnings: Callable[[Services, Member], Awaitable[list[str]]] | None = None
    drain_progress: Callable[[Services, Member, NodeLeaving], Awaitable[bool]] | None = None
    check_part_time: Callable[[Services, Member], Awaitable[None]] | None = None
    part_time_progress: Callable[[Services, Member], Awaitable[tuple[list[str], list[str]]]] | None = None
    check_removal: Callable[[Services, Member], Awaitable[None]] | None = None
    check_copies: Callable[[Services, Member], Awaitable[frozenset[NodeId]]] | None = None
    removal_notices: Callable[[Services, Member], list[str]] | None = None
    recovery_preview: Callable[[Services, Collection[NodeId]], str] | None = None
    after_recovery: Callable[[Services, Recovery], Awaitable[str]] | None = None


@dataclass(frozen=True, slots=True)
class FeatureHooks:
    """A feature's part in the requests that concern all features. `daemon.api.feature.Feature` adds its routes.

    Args:
        warnings: The sources of its warnings in `status`, by the subject that `status` names if a source fails.
        extend_status: Adds its fields to `status`, after all warnings have been collected.
        node_hooks: Returns its hooks, or None while the mesh does not use the feature. It may import their module.
        secret_kinds: What a backup does with its internal secrets, by the prefix of their names.
        backup: The name of the module whose `RULES` save and restore its data. The first backup imports it.
    """

    name: str
    _: KW_ONLY
    warnings: Mapping[str, Callable[[Services], Iterable[str]]] = field(default_factory=dict)
    extend_status: Callable[[Services, Status], None] | None = None
    node_hooks: Callable[[Services], NodeHooks | None] | None = None
    secret_kinds: Mapping[str, Treatment] = field(default_factory=dict)
    backup: str = ""


def node_hooks(services: Services) -> Iterator[NodeHooks]:
    """Yield the hooks of the features that the mesh uses now."""
    for feature in services.features:
        if feature.node_hooks is not None and (hooks := feature.node_hooks(services)) is not None:
            yield hooks
