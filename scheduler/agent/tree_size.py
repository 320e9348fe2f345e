"""Measures the disk space of folders that an app can change. It blocks."""

from __future__ import annotations

import os
import stat
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from scheduler.agent.closed_folders import open_up

ENTRIES_MAX = 200_000
"""Files and folders of one replica; more is a flood of another kind."""


def measure(
    folders: tuple[Path, ...], entries_max: int = ENTRIES_MAX, *, skips_shared: bool = False
) -> tuple[int, int]:
    """Bytes on disk and entries below these folders, following no link; stops early when there are far too many.

    Args:
        skips_shared: Count a file with several names once, and only if all of them are in these folders. One that is
            linked from a `writes` volume counts against that volume's size.
    """
    names: Counter[int] = Counter()  # by inode
    used_bytes = entries = 0
    waiting = [str(folder) for folder in folders]
    while waiting and entries <= entries_max:
        try:
            with _look_into(waiting.pop()) as found:
                for entry in found:
                    with suppress(FileNotFoundError):  # the app removed it meanwhile
                        status = entry.stat(follow_symlinks=False)
                        if stat.S_ISDIR(status.st_mode):
                            waiting.append(entry.path)
                        elif skips_shared and status.st_nlink > 1:
                            names[status.st_ino] += 1
                            if names[status.st_ino] < status.st_nlink:
                                continue
                        entries += 1
                        used_bytes += status.st_blocks * 512
        except OSError:
            continue  # the app removed it meanwhile
    return used_bytes, entries


def _look_into(folder: str) -> AbstractContextManager[Iterator[os.DirEntry[str]]]:
    """Also where the app has closed it, to itself and so to us."""
    try:
        return os.scandir(folder)
    except PermissionError:
        open_up(folder)
        return os.scandir(folder)
