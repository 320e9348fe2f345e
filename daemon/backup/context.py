"""Groups the node components into which a backup is restored, such as the cluster state, files and app sources."""

from __future__ import annotations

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
class RestoreContext:
    core: NodeCore
    app_databases: AppDatabases
    bundle_exchange: BundleExchange
    bundles: BundleStore
    cdn: Cdn
    files: Files
    instances: Instances
    postgres: PostgresService
