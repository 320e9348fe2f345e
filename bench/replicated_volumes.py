"""The parts of `bench.volumes` that compare a replicated volume with a plain folder."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Collection
from functools import partial
from pathlib import Path

from bench import volume_gitea, volume_workloads
from bench.harness import Figure, Run, alternate, number
from bench.meshes import mesh, pid_of, scratch
from bench.processes import cpu_s, peak_mib, resident_mb
from bench.samples import NotMeasuredError, median
from daemon.config.home import Home
from scheduler.volumes.filesystem.probe import why_no_mount
from tests.e2e import notes_app
from tests.e2e.cluster import Cluster
from tests.e2e.leftovers import members_in
from tests.e2e.reference import commands
from tests.e2e.replicated_volumes import APP, wait_for_copies

GITEA, DISK = "gitea", "disk"
PARTS = (*volume_workloads.GROUPS, GITEA, DISK)
RATIO_TARGETS = {
    "SQLite commit, WAL, FULL": 2.5,
    "SQLite commit, rollback, FULL": 2.5,
    "cached SQLite read": 1.2,
    "read it cached": 1.2,
    "untar": 6.0,
    "Gitea push": 1.5,
    "Gitea page": 1.5,
}
IDLE_MB = 25.0
WORKLOAD_S_MAX = 900
QUIET_S, QUIET_CPU_S, QUIET_ATTEMPTS = 0.6, 0.06, 50
"""A standby applies frames up to 0.5 s after their commit."""
DISK_MB, MB_PER_REQUEST = 1000, 50


def measure(run: Run, parts: Collection[str]) -> None:
    why = why_no_mount() if os.geteuid() == 0 else "joining the mount's namespace needs root"
    if why:
        run.skip(f"replicated: {why}")
        return
    if groups := [name for name in volume_workloads.GROUPS if name in parts]:
        with scratch() as folder, mesh(folder, 3) as nodes:
            _measure_workloads(run, nodes, folder, groups)
    if GITEA in parts:
        with volume_gitea.two_servers() as servers:
            for name, operation in volume_gitea.OPERATIONS.items():
                sides = [partial(operation, server) for server in servers]
                _compare(run, name, *alternate(run.count * volume_gitea.SAMPLES_PER_COUNT, sides))
    if DISK in parts:
        with scratch() as folder, mesh(folder, 3) as nodes:
            _measure_disk(run, nodes)


def _measure_workloads(run: Run, nodes: Cluster, folder: Path, groups: list[str]) -> None:
    notes_app.deploy(nodes.nodes[0], nodes.folder, APP, "replicate: true, size: 4Gi, snapshots: off")
    holders = wait_for_copies(nodes, 3)
    members = [pid for node in holders for pid in members_in(Path(node.home))]
    primary, standby = members[:2]
    _add(run, Figure("idle primary", resident_mb(primary), "MB", "resident", IDLE_MB))
    _add(run, Figure("idle standby", resident_mb(standby), "MB", "resident", IDLE_MB))
    mount_point = Home(holders[0].home).volumes / APP / "replicated"
    (volume,) = _seen_by(primary, mount_point).glob("data.*")
    if volume_workloads.SMALL in groups:
        volume_workloads.make_inputs(folder / "inputs")
    servers = [*members, *map(pid_of, holders)]
    for name in (name for group in groups for name in volume_workloads.GROUPS[group]):
        sample = partial(_sample, name, primary, folder / "inputs")
        sides = [partial(sample, mount_point / volume.name / "bench", servers), partial(sample, folder / "plain", [])]
        ours, plain = alternate(run.count, sides)
        _compare(run, name, [seconds for seconds, _ in ours], [seconds for seconds, _ in plain])
        run.medians(f"{name}: CPU of three members and daemons, whole run", [used for _, used in ours])
    _add(run, Figure("largest primary", peak_mib(primary), "MiB", "peak resident"))
    _add(run, Figure("largest standby", peak_mib(standby), "MiB", "peak resident"))


def _seen_by(pid: int, path: Path) -> Path:
    return Path(f"/proc/{pid}/root{path}")


def _sample(name: str, primary: int, inputs: Path, folder: Path, servers: list[int]) -> tuple[float, float]:
    """Run a workload in a new folder. Return the time of one operation, and the servers' CPU time for the whole run."""
    _seen_by(primary, folder).mkdir()
    cpu_before = sum(map(cpu_s, servers))
    command = [sys.executable, "-P", volume_workloads.__file__, name, str(primary), str(folder), str(inputs)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WORKLOAD_S_MAX)
    if done.returncode:
        raise NotMeasuredError(f"{name} failed in {folder}: {done.stderr[-400:]}")
    used = _cpu_s_when_quiet(servers) - cpu_before
    shutil.rmtree(_seen_by(primary, folder))
    _cpu_s_when_quiet(servers)
    os.sync()  # or the next sample would pay for this one's pages
    return float(done.stdout), used


def _cpu_s_when_quiet(servers: list[int]) -> float:
    """Wait until the standbys have done their share, which would otherwise slow the next sample."""
    if not servers:
        return 0.0
    used = sum(map(cpu_s, servers))
    for _ in range(QUIET_ATTEMPTS):
        time.sleep(QUIET_S)
        before, used = used, sum(map(cpu_s, servers))
        if used - before <= QUIET_CPU_S:
            return used
    raise NotMeasuredError(f"the members and daemons were still busy after {QUIET_ATTEMPTS * QUIET_S:.0f} s")


def _measure_disk(run: Run, nodes: Cluster) -> None:
    """Store incompressible data, and take one snapshot of it."""
    node = nodes.nodes[0]
    empty = _gigabytes(nodes.folder)
    notes_app.deploy(node, nodes.folder, APP, "replicate: true, size: 4Gi, snapshots: off")
    holders = wait_for_copies(nodes, 3)
    for first in range(0, DISK_MB, MB_PER_REQUEST):
        notes_app.ask(node, APP, f"/files/{first}/{MB_PER_REQUEST}", timeout=60)
    servers = [*members_in(nodes.folder), *map(pid_of, holders)]
    _cpu_s_when_quiet(servers)
    _add(run, Figure("disk of 1 GB on three nodes", _gigabytes(nodes.folder) - empty, "GB", "without a snapshot"))
    commands.run(node, "volumes", "snapshot", APP)
    _cpu_s_when_quiet(servers)
    _add(run, Figure("disk of 1 GB and its snapshot", _gigabytes(nodes.folder) - empty, "GB", "on three nodes"))


def _gigabytes(folder: Path) -> float:
    """Return the allocated size of a folder, in which files may vanish meanwhile."""
    done = subprocess.run(["du", "-sk", folder], capture_output=True, text=True)
    return int(done.stdout.split()[0]) * 1024 / 1e9


def _compare(run: Run, name: str, ours_s: list[float], plain_s: list[float]) -> None:
    ours_ms, plain_ms = ([1000 * seconds for seconds in side] for side in (ours_s, plain_s))
    target = RATIO_TARGETS[name] * median(plain_ms) if name in RATIO_TARGETS else None
    run.medians(name, ours_ms, unit="ms", target=target, peer=("a plain folder", plain_ms))
    run.note(f"{name}: {number(median(ours_ms))} ms, {run.report.figures[-1].beside()}")


def _add(run: Run, figure: Figure) -> None:
    run.figure(figure)
    run.note(f"{figure.name}: {number(figure.value)} {figure.unit}")
