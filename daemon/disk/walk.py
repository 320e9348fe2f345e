"""A program that adds up the disk blocks of a directory by label. It imports only the standard library.

It reads a request from stdin and writes the result to stdout, both in JSON. It opens no file, follows no link, and
enters no mount point below the top level, so it never reaches a shared folder or a container's root. `du` cannot
divide a tree among labels, nor stop at a bind mount.
"""

from __future__ import annotations

import errno
import json
import os
import re
import stat
import sys
import time
from collections import Counter
from collections.abc import Collection, Mapping

DEPTH_MAX = 256
LINKED_MAX = 500_000
"""Files with further hard links that are remembered at a time, in about 100 MB."""

DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
REPLACED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


class LimitError(Exception):
    """The walk has reached a limit, which the text names."""


class Walk:
    """One pass over a directory.

    Args:
        labels: By path, relative to the directory, whose own is "". `*` stands for any one name, and a final `*` for
            any rest of a name. An entry without a label has that of its parent.
        last: Labels whose paths may be deleted. A file counts for one of them only if it has no link under another.
        mounts: The relative paths of the mount points.
    """

    def __init__(
        self, labels: Mapping[str, str], last: Collection[str], mounts: Collection[str], limit_s: float
    ) -> None:
        self._exact = {path: label for path, label in labels.items() if "*" not in path}
        self._patterns = [
            (re.compile(re.escape(path).replace(r"\*", "[^/]*")), label)
            for path, label in labels.items()
            if "*" in path
        ]
        self._labelled_depth = max(path.count("/") for path in labels)
        self._last, self._mounts = last, mounts
        self._limit_s, self._deadline = limit_s, time.monotonic() + limit_s
        self._linked: dict[tuple[int, int], tuple[str, int]] = {}  # the label, and the links that were not seen yet
        self.sizes: Counter[str] = Counter()
        self.problem = ""

    def run(self, root: str) -> None:
        descriptor = os.open(root, DIRECTORY & ~os.O_NOFOLLOW)
        try:
            self._count(os.fstat(descriptor), self._exact[""])
            self._read(descriptor, "", self._exact[""], 0)
        except LimitError as error:
            self.problem = str(error)
        finally:
            os.close(descriptor)

    def _read(self, descriptor: int, prefix: str, inherited: str, depth: int) -> None:
        with os.scandir(descriptor) as entries:
            for entry in entries:
                if time.monotonic() > self._deadline:
                    raise LimitError(f"measuring stopped after {self._limit_s:g} s")
                path = prefix + entry.name
                if depth and path in self._mounts:
                    continue
                label = self._label(path, inherited) if depth <= self._labelled_depth else inherited
                try:
                    status = entry.stat(follow_symlinks=False)
                    self._count(status, label)
                    if stat.S_ISDIR(status.st_mode):
                        self._enter(descriptor, entry.name, path, label, depth + 1)
                except OSError as error:
                    is_of_fsck = path == "lost+found" and error.errno == errno.EACCES  # at the top of a data disk
                    if error.errno not in REPLACED and not is_of_fsck:
                        self.problem = f"cannot read {path[:200]!r}: {error.strerror}"

    def _enter(self, parent: int, name: str, path: str, label: str, depth: int) -> None:
        if depth > DEPTH_MAX:
            raise OSError(errno.ENAMETOOLONG, f"it is more than {DEPTH_MAX} levels deep")
        descriptor = os.open(name, DIRECTORY, dir_fd=parent)
        try:
            self._read(descriptor, f"{path}/", label, depth)
        finally:
            os.close(descriptor)

    def _label(self, path: str, inherited: str) -> str:
        matches = (label for pattern, label in self._patterns if pattern.fullmatch(path))
        return self._exact.get(path) or next(matches, inherited)

    def _count(self, status: os.stat_result, label: str) -> None:
        size_bytes, key = status.st_blocks * 512, (status.st_dev, status.st_ino)
        if status.st_nlink < 2 or stat.S_ISDIR(status.st_mode):
            self.sizes[label] += size_bytes
            return
        owner, unseen = self._linked.pop(key, ("", status.st_nlink))
        if not owner:
            self.sizes[owner := label] += size_bytes
        elif owner in self._last and label not in self._last:
            self.sizes[owner] -= size_bytes
            self.sizes[owner := label] += size_bytes
        if unseen > 1:
            self._linked[key] = owner, unseen - 1
        if len(self._linked) > LINKED_MAX:
            raise LimitError(f"measuring stopped after {LINKED_MAX:,} files with hard links")


def mount_table() -> dict[str, str]:
    """Return the type of the file system at each mount point."""
    table = {}
    with open("/proc/self/mountinfo", "rb") as file:  # noqa: PTH123
        for line in file:
            place = re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), line.split(b" ")[4])
            table[os.fsdecode(place)] = os.fsdecode(line.partition(b" - ")[2].split(b" ")[0])
    return table


def mounts_below(root: str) -> set[str]:
    """Return the relative paths of the mount points in a directory. A bind mount need not have a device of its own."""
    prefix = os.path.realpath(root).rstrip("/") + "/"
    return {path.removeprefix(prefix) for path in mount_table() if path.startswith(prefix)}


def main() -> None:
    request = json.load(sys.stdin)
    os.nice(10)
    walk = Walk(request["labels"], request["last"], mounts_below(request["root"]), request["limit_s"])
    walk.run(request["root"])
    json.dump({"sizes": walk.sizes, "problem": walk.problem}, sys.stdout)


if __name__ == "__main__":
    main()
