"""The on-disk layout of chunk files: 256 folders, selected by the first byte of the chunk's name (its hash).

    3f/3f…                 a chunk of generation 0, named by its hash in hexadecimal, so `b3sum` can verify it
    3f/3f….1a              the same chunk at generation 26
    3f/3f….damaged         a copy that failed verification, kept until a good copy arrives
    3f/3f….new             a write in progress; after a crash it may be complete

The generation is a counter that protects a chunk that was stored again from a stale deletion. It is part of the file
name because it must change atomically, survive the loss of the index and need no extra write.
"""

from __future__ import annotations

import os
import re
import threading
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Protocol

from consensus.log.disk import Disk, RealDisk, disk_failure

FOLDERS = 256
DAMAGED = ".damaged"
TEMPORARY = ".new"
_FOLDER = re.compile(r"[0-9a-f]{2}")
_ALL = tuple(f"{number:02x}" for number in range(FOLDERS))
_FILE = re.compile(r"([0-9a-f]{64})(?:\.([0-9a-f]{1,16}))?")


class ChunkFolders(Protocol):
    """The interface to the directories that hold a node's chunk files. The test simulator keeps them in memory."""

    def existing(self) -> tuple[str, ...]:
        """Return the sorted names of the folders that exist."""

    def folder(self, name: str) -> Disk:
        """Return a folder, creating it if necessary. Any thread may call this."""

    def free_bytes(self) -> int:
        """Return the free space that all folders share."""


class RealFolders:
    """Chunk folders on the host's file system.

    The first chunk creates all 256 folders with one fsync. Creating them on demand would cost one fsync each.

    Args:
        root: Created durably if it is missing. Its parent must exist.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._disk = RealDisk(root)
        self._folders: dict[str, Disk] = {}
        self._making = threading.Lock()
        self._are_made = False
        if self.existing():
            self._make_all()  # now, because a reader may be unable to wait for the disk

    def existing(self) -> tuple[str, ...]:
        if self._are_made:
            return _ALL
        try:
            with os.scandir(self._root) as entries:
                return tuple(sorted(entry.name for entry in entries if _FOLDER.fullmatch(entry.name)))
        except OSError as error:
            raise disk_failure(error, "list", str(self._root)) from error

    def folder(self, name: str) -> Disk:
        known = self._folders.get(name)
        if known is None:
            is_for_chunks = _FOLDER.fullmatch(name) is not None
            if is_for_chunks:
                self._make_all()
            known = self._folders.setdefault(name, RealDisk(self._root / name, exists=is_for_chunks))
        return known

    def _make_all(self) -> None:
        with self._making:
            if self._are_made:
                return
            for name in sorted(set(_ALL).difference(self.existing())):
                try:
                    (self._root / name).mkdir(mode=0o700)
                except OSError as error:
                    raise disk_failure(error, "create directory", str(self._root / name)) from error
            self._disk.sync_folder()
            self._are_made = True

    def free_bytes(self) -> int:
        return self._disk.free_bytes()


def folder_name(name: bytes) -> str:
    return name[:1].hex()


def file_name(name: bytes, generation: int) -> str:
    return f"{name.hex()}.{generation:x}" if generation else name.hex()


def generations(files: Iterable[str]) -> dict[bytes, list[int]]:
    """Map each chunk among these files to its ascending generations. There is one, unless an index was wrong."""
    found: dict[bytes, list[int]] = {}
    for file in files:
        if parsed := _FILE.fullmatch(file):
            found.setdefault(bytes.fromhex(parsed[1]), []).append(int(parsed[2] or "0", 16))
    for several in found.values():
        several.sort()
    return found


def leftovers(files: Iterable[str], chunks: Collection[bytes]) -> Iterator[str]:
    """Yield the damaged copies among these files that a good copy has replaced."""
    for file in files:
        if file.endswith(DAMAGED) and generations((file.removesuffix(DAMAGED),)).keys() & set(chunks):
            yield file
