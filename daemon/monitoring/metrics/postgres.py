"""The metrics of the managed PostgreSQL server. This is loaded only in a mesh that has one."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.names import NodeId
from scheduler.postgres.health import Health


def postgres_figures(health: Health, me: NodeId) -> Iterator[tuple[str, float]]:
    """Yield the figures of the whole server, and those of this node's member if it has one."""
    server = health.server
    yield "postgres_up", int(health.is_serving)
    yield "postgres_writable", int(health.commits and not health.is_read_only)
    yield "postgres_can_fail_over", int(health.can_fail_over)
    yield "postgres_standbys", sum(map(health.streams, server.chain[1:]))
    yield "postgres_standbys_wanted", health.possible_copies - 1
    if (member := server.member_on(me)) is None:
        return
    report = health.report(member)
    yield "postgres_is_primary", int(member == server.primary)
    yield "postgres_connections", report.connections
    yield "postgres_disk_full", int(report.is_disk_full)
    yield "postgres_archive_failing", int(bool(report.archive_problem))
    yield "postgres_archive_lag", report.archive_lag_s
    if (lag_bytes := health.lag_bytes(member)) is not None:
        yield "postgres_lag", lag_bytes
