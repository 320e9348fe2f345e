"""Groups the node components from which a backup is made and into which it is restored, and the features' rules."""

from __future__ import annotations

from collections.abc import Mapping

from daemon.audit.service import AuditLog
from daemon.backup.records import BackupRules
from daemon.backup.secret_kinds import Treatment
from daemon.cluster.core import NodeCore
from daemon.files.cdn.service import Cdn
from daemon.postgres.service import PostgresService
from daemon.sql.app_databases import AppDatabases
from daemon.sql.instances import Instances
from mesh.dataclass import dataclass
from scheduler.bundles.bundles import BundleStore
from scheduler.bundles.transfer import BundleExchange
from storage.objects.service import Files


@dataclass(frozen=True, slots=True)
class BackupContext:
    core: NodeCore
    app_databases: AppDatabases
    audit: AuditLog
    bundle_exchange: BundleExchange
    bundles: BundleStore
    cdn: Cdn
    files: Files
    instances: Instances
    postgres: PostgresService
    rules: tuple[BackupRules, ...]
    secret_kinds: Mapping[str, Treatment]
