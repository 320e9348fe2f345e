"""The components of a running node that deploys use."""

from __future__ import annotations

from daemon.apps.domains.service import Domains
from daemon.apps.git.service import GitService
from daemon.apps.images.service import ImageService
from daemon.apps.packages.locks import Locks
from daemon.apps.ports.service import PublishedPorts
from daemon.apps.projects.histories import Histories
from daemon.apps.volumes.service import VolumeService
from daemon.audit.service import AuditLog
from daemon.cluster.core import NodeCore
from daemon.edge.sleep.service import SleepService
from daemon.postgres.service import PostgresService
from daemon.sql.app_databases import AppDatabases
from daemon.sql.history.service import SqlHistory
from daemon.sql.instances import Instances
from daemon.sql.refusals import EngineRefusals
from mesh.dataclass import dataclass
from scheduler.agent.runner import Runner
from scheduler.app_logs import AppLogs
from scheduler.bundles.bundles import BundleStore
from scheduler.ingress.ingress import Ingress
from scheduler.service import Scheduler
from scheduler.services.connector import ServiceConnector
from storage.objects.service import Files


@dataclass(frozen=True, slots=True)
class AppComponents(NodeCore):
    """The components that run apps and provide their resources. The API's `Services` adds the others."""

    bundles: BundleStore
    scheduler: Scheduler
    package_locks: Locks
    runner: Runner
    logs: AppLogs
    app_databases: AppDatabases
    engine_refusals: EngineRefusals
    ingress: Ingress
    connector: ServiceConnector
    ports: PublishedPorts
    volumes: VolumeService
    images: ImageService
    git: GitService
    postgres: PostgresService
    domains: Domains
    files: Files
    instances: Instances
    sql_history: SqlHistory
    sleep: SleepService
    audit: AuditLog
    checkpoints: Histories
