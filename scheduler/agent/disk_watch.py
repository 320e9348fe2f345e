"""Checks a replica's disk usage against its limit, so that an app cannot fill the disk.

File system quotas are not available to every user, so the replica's folders are scanned. A replica over its limit is
stopped, and loses its caches, logs and temporary files. It does not start again while its data exceeds the limit.
Between two scans an app can exceed the limit by about one second of writes. RLIMIT_FSIZE bounds a process app's single
files at once.

On a trusted node, an app that states no limit has a soft one, which applies only while the disk is nearly full.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from scheduler.agent.replica_files import read_built
from scheduler.agent.tree_size import ENTRIES_MAX, measure

NOISE_BYTES = 1024 * 1024
"""While the file system's free space has changed by less, nobody can have written more: not worth a walk."""

WALK_AT_LEAST_EVERY_S = 60.0

WALK_SHARE_MAX = 0.02
"""Of one core, for all of these walks of one replica; a tree of a million files is walked rarely."""

LOW_SHARE, LOW_BYTES_MAX = 0.1, 2 << 30
"""A disk is nearly full when less than this share of it, and less than this many bytes, are free."""

LOW_INODES_SHARE = 0.05


@dataclass(slots=True)
class DiskWatch:
    """Measures the disk usage of a set of folders, scanning them as rarely as possible.

    Args:
        folders: The folders to measure. If the first is a copy of a build, the files that the build added do not count.
        limit_bytes: The limit on the folders' total size.
        processes: Returns the app's pids. Deleted files that these processes hold open count too.
        is_soft: Whether the limits apply only while the disk is nearly full.
        has_volumes: Whether the app has volumes. A deleted file may then be a volume's, such as a large one that is
            still being downloaded, so it counts only while the disk is nearly full, as the volumes' own sizes do.
    """

    folders: tuple[Path, ...]
    limit_bytes: int
    processes: Callable[[], Iterable[int]] = tuple
    entries_max: int = ENTRIES_MAX
    measure: Callable[[tuple[Path, ...], int], tuple[int, int]] | None = None  # replaces the function of that name
    is_soft: bool = False
    has_volumes: bool = False
    used_bytes: int | None = None  # as of the last `look`
    _was_low: bool = False
    _free_bytes: int = -1
    _walked_at: float = -1e9
    _walk_s: float = 0.0

    def is_due(self) -> bool:
        """Whether it is time to `look`; this costs one or two system calls."""
        if self.is_soft and not self._was_low and self._is_low():
            return True
        since_s = time.monotonic() - self._walked_at
        quiet = abs(self._free() - self._free_bytes) < NOISE_BYTES and since_s < WALK_AT_LEAST_EVERY_S
        return not quiet and since_s >= self._walk_s / WALK_SHARE_MAX

    def _free(self) -> int:
        status = os.statvfs(self.folders[0])
        return status.f_bavail * status.f_frsize

    def _is_low(self) -> bool:
        return is_disk_low(self.folders[0])

    def look(self) -> str | None:
        """None while it is well, else what is wrong, for people. It blocks: it belongs into a worker thread."""
        now, free_bytes = time.monotonic(), self._free()
        built = read_built(self.folders[0].parent)
        added_bytes, added_files = (built.added_bytes, built.added_files) if built is not None else (0, 0)
        used_bytes, entries = (self.measure or measure)(self.folders, self.entries_max + added_files)
        used_bytes, entries = used_bytes - added_bytes, entries - added_files
        if not self.has_volumes or self._is_low():
            used_bytes += removed_and_open(self.processes(), {folder.stat().st_dev for folder in self.folders})
        self._free_bytes, self._walked_at, self._walk_s = free_bytes, now, time.monotonic() - now
        self.used_bytes = max(0, used_bytes)
        self._was_low = self.is_soft and self._is_low()
        if self.is_soft and not self._was_low:
            return None
        when = " while the node's disk is nearly full" * self.is_soft
        if entries > self.entries_max:
            return f"file limit exceeded: more than {self.entries_max} files{when}"
        if used_bytes > self.limit_bytes:
            used, allowed = used_bytes >> 20, self.limit_bytes >> 20
            return f"disk limit exceeded: {used} MiB of disk used, {allowed} MiB allowed{when}"
        return None


def is_disk_low(path: Path) -> bool:
    """Return whether the disk of a path is nearly out of space or of inodes."""
    status = os.statvfs(path)
    low_bytes = min(LOW_BYTES_MAX, LOW_SHARE * status.f_blocks * status.f_frsize)
    return status.f_bavail * status.f_frsize < low_bytes or status.f_favail < LOW_INODES_SHARE * status.f_files


def removed_and_open(processes: Iterable[int], devices: Container[int]) -> int:
    """Bytes on these devices that belong to no folder any more, and are kept by these processes' descriptors."""
    found: dict[tuple[int, int], int] = {}
    for pid in processes:
        with suppress(OSError), os.scandir(f"/proc/{pid}/fd") as descriptors:
            for descriptor in descriptors:
                with suppress(OSError):  # closed since
                    if not os.readlink(descriptor).endswith(" (deleted)"):  # noqa: PTH115
                        continue  # a `stat` could be a request to the file server of a replicated volume
                    status = descriptor.stat()
                    if stat.S_ISREG(status.st_mode) and not status.st_nlink and status.st_dev in devices:
                        found[status.st_dev, status.st_ino] = status.st_blocks * 512
    return sum(found.values())
