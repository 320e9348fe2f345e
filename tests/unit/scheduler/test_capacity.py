"""A node's capacity and usage under a quota, read from doubles of the kernel's cgroup files."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from daemon.config.limits import NodeLimits
from daemon.local.headroom import DiskUse, Headroom, sql_memory_bytes
from daemon.local.node_usage import CpuUse, memory_use
from scheduler.manifest.manifest import Resources
from scheduler.runtimes.capacity import (
    Capacity,
    Quota,
    QuotaReader,
    allowed_cpus,
    machine_memory_bytes,
    node_capacity,
)

MIB = 1 << 20
NO_LIMIT_V1 = 9223372036854771712


def write(folder: Path, files: dict[str, object]) -> None:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"{content}\n")


def version_2(folder: Path, own: str, files: dict[str, object]) -> QuotaReader:
    mount = str(folder / "cgroup fs").replace(" ", "\\040")
    write(folder, {"cgroup": f"0::{own}", "mountinfo": f"30 20 0:26 / {mount} ro shared:4 - cgroup2 cgroup2 rw"})
    write(folder / "cgroup fs", files)
    return QuotaReader(folder)


def version_1(folder: Path, own: str, root: str, files: dict[str, object], names: str) -> QuotaReader:
    groups = "".join(f"{number}:{name}:{own}\n" for number, name in enumerate(names.split(), start=1))
    mounts = "".join(f"31 20 0:27 {root} {folder}/{name} ro - cgroup cgroup rw,{name}\n" for name in names.split())
    write(folder, {"cgroup": f"{groups}0::/", "mountinfo": f"{mounts}32 20 0:28 / {folder}/v2 ro - cgroup2 none rw"})
    write(folder, files)
    return QuotaReader(folder)


def test_without_limits_the_capacity_is_the_machines(tmp_path: Path) -> None:
    unlimited = version_2(tmp_path / "2", "/", {"cpu.max": "max 100000", "memory.max": "max"})
    too_large = version_2(tmp_path / "large", "/", {"cpu.max": "999900000 100000", "memory.max": 1 << 60})
    files = {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 100000, "memory/memory.limit_in_bytes": NO_LIMIT_V1}
    old = version_1(tmp_path / "1", "/", "/", dict(files), "cpu memory")
    for reader in (unlimited, too_large, old, QuotaReader(tmp_path / "no-cgroups")):
        assert reader.read() == Quota()
    assert node_capacity(Quota()) == Capacity(allowed_cpus(), machine_memory_bytes())


def test_the_lowest_of_nested_limits_applies_and_its_group_counts_the_usage(tmp_path: Path) -> None:
    files = {
        "pod/cpu.max": "50000 100000",
        "pod/cpu.stat": "usage_usec 2500000\nuser_usec 1",
        "pod/memory.max": 512 * MIB,
        "pod/node/cpu.max": "75000 100000",
        "pod/node/memory.max": 256 * MIB,
        "pod/node/memory.current": 200 * MIB,
        "pod/node/memory.stat": f"anon 1\nactive_file {40 * MIB}\ninactive_file {100 * MIB}",
        "pod/node/daemon/memory.max": "max",
    }
    quota = version_2(tmp_path, "/pod/node/daemon", files).read()
    assert node_capacity(quota) == Capacity(0.5, 256 * MIB)
    assert (quota.cpu_seconds(), memory_use(quota)) == (2.5, (60 * MIB, 256 * MIB))


@pytest.mark.parametrize(("cpu", "accounting"), [("cpu,cpuacct", "cpu,cpuacct"), ("cpu", "cpuacct")])
def test_version_1_with_only_the_containers_group_mounted(tmp_path: Path, cpu: str, accounting: str) -> None:
    files = {
        f"{cpu}/cpu.cfs_quota_us": 40000,
        f"{cpu}/cpu.cfs_period_us": 50000,
        f"{accounting}/cpuacct.usage": 3_000_000_000,
        "memory/memory.limit_in_bytes": NO_LIMIT_V1,
        "memory/memory.usage_in_bytes": 90 * MIB,
        "memory/memory.stat": f"inactive_file 1\nhierarchical_memory_limit {300 * MIB}\ntotal_inactive_file {MIB}",
    }
    names = " ".join({cpu, accounting, "memory"})
    quota = version_1(tmp_path, "/docker/abc", "/docker/abc", files, names).read()
    assert node_capacity(quota) == Capacity(0.8, 300 * MIB)
    assert (quota.cpu_seconds(), quota.memory_used_bytes()) == (3.0, 89 * MIB)


def test_a_tiny_quota_still_fits_the_default_app_and_a_new_quota_is_noticed(tmp_path: Path) -> None:
    reader = version_2(tmp_path, "/", {"cpu.max": "10000 100000"})
    assert node_capacity(reader.read()).cpus == Resources().cpu
    write(tmp_path / "cgroup fs", {"cpu.max": "60000 100000"})
    assert node_capacity(reader.read()).cpus == 0.6


@pytest.mark.integration
def test_the_affinity_mask_limits_the_cpus() -> None:
    script = "from scheduler.runtimes.capacity import *; print(node_capacity(Quota()).cpus)"
    command = ["taskset", "-c", str(min(os.sched_getaffinity(0))), sys.executable, "-c", script]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "1.0\n"


def test_cpu_use_and_load_are_shares_of_the_quota(tmp_path: Path) -> None:
    now = 0.0
    quota = version_2(tmp_path, "/", {"cpu.max": "10000 100000", "cpu.stat": "usage_usec 7000000"}).read()
    use = CpuUse(lambda: now)
    assert (use.seconds(quota), use.load_percent(quota)) == ((0, 0), 0)
    now = 3000.0
    write(tmp_path / "cgroup fs", {"cpu.stat": "usage_usec 157000000"})
    assert use.seconds(quota) == pytest.approx((150, 300))
    assert use.load_percent(quota) == pytest.approx(50, abs=0.1)


@pytest.mark.parametrize(
    ("setting", "quota", "limit"),
    [(1024, 0, 1024), (1024, 8192, 1024), (1024, 512, 256), (1024, 256, 160), (400, 512, 400)],
)
def test_a_memory_quota_lowers_only_the_default_sql_limit(setting: int, quota: int, limit: int) -> None:
    found = Quota(memory_bytes=quota * MIB or None)
    assert sql_memory_bytes(NodeLimits(sql_memory_mib=setting), lambda: found) == limit * MIB


async def test_a_memory_quota_lowers_the_point_at_which_requests_are_refused() -> None:
    def headroom(quota_mib: int) -> Headroom:
        disk = DiskUse(0.0, 1 << 40, 0)
        return Headroom(NodeLimits(), lambda: 200 * MIB, lambda: disk, lambda kind, text: None, lambda: quota_mib * MIB)

    refusal = headroom(256).refusal()
    assert refusal is not None
    assert refusal.why == "200 MiB in use, the limit is 75% of the node's quota of 256 MiB"
    assert headroom(512).refusal() is None
