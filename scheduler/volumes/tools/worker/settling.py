"""Decides when a file's stamp can be trusted to reveal its next change.

The ctime, unlike the mtime, cannot be set back, but a change can still leave it as it was:

- A second write within the clock's resolution gets the same ctime.
- A write through `mmap` updates the ctime only if the page was clean. Flushing the file makes all pages clean.
- Some file systems, such as tmpfs, never update it for such a write.
- In a replicated volume, such a write updates it only when the page is written back. See `flush_mappings`.

A file is *settled* if its ctime was old, and it was flushed after that and before it was read. Stamps are compared
only for equality, so a clock that steps back makes files unsettled and hides no change.
"""

from __future__ import annotations

import ctypes
import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from scheduler.volumes.tools.worker.copying import next_data
from scheduler.volumes.tools.worker.tree import GONE, Entry, opened, walk

RECENT_NS = 2_000_000_000
FLUSHED_SINGLY_MAX = 100
"""For more files, the whole file system is flushed. That also waits for other programs' writes."""

TRACKS_MMAP = {0xEF53, 0x58465342, 0x9123683E, 0xF2F52010, 0x2FC12FC1, 0xCA451A4E, 0x794C7630}
"""The `statfs` types of ext2 to ext4, XFS, Btrfs, F2FS, ZFS, bcachefs and overlayfs."""

Stamps = dict[str, tuple[int, ...]]


def settle(root: str, changed: Mapping[str, Entry], scanned_ns: int, *, is_replicated: bool = False) -> set[str]:
    """Flush the changed files of a scan that began at `scanned_ns`, and return the paths that are now settled."""
    old = {path for path, entry in changed.items() if entry.ctime_ns < scanned_ns - RECENT_NS}
    files = {path for path in old if changed[path].is_file}
    if is_replicated:  # every part of a long `write` sets the ctime, and `flush_mappings` precedes the next scan
        return old
    if not tracks_mmap(root):
        return old - files
    if len(files) > FLUSHED_SINGLY_MAX:
        sync_file_system(root)
    for path in files:
        try:
            with opened(root, path, changed[path]) as descriptor:
                next_data(descriptor, 0)  # waits for a long `write`, which set the ctime when it began
                if len(files) <= FLUSHED_SINGLY_MAX:
                    os.fdatasync(descriptor)
        except OSError as error:
            if error.errno not in GONE:
                raise
            old.remove(path)
    return old


def flush_mappings(root: str) -> None:
    """Make the stamps in a replicated volume show all earlier writes through `mmap`.

    `syncfs` would not do, because some kernels return from it before the file server has got the pages.
    """
    for path, entry in walk(root):
        if entry.is_file and entry.size:
            try:
                with opened(root, path, entry) as descriptor:
                    os.fdatasync(descriptor)
            except OSError as error:
                if error.errno not in GONE:
                    raise


def sync_file_system(folder: str) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        os.fsync(descriptor)  # in a replicated volume, only this waits for a standby
    finally:
        os.close(descriptor)


def tracks_mmap(folder: str) -> bool:
    status = (ctypes.c_ulong * 32)()  # `struct statfs` begins with the type
    return not ctypes.CDLL(None).statfs(os.fsencode(folder), status) and status[0] & 0xFFFFFFFF in TRACKS_MMAP


def take_notes(state: str, key: str) -> dict[str, Stamps] | None:
    """Read the notes of the last snapshot and delete them, so that a run that is killed leaves none.

    Args:
        key: Must equal that of `write_notes`. It includes the boot id, because neither the notes nor the mirror are
            flushed.
    """
    path, notes = Path(state, "notes.json"), None
    with suppress(FileNotFoundError, ValueError, KeyError, TypeError, AttributeError):  # everything is read again
        stored: Any = json.loads(path.read_bytes())
        if stored["key"] == key:
            notes = {
                part: {name: tuple(each) for name, each in files.items()} for part, files in stored["parts"].items()
            }
    path.unlink(missing_ok=True)
    return notes


def write_notes(state: str, key: str, **parts: Stamps) -> None:
    Path(state, "notes.json").write_text(json.dumps({"key": key, "parts": parts}))
