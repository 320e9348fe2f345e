"""The memory and disk that placement reserves for a replica: a size that the owner stated, or else about its use."""

from __future__ import annotations

from collections.abc import Mapping

from scheduler.manifest.manifest import MIB, MemoryUse, Resources
from scheduler.planning.model import ClusterView

FIRST_GUESS_BYTES = 64 * MIB
"""The memory of an app that has not been measured yet."""

DISK_BYTES = 32 * MIB
"""Room to start in. The files that an app writes later reduce the free space that its node reports."""


def measured_memory(view: ClusterView) -> dict[str, int]:
    """Return the memory use of each app's largest replica, as trusted nodes have last reported it."""
    found: dict[str, int] = {}
    for assignment in view.assignments.values():
        report, member = view.report(assignment), view.members.get(assignment.node)
        if report is not None and report.memory_mib > 0 and member is not None and member.trusted:
            found[assignment.app] = max(found.get(assignment.app, 0), report.memory_mib * MIB)
    return found


def memory_bytes(app: str, resources: Resources, measured: Mapping[str, int], *, is_trusted: bool) -> int:
    """Return a replica's reservation. An untrusted node does not measure memory, so it reserves the limit."""
    if resources.memory_use is MemoryUse.STATED or not is_trusted:
        return resources.memory_bytes
    used = max(measured.get(app, FIRST_GUESS_BYTES), resources.memory_reserved_bytes or 0)
    return min(used, resources.memory_bytes) if resources.has_memory_limit else used


def disk_bytes(resources: Resources) -> int:
    return resources.disk_bytes if resources.is_disk_reserved else min(resources.disk_bytes, DISK_BYTES)
