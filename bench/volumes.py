"""The pause of a snapshot and the downtime of a move, for a volume of 200 MB and one of 2 GB, with their peak memory.

The volume is one SQLite database of random blobs, on a mesh of three nodes. Before each snapshot and each move the app
rewrites 50 MB, and a client adds a row every 20 ms throughout. Both figures are the longest time between two of its
acknowledged writes. Memory is the peak PSS of restic, the sandboxed worker and their supervisors, on all nodes
together, and the largest daemon's peak resident size. The peer for the pause is `cp` of the database, which a stopped
app would wait for. `--count` is the number of snapshots and of moves at each size.

Those volumes are plain folders. `replicated` stands for all other parts, which need root. They time SQLite, LMDB, git,
tar, a large file and Gitea in a volume with two standbys, in turn with a plain folder on the same disk, and measure the
disk space that 1 GB takes. Each of their rows is also printed on stderr when it ends.
"""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from bench import replicated_volumes
from bench.harness import Claim, Figure, Run, main
from bench.meshes import mesh, pid_of, scratch
from bench.processes import peak_mib, pss_mib
from bench.samples import NotMeasuredError
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_memory import descendants
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.notes_app import Writer, ask, deploy_plain

APP = "notes"
SIZES_MB = {"200MB": 200, "2GB": 2000}
REPLICATED = "replicated"
PARTS = (*SIZES_MB, REPLICATED, *replicated_volumes.PARTS)
CHANGED_MB = 50
PAUSE_S, DOWNTIME_S = 1.0, 10.0


def measure(run: Run) -> None:
    parts = run.parts or PARTS
    for name in (name for name in SIZES_MB if name in parts):
        with scratch() as folder, mesh(folder, 3) as nodes:
            _measure_size(run, nodes, name)
    if replicated := [name for name in replicated_volumes.PARTS if name in parts or REPLICATED in parts]:
        replicated_volumes.measure(run, replicated)


def _measure_size(run: Run, nodes: Cluster, name: str) -> None:
    node = nodes.nodes[0]
    deploy_plain(node, nodes.folder, APP, "size: 4Gi, snapshots: off", "resources: {cpu: 1, memory: 512Mi}\n")
    run.note(f"filling {name}")
    for first in range(0, SIZES_MB[name], CHANGED_MB):
        ask(node, APP, f"/write/{first}/{CHANGED_MB}", timeout=60)
    began = time.monotonic()
    _succeed(node, "snapshot")
    run.figure(Figure(f"first snapshot, {name}", time.monotonic() - began, "s", "one run"))
    copies = [_copy_s(nodes.folder) for _ in range(run.count)]
    for command, label, target in (("snapshot", "snapshot pause", PAUSE_S), ("move", "move downtime", DOWNTIME_S)):
        run.note(f"{label}, {name}")
        gaps, peaks = zip(*(_trial(nodes, command) for _ in range(run.count)), strict=True)
        run.medians(f"{label}, {name}", gaps, target=target, peer=("cp", copies) if command == "snapshot" else None)
        run.figure(Figure(f"{command} memory of the tools, {name}", max(peaks), "MiB", f"peak of {run.count}"))
    run.figure(Figure(f"largest daemon, {name}", max(map(peak_mib, map(pid_of, nodes.nodes))), "MiB", "peak resident"))


def _trial(nodes: Cluster, command: str) -> tuple[float, float]:
    """Run a command of `freecloud volumes`, and return the longest gap in the writes and the tools' peak memory."""
    node, peaks, done = nodes.nodes[0], [0.0], threading.Event()
    ask(node, APP, f"/write/0/{CHANGED_MB}", timeout=60)

    def sample() -> None:
        while not done.wait(0.2):
            peaks.append(_tools_mib(nodes.folder))

    sampler = threading.Thread(target=sample)
    with Writer(nodes, APP) as writer:
        writer.wait_for_more()
        sampler.start()
        try:
            _succeed(node, command)
        finally:
            done.set()
            sampler.join()
        writer.wait_for_more()
    writer.check(node)
    return max(later - earlier for earlier, later in pairwise(writer.acknowledged.values())), max(peaks)


def _succeed(node: Daemon, command: str) -> None:
    with node.begin("volumes", command, APP) as process:
        _, errors = process.communicate(timeout=1800)
    if process.returncode:
        raise NotMeasuredError(f"`volumes {command}` failed: {errors[-400:]}")


def _tools_mib(folder: Path) -> float:
    total = 0.0
    for pid in (int(path.name) for path in Path("/proc").glob("[0-9]*")):
        words = read_file(f"/proc/{pid}/cmdline").decode(errors="replace").split("\0")[-3:-1]
        if (
            len(words) == 2
            and words[0].endswith("shim.py")
            and words[1].startswith(str(folder))
            and "/.jobs/" in words[1]
        ):
            for each in (pid, *descendants(pid)):
                with suppress(NotMeasuredError):  # it has ended
                    total += pss_mib(each)
    return total


def _copy_s(folder: Path) -> float:
    (database,) = folder.glob(f"n*/volumes/{APP}/data.*/notes.db")
    began = time.monotonic()
    subprocess.run(["cp", "--reflink=never", database, folder / "copy"], check=True)
    took_s = time.monotonic() - began
    (folder / "copy").unlink()
    return took_s


CLAIM = Claim("volumes", __doc__, measure, smoke=3, full=3, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
