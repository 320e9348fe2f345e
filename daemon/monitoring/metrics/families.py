"""The metrics that a node exposes to other systems: their names and labels, and their current values."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator

from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import state_of
from daemon.monitoring.metrics.fields import Key, Values
from daemon.monitoring.metrics.recorder import Recorder
from daemon.postgres.service import PostgresService
from daemon.sql.database import Database
from gossip.record import ReplicaHealth
from scheduler.agent.runner import Runner
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.traffic import STATUS_CLASSES
from storage.maintenance.audit import ReplicaAudit

PREFIX = "freecloud_"

LABELS = ("node", "app", "replica", "code")

NODE, APP, REPLICA, CODE = range(4)
"""The index of a metric's last label. It has all labels up to that one."""

FAMILIES: dict[str, tuple[str, int, str]] = {
    "node_cpu_busy": ("node_cpu_busy_seconds_total", NODE, "CPU time used by the machine, or under its quota."),
    "node_cpu_total": ("node_cpu_seconds_total", NODE, "CPU time of the machine or quota, used or not."),
    "node_memory_used": ("node_memory_used_bytes", NODE, "Memory in use on the machine, or under its quota."),
    "node_memory_total": ("node_memory_total_bytes", NODE, "Memory of the machine, or its quota."),
    "node_disk_used": ("node_disk_used_bytes", NODE, "Space in use on the disk of the state directory."),
    "node_disk_total": ("node_disk_total_bytes", NODE, "Size of the disk of the state directory."),
    "node_data_disk_used": ("node_data_disk_used_bytes", NODE, "Space in use on the data disk."),
    "node_data_disk_total": ("node_data_disk_total_bytes", NODE, "Size of the data disk."),
    "daemon_memory": ("daemon_memory_bytes", NODE, "Resident memory of the daemon."),
    "app_cpu": ("app_cpu_seconds_total", REPLICA, "CPU time of a replica."),
    "app_memory": ("app_memory_bytes", REPLICA, "Anonymous and shared memory of a replica."),
    "app_disk": ("app_disk_bytes", REPLICA, "Size of the files that count against a replica's disk limit."),
    "app_restarts": ("app_restarts_total", REPLICA, "Restarts of a replica."),
    "app_healthy": ("app_healthy", REPLICA, "Whether a replica is healthy."),
    "requests": ("requests_total", CODE, "Requests that this node's ingress has finished, by status class."),
    "requests_in_flight": ("requests_in_flight", NODE, "Requests that this node's ingress is serving."),
    "request_retries": ("request_retries_total", NODE, "Requests that this node's ingress sent again."),
    "sql_statements": ("sql_statements_total", APP, "SQL statements completed on this node."),
    "sql_connections": ("sql_connections", NODE, "Open SQL connections."),
    "file_read": ("file_read_bytes_total", NODE, "Bytes of objects downloaded through this node."),
    "file_written": ("file_written_bytes_total", NODE, "Bytes of objects uploaded through this node."),
    "file_stored": ("file_stored_bytes", NODE, "Size of the chunks on this node's disk."),
    "missing_copies": ("missing_copies", NODE, "Copies of chunks that this node has yet to send to other nodes."),
    "unreadable_objects": ("unreadable_objects", NODE, "Objects that were unreadable at this node's last check."),
    "has_quorum": ("has_quorum", NODE, "Whether this node knows a leader."),
    "raft_is_leader": ("raft_is_leader", NODE, "Whether this node is the leader."),
    "raft_term": ("raft_term", NODE, "Current Raft term."),
    "raft_lag": ("raft_lag_entries", NODE, "Committed entries not applied here or, on the leader, not on a follower."),
    "raft_proposals": ("raft_proposals_total", NODE, "Changes that this node has proposed."),
    "raft_voters": ("raft_voters", NODE, "Voters of the mesh."),
    "raft_voters_reached": ("raft_voters_reached", NODE, "Voters that this node reaches, including itself."),
    "nodes": ("nodes", NODE, "Members of the mesh."),
    "nodes_down": ("nodes_down", NODE, "Members that this node considers down."),
    "postgres_up": ("postgres_up", NODE, "Whether the managed PostgreSQL has a primary that admits clients."),
    "postgres_writable": ("postgres_writable", NODE, "Whether its commits succeed."),
    "postgres_can_fail_over": ("postgres_can_fail_over", NODE, "Whether it survives the loss of any one node."),
    "postgres_standbys": ("postgres_standbys", NODE, "Its standby and spare, if they are streaming."),
    "postgres_standbys_wanted": ("postgres_standbys_wanted", NODE, "The standbys that the mesh has nodes for."),
    "postgres_is_primary": ("postgres_is_primary", NODE, "Whether this node's PostgreSQL member is the primary."),
    "postgres_connections": ("postgres_connections", NODE, "Client sessions on this node's PostgreSQL member."),
    "postgres_lag": ("postgres_lag_bytes", NODE, "WAL of the primary that this node's member has yet to replay."),
    "postgres_disk_full": ("postgres_disk_full", NODE, "Whether the disk of this node's PostgreSQL member is full."),
    "postgres_archive_failing": ("postgres_archive_failing", NODE, "Whether archiving fails on this node's member."),
    "postgres_archive_lag": ("postgres_archive_lag_seconds", NODE, "Age of its oldest WAL segment not yet archived."),
}
"""For each field: the name, which ends in `_total` for a counter, the labels and the help text."""

HISTOGRAM = "request_duration_seconds"

Histograms = dict[tuple[str, str], tuple[list[int], float]]
"""By app and replica: the requests in each bucket, and their total duration."""

ReadSample = Callable[[], Awaitable[tuple[str, Values, Histograms]]]
"""`read_sample`, bound to a node's components."""


async def read_sample(
    core: NodeCore,
    replica_audit: ReplicaAudit,
    database: Database,
    ingress: Ingress,
    metrics: Recorder,
    runner: Runner,
    postgres: PostgresService,
) -> tuple[str, Values, Histograms]:
    """Return this node's name and the current values of its metrics."""
    values = {**await metrics.source.sample(), **dict(_read_statistics(core, replica_audit, database, ingress, runner))}
    if (health := postgres.health()) is not None:
        from daemon.monitoring.metrics.postgres import postgres_figures

        values.update(((field, "", "", ""), value) for field, value in postgres_figures(health, core.identity.node_id))
    histograms: Histograms = {}
    for (app, replica), counts in ingress.accounts.traffic.counts().items():
        histograms[app, replica] = list(counts.buckets), counts.duration_s
        for code, count in zip(STATUS_CLASSES, counts.classes, strict=True):
            values["requests", app, replica, code] = count  # zeros too, or rate() would miss the first error
    member = core.ledger.state.members.get(core.identity.node_id)
    return member.name if member else core.config.name, values, histograms


def _read_statistics(
    core: NodeCore, replica_audit: ReplicaAudit, database: Database, ingress: Ingress, runner: Runner
) -> Iterator[tuple[Key, float]]:
    """Yield the figures that are exported without being kept in the history."""
    ledger, traffic = core.ledger, ingress.statistics()
    quorum, members = ledger.quorum(), ledger.state.active_members().values()
    of_node = {
        "requests_in_flight": traffic.in_flight,
        "request_retries": traffic.retries,
        "sql_connections": database.statistics().connections,
        "unreadable_objects": replica_audit.lost,
        "raft_is_leader": int(ledger.is_leader),
        "raft_term": ledger.term,
        "raft_proposals": ledger.proposals.statistics().proposals,
        "raft_voters": len(quorum.voters),
        "raft_voters_reached": len(quorum.reached),
        "nodes": len(members),
        "nodes_down": sum(state_of(core, member) == "down" for member in members),
    }
    for field, value in of_node.items():
        yield (field, "", "", ""), value
    for report in runner.reports():
        yield ("app_restarts", report.app, report.replica_id, ""), report.restarts
        yield ("app_healthy", report.app, report.replica_id, ""), int(report.health is ReplicaHealth.HEALTHY)
