"""Measures the memory that a node can still give to apps, and decides what happens when it runs short.

The kernel's out-of-memory killer acts late and chooses the largest process, which spares an app that has many small
ones or fills a tmpfs. Two rules therefore come first:

- A run without a limit gets a *ceiling* in its cgroup, which lets it take all free memory but a reserve.
- When half of that reserve is gone too, the run that exceeds its reservation the most is killed.
"""

from __future__ import annotations

from collections.abc import Sequence

from mesh.dataclass import dataclass
from scheduler.runtimes.capacity import Quota, node_quota
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.usage import read_numbers

MIB = 1 << 20

GROWTH_BYTES = 32 * MIB
"""The least that a ceiling leaves above a run's use. A run that uses less than this is not worth killing."""

FIRST_CEILING_BYTES_MIN = 256 * MIB


@dataclass(frozen=True, slots=True)
class RunMemory:
    used_bytes: int
    reserved_bytes: int | None  # None if the run must not be killed


def reserve_bytes(pool: Quota) -> int:
    """Return the memory that stays free, so that other apps can grow and keep their files cached."""
    return min(max((pool.memory_bytes or 0) // 16, 64 * MIB), 512 * MIB)


def available_bytes(pool: Quota) -> int:
    """Return the least that is left in the apps' cgroup, in the node's quota and on the machine. Caches are free."""
    machine = read_numbers("/proc/meminfo")
    left = [1024 * (machine[b"MemAvailable:"] + machine.get(b"SwapFree:", 0)) + _zfs_cache_bytes()] if machine else []
    own = node_quota()
    is_apart = own.memory_group and pool.memory_group and not pool.memory_group.is_relative_to(own.memory_group)
    for quota in (pool,) if is_apart else (pool, own):  # under systemd, the apps have a unit of their own
        used = quota.memory_used_bytes()
        if quota.memory_bytes is not None and used is not None:
            left.append(quota.memory_bytes - used)
    return min(left, default=pool.memory_bytes or 0)


def _zfs_cache_bytes() -> int:
    """Return the part of ZFS's cache that it gives back under pressure. MemAvailable leaves it out."""
    rows = (line.split() for line in read_file("/proc/spl/kstat/zfs/arcstats").split(b"\n"))
    sizes = {row[0]: int(row[2]) for row in rows if len(row) == 3 and row[0] in (b"size", b"c_min")}
    return max(0, sizes.get(b"size", 0) - sizes.get(b"c_min", 0))


def first_ceiling(pool: Quota) -> int:
    """Return the ceiling with which a run starts."""
    return max(available_bytes(pool) - reserve_bytes(pool), FIRST_CEILING_BYTES_MIN) >> 20 << 20


def ceiling(run: RunMemory, runs: Sequence[RunMemory], spare_bytes: int) -> int:
    """Return a run's ceiling. It is never below a larger app's use, because that app must be killed first."""
    largest = max((_excess(each) for each in runs if each is not run and each.reserved_bytes is not None), default=0)
    return max(run.used_bytes + max(spare_bytes, GROWTH_BYTES), (run.reserved_bytes or 0) + largest) >> 20 << 20


def victim(runs: Sequence[RunMemory]) -> int | None:
    """Return the position of the run to kill, or None if killing any would not help."""
    able = [
        place for place, run in enumerate(runs) if run.reserved_bytes is not None and run.used_bytes >= GROWTH_BYTES
    ]
    return max(able, key=lambda place: _excess(runs[place]), default=None)


def _excess(run: RunMemory) -> int:
    return run.used_bytes - (run.reserved_bytes or 0)
