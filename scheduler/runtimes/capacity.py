"""The CPUs and memory that this node may use: the machine's, or the quota of the container or service around it.

Source: the kernel's admin-guide (`cgroup-v1/memory.rst`, `cgroup-v2.rst`), `scheduler/sched-bwc.rst`, and
proc_pid_mountinfo(5).
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path, PurePosixPath

from mesh.dataclass import dataclass

CPUS_MIN = 0.25
"""The default `resources.cpu` of an app. Free hosts grant as little as 0.1, and must still take one app."""

UNIFIED = ""
"""The controller name under which /proc/self/cgroup lists version 2."""


@dataclass(frozen=True, slots=True)
class Capacity:
    """The capacity that a node offers to apps."""

    cpus: float
    memory_bytes: int


@dataclass(frozen=True, slots=True)
class Quota:
    """This process's CPU and memory limits: the lowest among its cgroups and their ancestors, or None if unlimited."""

    cpus: float | None = None
    memory_bytes: int | None = None
    cpu_group: Path | None = None  # counts the CPU time that is charged to the limit
    memory_group: Path | None = None

    def cpu_seconds(self) -> float | None:
        """Return the CPU time used under the CPU limit, or None if it cannot be read."""
        if self.cpu_group is None:
            return None
        try:
            if (nanoseconds := _number(self.cpu_group / "cpuacct.usage")) is not None:
                return nanoseconds / 1e9
            microseconds = _table(self.cpu_group / "cpu.stat").get("usage_usec")
        except OSError:
            return None
        return None if microseconds is None else microseconds / 1e6

    def memory_used_bytes(self) -> int | None:
        """Return the memory used under the memory limit, without caches, or None if it cannot be read."""
        if self.memory_group is None:
            return None
        try:
            used = _number(self.memory_group / "memory.current") or _number(self.memory_group / "memory.usage_in_bytes")
            counts = _table(self.memory_group / "memory.stat")
            # Version 1 does not tell the caches of names and inodes from other kernel memory.
            kernel = counts.get("slab_reclaimable") or _number(self.memory_group / "memory.kmem.usage_in_bytes") or 0
        except OSError:
            return None
        if used is None:
            return None
        prefix = "total_" if "total_inactive_file" in counts else ""  # version 1 counts subgroups separately
        return max(0, used - kernel - counts.get(f"{prefix}inactive_file", 0) - counts.get(f"{prefix}active_file", 0))


class QuotaReader:
    """Reads the current quota, which `docker update` and Kubernetes can change while the node runs.

    Args:
        proc: The process's directory in /proc.
    """

    def __init__(self, proc: Path = Path("/proc/self")) -> None:
        self._proc = proc
        self._groups: dict[str, list[Path]] | None = None
        self._last = Quota()

    def read(self) -> Quota:
        """Return the quota, or the previous one while the process is out of file descriptors."""
        try:
            if self._groups is None:
                self._groups = dict(_own_groups(self._proc))
            cpus, cpu_group = _cpu_limit(self._groups)
            memory_bytes, memory_group = _memory_limit(self._groups)
        except OSError:
            return self._last
        self._last = Quota(cpus, memory_bytes, cpu_group, memory_group)
        return self._last


@cache
def _own_reader() -> QuotaReader:
    return QuotaReader()


def node_quota() -> Quota:
    """Return the quota of this process."""
    return _own_reader().read()


def node_capacity(quota: Quota | None = None) -> Capacity:
    """Return what this node can offer to apps. Reads a few kernel files, so it may be called from the event loop."""
    quota = quota or node_quota()
    cpus = round(quota.cpus or float(allowed_cpus()), 3)
    return Capacity(max(CPUS_MIN, cpus), quota.memory_bytes or machine_memory_bytes())


def app_memory_bytes(total_bytes: int) -> int:
    """Return the memory that all apps of a node may use together, which leaves a share for the daemon."""
    return max(total_bytes // 2, total_bytes - min(max(total_bytes // 10, 96 << 20), 512 << 20)) >> 20 << 20


def allowed_cpus() -> int:
    """Count the CPUs that this process may run on, which a cpuset or an affinity mask can reduce."""
    return len(os.sched_getaffinity(os.getpid()))


def machine_memory_bytes() -> int:
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def _own_groups(proc: Path) -> Iterator[tuple[str, list[Path]]]:
    """Yield each mounted controller with the directories of the process's group and its ancestors, innermost first."""
    own: dict[str, PurePosixPath] = {}
    for line in _text(proc / "cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        own |= dict.fromkeys(controllers.split(","), PurePosixPath(path))
    for line in _text(proc / "mountinfo").splitlines():
        before, _, after = line.partition(" - ")
        kind, options = after.partition(" ")[0], after.rpartition(" ")[2]
        if kind not in ("cgroup", "cgroup2"):
            continue
        root, mount = (re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), word) for word in before.split()[3:5])
        for controller in own.keys() & ({UNIFIED} if kind == "cgroup2" else set(options.split(","))):
            # Without a cgroup namespace, a container sees the host's path, but only its own group is mounted.
            full = own[controller]
            below = full.relative_to(root) if full.is_relative_to(root) and ".." not in full.parts else PurePosixPath()
            yield controller, [Path(mount, group) for group in (below, *below.parents)]


def _cpu_limit(groups: dict[str, list[Path]]) -> tuple[float | None, Path | None]:
    """Return the lowest CPU quota that is below the number of allowed CPUs, and the group that counts its use."""
    found: list[tuple[float, Path]] = []
    accounting = groups.get("cpuacct", [])
    for depth, group in enumerate(reversed(groups.get("cpu", [])), start=1):
        quota, period = _number(group / "cpu.cfs_quota_us"), _number(group / "cpu.cfs_period_us")
        if quota and period:
            found.append((quota / period, accounting[-depth] if len(accounting) == len(groups["cpu"]) else group))
    for group in reversed(groups.get(UNIFIED, [])) if "cpu" not in groups else ():
        if limit := re.fullmatch(r"([1-9]\d*) ([1-9]\d*)", _text(group / "cpu.max")):
            quota, period = map(int, limit.groups())
            found.append((quota / period, group))
    lowest = min(found, key=lambda each: each[0], default=None)
    return lowest if lowest and lowest[0] < allowed_cpus() else (None, None)


def _memory_limit(groups: dict[str, list[Path]]) -> tuple[int | None, Path | None]:
    """Return the lowest memory limit that is below the machine's memory, and the group that has it."""
    if chain := groups.get("memory"):
        found = [(_number(group / "memory.limit_in_bytes"), group) for group in reversed(chain)]
        # This one includes the limits of ancestors that are not mounted.
        found.append((_table(chain[-1] / "memory.stat").get("hierarchical_memory_limit"), chain[-1]))
    else:
        found = [(_number(group / "memory.max"), group) for group in reversed(groups.get(UNIFIED, []))]
    limits = [(limit, group) for limit, group in found if limit and limit < machine_memory_bytes()]
    return min(limits, key=lambda each: each[0]) if limits else (None, None)


def _text(path: Path) -> str:
    """Read a kernel file; one that is missing or forbidden is empty. Raises OSError if no descriptor is free."""
    try:
        return os.fsdecode(path.read_bytes()).strip()
    except OSError as error:
        if error.errno in (errno.EMFILE, errno.ENFILE):
            raise
        return ""


def _number(path: Path) -> int | None:
    """Read a file that holds one number. The values for "no limit", `max` and -1, give None."""
    text = _text(path)
    return int(text) if text.isdecimal() else None


def _table(path: Path) -> dict[str, int]:
    return {name: int(value) for name, value in re.findall(r"^(\w+) (\d+)$", _text(path), re.MULTILINE)}
