"""The part `replicated` of `bench.volumes`: file workloads in a replicated volume, beside a plain folder."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

from bench import volume_workloads
from bench.harness import Figure, Run, alternate
from bench.meshes import mesh, pid_of, scratch
from bench.processes import cpu_s, peak_mib, resident_mb
from bench.samples import NotMeasuredError, median
from daemon.config.home import Home
from scheduler.volumes.filesystem.probe import why_no_mount
from tests.e2e import notes_app
from tests.e2e.leftovers import members_in
from tests.e2e.replicated_volumes import APP, wait_for_copies

RATIO_TARGETS = {
    "SQLite commit, WAL, FULL": 2.5,
    "SQLite commit, rollback, FULL": 2.5,
    "cached SQLite read": 1.2,
    "read it cached": 1.2,
    "untar": 6.0,
}
IDLE_MB = 25.0
WORKLOAD_S_MAX = 900


def measure(run: Run) -> None:
    why = why_no_mount() if os.geteuid() == 0 else "joining the mount's namespace needs root"
    if why:
        run.skip(f"replicated: {why}")
        return
    with scratch() as folder, mesh(folder, 3) as nodes:
        notes_app.deploy(nodes.nodes[0], nodes.folder, APP, "replicate: true, size: 4Gi, snapshots: off")
        holders = wait_for_copies(nodes, 3)
        members = [pid for node in holders for pid in members_in(Path(node.home))]
        primary, standby = members[:2]
        run.figure(Figure("idle primary", resident_mb(primary), "MB", "resident", IDLE_MB))
        run.figure(Figure("idle standby", resident_mb(standby), "MB", "resident", IDLE_MB))
        mount_point = Home(holders[0].home).volumes / APP / "replicated"
        (volume,) = _seen_by(primary, mount_point).glob("data.*")
        volume_workloads.make_inputs(folder / "inputs")
        servers = [*members, *map(pid_of, holders)]
        for name in volume_workloads.WORKLOADS:
            run.note(name)
            sample = partial(_sample, name, primary, servers, folder / "inputs")
            sides = [partial(sample, mount_point / volume.name / "bench"), partial(sample, folder / "plain")]
            _report(run, name, *alternate(run.count, sides))
        run.figure(Figure("largest primary", peak_mib(primary), "MiB", "peak resident"))
        run.figure(Figure("largest standby", peak_mib(standby), "MiB", "peak resident"))


def _seen_by(pid: int, path: Path) -> Path:
    return Path(f"/proc/{pid}/root{path}")


def _sample(name: str, primary: int, servers: list[int], inputs: Path, folder: Path) -> tuple[float, float]:
    """Run a workload in a new folder. Return the time of one operation, and the servers' CPU time for the whole run."""
    _seen_by(primary, folder).mkdir()
    cpu_before = sum(map(cpu_s, servers))
    command = [sys.executable, "-P", volume_workloads.__file__, name, str(primary), folder, inputs]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WORKLOAD_S_MAX)
    if done.returncode:
        raise NotMeasuredError(f"{name} failed in {folder}: {done.stderr[-400:]}")
    used = sum(map(cpu_s, servers)) - cpu_before
    shutil.rmtree(_seen_by(primary, folder))
    os.sync()  # or the next sample would pay for this one's pages
    return float(done.stdout), used


def _report(run: Run, name: str, ours: list[tuple[float, float]], plain: list[tuple[float, float]]) -> None:
    plain_ms = [1000 * seconds for seconds, _ in plain]
    target = RATIO_TARGETS[name] * median(plain_ms) if name in RATIO_TARGETS else None
    ours_ms = [1000 * seconds for seconds, _ in ours]
    run.medians(name, ours_ms, unit="ms", target=target, peer=("a plain folder", plain_ms))
    run.medians(f"{name}: CPU of three members and daemons, whole run", [used for _, used in ours])
