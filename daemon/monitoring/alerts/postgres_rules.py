"""The alert rules for the managed PostgreSQL server. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.monitoring.alerts.findings import CRITICAL, WARNING, Finding, Key, Observation
from scheduler.postgres.health import ARCHIVE, DISK_FULL, DOWN, FAILING, INDEXES, LAG, NO_STANDBY, Health
from scheduler.postgres.model import IndexPhase

CODES = (ARCHIVE, DISK_FULL, DOWN, FAILING, INDEXES, LAG, NO_STANDBY)


def check_postgres(seen: Observation, health: Health | None, open_keys: Iterable[Key]) -> None:
    """Report the server's problems. An alert does not resolve only because its member has stopped answering."""
    if health is None:
        seen.unsure.update(key for key in open_keys if key[0] in CODES)
        return
    for each in health.problems():
        seen.add(Finding(each.code, each.subject, CRITICAL if each.is_critical else WARNING, each.summary, each.hint))
    for member in health.server.members:
        if member.node not in health.reports:
            seen.unsure.update((code, health.name(member)) for code in (ARCHIVE, DISK_FULL, FAILING, LAG))
    if not health.commits:
        seen.unsure.update({(NO_STANDBY, "standby"), (NO_STANDBY, "spare")})
    primary = health.report(health.server.primary)
    if not primary.is_serving or any(each.phase is IndexPhase.CHECKING for each in primary.indexes):
        seen.unsure.update(key for key in open_keys if key[0] == INDEXES)
