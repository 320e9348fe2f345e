"""Claim: after all three nodes of the reference mesh lose power, every program answers again within 2 minutes.

The mesh is that of tests/e2e/reference, and `--only` chooses among its programs. The set-up time runs from the start of
the first node until every program answers and the first backup is complete. It is reported only if the package cache
had every file, so run the benchmark twice on a new machine.

The mesh then rests for half of `--count` seconds, and is watched for `--count` seconds without requests. The full size
outlasts the SQL process's idle limit, and covers one round of volume snapshots but no backup. The Django worker keeps
polling its table. Memory is the PSS at the end. CPU time and written bytes come from /proc/PID, include children that
have ended, and are summed over the nodes. Writes are extrapolated to a day. The kernel's count for a process leaves out
the file system's journal, so the writes of the whole device are reported too; those include other processes' writes.

A power cut kills every process of the nodes with SIGKILL, and keeps the page cache. The time runs from starting the
nodes until all apps are healthy and each client has signed in and read back a mark that it wrote just before the cut.
"""

from __future__ import annotations

import os
import re
import signal
import sys
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from bench.harness import Claim, Figure, Run, main
from bench.idle import MB_A_MIB
from bench.meshes import pid_of, scratch, unmeasured
from bench.processes import PROC, Part, cpu_s, processes, pss_mib, resident_mb, tree
from bench.samples import NotMeasuredError
from tests.e2e import isolation, postgres_clients
from tests.e2e.cluster import TASK_FAILURES, Cluster
from tests.e2e.reference import PROGRAMS, ReferenceMesh, missing, reference_mesh

TARGET_S = 120.0
FULL_S = 900
FULL_CUTS = 3
DAY_S = 24 * 3600
SECTOR_BYTES = 512

DAEMONS, SHIMS, POSTGRES, APPS = "daemons and their children", "shims and sandboxes", "PostgreSQL", "apps"
OWN = (DAEMONS, SHIMS, POSTGRES)
SANDBOXES = ("bwrap", "runc", "slirp4netns")


@dataclass(slots=True)
class Totals:
    """The counters of a group of processes."""

    memory_mb: float = 0.0
    cpu_s: float = 0.0
    written_bytes: int = 0


def measure(run: Run) -> None:
    # A shell's background job ignores SIGINT, as would its children. The clients stop `freecloud proxy` with it.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if isolation.can_be_apart():
        isolation.move_apart()
    if why := missing(run.parts):
        raise NotMeasuredError(why)
    run.note(f"setting up {', '.join(run.parts)}")
    began = time.monotonic()
    with unmeasured(), scratch() as folder, reference_mesh(folder, run.parts) as mesh:
        if mesh.cache.downloads:
            run.skip(f"time to set up: the package cache lacked {len(mesh.cache.downloads)} files; run it again")
        else:
            basis = f"{len(run.parts)} of {len(PROGRAMS)} programs, from cached downloads"
            run.figure(Figure("time to set up", time.monotonic() - began, "s", basis))
        _measure_idle(run, mesh.cluster)
        times = [_recovery_s(run, mesh, f"cut{number}") for number in range(FULL_CUTS if run.count >= FULL_S else 1)]
        name = "all nodes lose power, until everything answers"
        run.figure(Figure(name, max(times), "s", f"worst of {len(times)}", TARGET_S))
    if TASK_FAILURES:
        raise NotMeasuredError(f"a node's background task failed: {TASK_FAILURES[0]}")


def _recovery_s(run: Run, mesh: ReferenceMesh, mark: str) -> float:
    mesh.write_all(mark)
    mesh.cut_power()
    began = time.monotonic()
    mesh.power_on()
    mesh.wait_until_all_answer(mark)
    took_s = time.monotonic() - began
    run.note(f"everything answered {took_s:.0f} s after a power cut")
    return took_s


def _measure_idle(run: Run, cluster: Cluster) -> None:
    run.note(f"resting for {run.count / 2:g} s, then watching for {run.count} s")
    time.sleep(run.count / 2)
    os.sync()
    groups, device_before, began = _groups(cluster), device_bytes(cluster.folder), time.monotonic()
    before = _totals(groups)
    time.sleep(run.count)
    os.sync()
    later, device_after, elapsed_s = _groups(cluster), device_bytes(cluster.folder), time.monotonic() - began
    after = _totals(later)
    if ended := groups[SHIMS] - later[SHIMS]:  # an app's whole life would count as its shim's
        run.skip(f"idle figures: {len(ended)} shims or sandboxes ended while the mesh was watched")
        return
    basis, per_day = f"sum of {len(cluster.nodes)} nodes, {elapsed_s:.0f} s idle", DAY_S / elapsed_s / 1e6
    has_device = device_before is not None and device_after is not None
    for label, members in (("the mesh's own", OWN), *((name, (name,)) for name in (*OWN, APPS))):
        memory_mb = sum(after[name].memory_mb for name in members)
        spent_s = sum(after[name].cpu_s - before[name].cpu_s for name in members)
        written = sum(after[name].written_bytes - before[name].written_bytes for name in members)
        run.figure(Figure(f"memory, {label}", memory_mb, "MB", f"PSS, {basis}"))
        run.figure(Figure(f"CPU, {label}", 100 * spent_s / elapsed_s, "% of a core", basis))
        if has_device:
            run.figure(Figure(f"disk writes, {label}", written * per_day, "MB a day", f"{basis}, extrapolated"))
    largest = max(resident_mb(pid_of(node)) for node in cluster.nodes)
    run.figure(Figure("resident memory, the largest daemon", largest, "MB", "without its children"))
    if has_device:
        written_mb = (device_after - device_before) * per_day
        run.figure(Figure("disk writes, the whole device", written_mb, "MB a day", "all processes, extrapolated"))
    else:
        run.skip(f"disk writes: {cluster.folder} is not on a block device; set TMPDIR")


def _groups(cluster: Cluster) -> dict[str, set[int]]:
    """Return the processes of all nodes, by group."""
    everything, groups = processes(), defaultdict(set)
    for node in cluster.nodes:
        server = postgres_clients.processes_of(node)
        for pid, part in tree(everything, pid_of(node), node.home).items():
            program = Path(next(iter(everything[pid].words), "")).name
            if pid in server:
                groups[POSTGRES].add(pid)
            elif part is Part.DAEMON:
                groups[DAEMONS].add(pid)
            else:
                groups[SHIMS if part is Part.SHIM or program in SANDBOXES else APPS].add(pid)
    return groups


def _totals(groups: dict[str, set[int]]) -> dict[str, Totals]:
    totals = {name: Totals() for name in (*OWN, APPS)}
    for name, total in totals.items():
        for pid in groups[name]:
            with suppress(NotMeasuredError, FileNotFoundError, ProcessLookupError):  # its parent has its counts now
                total.cpu_s += cpu_s(pid)
                total.written_bytes += _written_bytes(pid)
                total.memory_mb += pss_mib(pid) * MB_A_MIB
    return totals


def _written_bytes(pid: int) -> int:
    """Return the bytes that a process and its reaped children have dirtied, less those deleted before a write-back."""
    counts = dict(re.findall(r"(\w+): (\d+)", (PROC / f"{pid}/io").read_text()))
    return int(counts["write_bytes"]) - int(counts["cancelled_write_bytes"])


def device_bytes(folder: Path) -> int | None:
    """Return the bytes written so far to the block device of a folder; None if it has none."""
    device = folder.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[6]) * SECTOR_BYTES if counters.exists() else None


CLAIM = Claim("reference", __doc__ or "", measure, smoke=20, full=FULL_S, parts=PROGRAMS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
