"""The components of a running node that API handlers can use. Only the API, the dashboard and hooks take them all."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from consensus.groups.recovery import GroupRecovery
from consensus.groups.service import Groups
from daemon.api.feature import Feature
from daemon.apps.autoscaling.service import AutoscalingService
from daemon.apps.dns.service import DnsService
from daemon.audit.service import AuditLog
from daemon.backup.schedule.service import BackupScheduler
from daemon.cluster.discovery.address_book import AddressBook
from daemon.cluster.handover import VoterHandover
from daemon.cluster.own_record import OwnRecord
from daemon.deploys.components import AppComponents
from daemon.deploys.service import DeployService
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
from mesh.job import Jobs
from scheduler.app_exec import AppExec
from scheduler.bundles.transfer import BundleExchange
from scheduler.runtimes.sandbox_report import SandboxReport
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.audit import ReplicaAudit
from storage.maintenance.backlog import RepairBacklog
from storage.maintenance.expiry import Expirer
from storage.maintenance.reclaim import Reclaim
from storage.maintenance.rekey import Rekey
from storage.maintenance.untrusted_copies import UntrustedCopies
from storage.objects.versions import Versions

if TYPE_CHECKING:
    from daemon.api.app import Api
    from daemon.edge.front.service import Front


@dataclass(frozen=True, slots=True)
class Services(AppComponents):
    """All components of a running node that API handlers can use, such as gossip, the scheduler, files and SQL."""

    features: tuple[Feature, ...]
    api: Callable[[], Api]  # the API is created after these, and from them
    gossip: Gossip
    address_book: AddressBook
    own_record: OwnRecord
    groups: Groups
    group_recovery: GroupRecovery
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
    untrusted_peers: UntrustedPeers
    untrusted_copies: UntrustedCopies
    remotes: RemoteService
    jobs: Jobs
    metrics: Recorder
    deploys: DeployService
    read_sample: ReadSample
    alerts: AlertService
    exports: Exports
    audit: AuditLog
    cdn: Cdn
    front: Front | None
    dns: DnsService
    backups: BackupScheduler
    sandbox: str
    sandbox_report: SandboxReport
    registration_notice: Callable[[], str]  # why this boot is not registered yet, or "" once it is
    stop: Callable[[], None]
