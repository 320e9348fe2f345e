"""The components whose state can open an alert."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from daemon.apps.domains.service import Domains
from daemon.apps.volumes.service import VolumeService
from daemon.cluster.own_record import OwnRecord
from daemon.edge.sleep.service import SleepService
from daemon.postgres.service import PostgresService
from daemon.sql.shards.service import Shards
from mesh.dataclass import dataclass
from scheduler.agent.runner import Runner
from scheduler.ingress.ingress import Ingress
from storage.maintenance.audit import ReplicaAudit
from storage.maintenance.backlog import RepairBacklog
from storage.objects.service import Files

if TYPE_CHECKING:
    from daemon.monitoring.alerts.findings import Finding


@dataclass(frozen=True, slots=True)
class AlertSources:
    replica_audit: ReplicaAudit
    repair_backlog: RepairBacklog
    domains: Domains
    files: Files
    ingress: Ingress
    own_record: OwnRecord
    postgres: PostgresService
    runner: Runner
    shards: Shards
    sleep: SleepService
    volumes: VolumeService
    backup_problem: Callable[[], Finding | None]
    is_restoring: Callable[[], bool]
    git_problems: Callable[[], dict[str, str]]
    dns_problems: Callable[[], dict[str, tuple[str, str]]]
