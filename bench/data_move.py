"""Times `freecloud disk move` of a running node beside `cp -a` and `rsync -aHSX`. Run it as root.

    python -m bench.data_move [--large-gib 2] [--small-files 100000]

The target is ext4 on a loop device. Each run ends with its data on that disk, and starts with the source uncached.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import time
from pathlib import Path

from bench.meshes import scratch
from daemon.config.home import Home
from mesh.errors import FreecloudError
from mesh.loop.linux_calls import sync_file_system
from tests.e2e.cluster import Daemon, cluster
from tests.e2e.mounts import PowerDisk

LARGE_BYTES, SMALL_BYTES = 64 << 20, 2000


def _fill(tree: Path, count: int, size_bytes: int) -> None:
    for number in range(count):
        (folder := tree / str(number // 500)).mkdir(parents=True, exist_ok=True)
        (folder / str(number)).write_bytes(os.urandom(size_bytes))


def _forget(tree: Path) -> None:
    sync_file_system(tree)
    for path in tree.glob("*/*"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _time_move(node: Daemon, directory: Path) -> tuple[float, float]:
    """Return the seconds of the whole move, and of the longest gap between two answers of the node."""
    began = answered = time.monotonic()
    stopped_s = 0.0
    with node.begin("disk", "move", str(directory)) as command:
        while command.poll() is None:
            try:
                node.status()
            except FreecloudError:
                pass  # the next answer ends the gap
            else:
                stopped_s, answered = max(stopped_s, time.monotonic() - answered), time.monotonic()
            time.sleep(0.1)
        if command.returncode:
            raise SystemExit(command.communicate()[1])
    return time.monotonic() - began, max(stopped_s, time.monotonic() - answered)


def _compare(count: int, size_bytes: int) -> None:
    with scratch() as folder:
        disk = PowerDisk(folder / "disk")
        disk.make(2 * count * size_bytes + count * 32768 + (2 << 30))
        try:
            with cluster(folder / "mesh") as mesh:
                (node,) = mesh.start(1)
                _fill(tree := Home(node.home).volumes / ".tree", count, size_bytes)
                print(f"{count} files of {size_bytes} bytes")
                for command in (("cp", "-a"), ("rsync", "-aHSX")):
                    _forget(tree)
                    began = time.monotonic()
                    subprocess.run([*command, tree, disk.folder], check=True)
                    sync_file_system(disk.folder)
                    print(f"  {' '.join(command)}: {time.monotonic() - began:.1f} s")
                    shutil.rmtree(disk.folder / tree.name)
                _forget(tree)
                whole_s, stopped_s = _time_move(node, disk.folder)
                print(f"  disk move: {whole_s:.1f} s, of which the node was stopped for {stopped_s:.1f} s")
        finally:
            disk.remove()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--large-gib", type=int, default=2)
    parser.add_argument("--small-files", type=int, default=100_000)
    options = parser.parse_args()
    _compare((options.large_gib << 30) // LARGE_BYTES, LARGE_BYTES)
    _compare(options.small_files, SMALL_BYTES)


if __name__ == "__main__":
    main()
