"""Claim: after 1% of the data has changed, a second incremental backup adds under 3% to the destination.

One node holds photos of 2 to 6 MB that do not compress: a tenth of `--count` MB in the parts `files` and `volume`, and
all of it in the part `large`, as files. Every hundredth photo is then replaced by one of another size. Scattered
changes cost more than new photos in one place, because restic stores the chunks on both sides of each change again.
The part `small` shows that with files of 20 to 60 KB in a volume, and has no target. Memory is the sum of the peaks
of the command and restic.
"""

from __future__ import annotations

import os
import random
import resource
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from bench.harness import Claim, Figure, Run, main
from bench.meshes import mesh, pid_of, scratch, unmeasured
from bench.object_stores import MIB, peak_mib
from bench.processes import cpu_s
from bench.samples import NotMeasuredError
from cli.backup.passphrase import VARIABLE
from scheduler.runtimes.shim_memory import descendants
from tests.acceptance.test_backup_volumes import deploy
from tests.e2e.cluster import Daemon
from tests.e2e.groups import put
from tests.tools import restic

MB = 1_000_000
FULL_MB = 10_000
ADDED_PERCENT_MAX = 3.0
FILES_MIN = 200
"""With fewer, the chunks beside one change outweigh 1% of the data."""
PHOTO_BYTES, SMALL_BYTES = (2 * MB, 6 * MB), (20_000, 60_000)
SAMPLE_S = 0.1


def measure(run: Run) -> None:
    os.environ["PATH"] += f"{os.pathsep}{restic.FOLDER}"
    for part in run.parts:
        size_mb = {"large": run.count, "small": run.count / 100}.get(part, run.count / 10)
        is_volume = part in ("volume", "small")
        with scratch() as folder, mesh(folder, 1) as cluster, unmeasured():
            if shutil.disk_usage(folder).free < (needed_mb := (4.4 if is_volume else 2.2) * size_mb) * MB:
                raise NotMeasuredError(f"the part {part} needs {needed_mb:.0f} MB of disk space")
            (node := cluster.nodes[0]).environment[VARIABLE] = "a passphrase for the benchmark"
            store = _volume(node, folder) if is_volume else _bucket(node)
            _two_backups(
                run, f"{part}, {size_mb:g} MB", node, folder / "disk", store, size_mb, is_small=part == "small"
            )


def _bucket(node: Daemon) -> Callable[[str, bytes], object]:
    node.client.call("PUT", "/v1/buckets/photos")
    return partial(put, node, "photos")


def _volume(node: Daemon, folder: Path) -> Callable[[str, bytes], object]:
    with tempfile.TemporaryDirectory(dir=folder) as source:
        deploy(node, Path(source), "photos")  # type: ignore[no-untyped-call]
    volume = next(node.home.rglob("found")).parent
    return lambda name, content: (volume / name).write_bytes(content)


def _two_backups(
    run: Run, name: str, node: Daemon, disk: Path, store: Callable[[str, bytes], object], size_mb: float, is_small: bool
) -> None:
    choose, (least, most) = random.Random(1), SMALL_BYTES if is_small else PHOTO_BYTES
    count = max(2, round(2 * size_mb * MB / (least + most)))

    sizes = [choose.randint(least, most) for _ in range(count)]
    run.note(f"{name}: writing {count} files")
    for number, size_bytes in enumerate(sizes):
        store(f"{number:06}.jpg", os.urandom(size_bytes))
    disk.mkdir()
    _step(run, f"{name}, first backup", node, "create", str(disk), "--incremental")
    before = _used(disk)
    for number in (replaced := range(min(25, count - 1), count, 100)):
        store(f"{number:06}.jpg", os.urandom(sum(sizes) // 100 // len(replaced)))
    _step(run, f"{name}, second backup", node, "create", str(disk), "--incremental")
    basis, has_target = f"1% changed, in {len(replaced)} files", count >= FILES_MIN and not is_small
    added, target = 100 * (_used(disk) - before) / before, ADDED_PERCENT_MAX if has_target else None
    run.figure(Figure(f"{name}, added by the second backup", added, "%", basis, target, counted=True))
    _step(run, f"{name}, verify", node, "verify", str(disk))


def _used(disk: Path) -> int:
    return sum(path.stat().st_size for path in disk.rglob("*") if path.is_file())


def _step(run: Run, name: str, node: Daemon, *words: str) -> None:
    run.note(name)
    peaks: dict[int, float] = {}
    peak_mb, began, cpu_before = 0.0, time.perf_counter(), (_children_cpu_s(), cpu_s(pid_of(node)))
    with node.begin("backup", *words) as command:
        assert command.stderr is not None
        os.set_blocking(command.stderr.fileno(), False)
        errors = b""
        while command.poll() is None:
            with suppress(OSError, IndexError):  # a process has just ended
                peaks = {pid: peak_mib(pid) for pid in {command.pid, *descendants(command.pid)}}
            peak_mb = max(peak_mb, sum(peaks.values()) * MIB / MB)
            time.sleep(SAMPLE_S)
            with suppress(BlockingIOError):
                errors = (errors + os.read(command.stderr.fileno(), 65536))[-600:]
    if command.returncode:
        raise NotMeasuredError(f"{name} failed: {errors.decode(errors='replace').strip()}")
    run.figure(Figure(name, time.perf_counter() - began, "s", "one run"))
    run.figure(Figure(f"{name}, CPU of the command and restic", _children_cpu_s() - cpu_before[0], "s", "one run"))
    run.figure(Figure(f"{name}, CPU of the node", cpu_s(pid_of(node)) - cpu_before[1], "s", "one run"))
    run.figure(Figure(f"{name}, peak RSS of the command and restic", peak_mb, "MB", "one run"))


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


PARTS = ("files", "volume", "small", "large")
CLAIM = Claim("incremental_backup", __doc__ or "", measure, smoke=40, full=FULL_MB, realtime=False, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
