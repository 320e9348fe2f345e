"""Runs a command as a provider's container does: under a CPU and memory quota, with Docker's default capabilities.

The command sees the cgroup file systems read-only, so its apps share the quota and cannot have groups of their own.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.e2e.cluster import wait_until
from tests.e2e.containers import DOCKER_CAPABILITIES

ROOT = Path("/sys/fs/cgroup")
PERIOD_US = 100_000

ENTER = """
set -e
while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs"; shift; done
shift
for mount in $(awk '$3 ~ /^cgroup/ {print $2}' /proc/mounts); do mount -o remount,bind,ro "$mount"; done
exec "$@"
"""


def is_unified() -> bool:
    return (ROOT / "cgroup.controllers").exists()


def missing() -> str:
    """Return why this machine cannot set a quota, or an empty string."""
    if is_unified():
        works = {"cpu", "memory"} <= set((ROOT / "cgroup.subtree_control").read_text().split())
    else:
        works = all((ROOT / name).is_dir() for name in ("cpu", "cpuacct", "memory"))
    return "" if works and os.access(ROOT / ("" if is_unified() else "cpu"), os.W_OK) else "cannot create cgroups"


class Limits:
    """The cgroups of one container, by controller. Its CPU is unlimited until `set_cpus`."""

    def __init__(self, groups: dict[str, Path]) -> None:
        self._groups = groups

    @property
    def prefix(self) -> tuple[str, ...]:
        """Return the words that run a command in the container."""
        groups = map(str, dict.fromkeys(self._groups.values()))
        kept = "".join(f",+{name.lower()}" for name in DOCKER_CAPABILITIES.split(","))
        return ("unshare", "--mount", "sh", "-c", ENTER, "sh", *groups, "--", "setpriv", f"--bounding-set=-all{kept}")

    @property
    def machine_prefix(self) -> tuple[str, ...]:
        """Return the words that run a command under the memory limit alone, as on a machine of that size."""
        return ("sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self._groups["memory"]))

    def set_cpus(self, cpus: float | None) -> None:
        if is_unified():
            (self._groups["cpu"] / "cpu.max").write_text(f"{round(cpus * PERIOD_US) if cpus else 'max'} {PERIOD_US}")
        else:
            (self._groups["cpu"] / "cpu.cfs_quota_us").write_text(str(round(cpus * PERIOD_US) if cpus else -1))

    def cpu_s(self) -> float:
        """Return the CPU time of all processes that have run in the container."""
        if is_unified():
            return self._counters("cpu", "cpu.stat")["usage_usec"] / 1e6
        return int((self._groups["cpuacct"] / "cpuacct.usage").read_text()) / 1e9

    def memory_mb(self) -> float:
        """Return the memory that cannot be reclaimed, which leaves out the page cache."""
        return self._counters("memory", "memory.stat")["anon" if is_unified() else "rss"] / 1e6

    def oom_kills(self) -> int:
        return self._counters("memory", "memory.events" if is_unified() else "memory.oom_control")["oom_kill"]

    def _counters(self, controller: str, name: str) -> dict[str, int]:
        lines = (self._groups[controller] / name).read_text().splitlines()
        return {key: int(value) for key, value in map(str.split, lines)}


@contextmanager
def container_limits(memory_bytes: int) -> Iterator[Limits]:
    """Create the cgroups. The caller must end their processes before the end of the block."""
    name = f"fc-container-{secrets.token_hex(4)}"
    groups = {each: (ROOT if is_unified() else ROOT / each).resolve() / name for each in ("cpu", "cpuacct", "memory")}
    with ExitStack() as stack:
        for group in set(groups.values()):
            group.mkdir()
            stack.callback(_remove, group)
        (groups["memory"] / ("memory.max" if is_unified() else "memory.limit_in_bytes")).write_text(str(memory_bytes))
        yield Limits(groups)


def _remove(group: Path) -> None:
    wait_until("the container's processes have ended", lambda: not (group / "cgroup.procs").read_text())
    group.rmdir()
