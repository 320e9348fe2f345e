"""Folders that an app has closed even to its own user, who is the daemon's wherever that is not root.

Programs do so in good faith (Go makes its modules read-only), and a hostile one to hide what it writes (attack 39).
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path


def open_up(folder: str) -> None:
    """Make it its owner's again, and nobody else's; the folder itself, never one that a link leads to.

    Raises:
        OSError: It is none, or another user's.
    """
    fd = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        os.chmod(f"/proc/self/fd/{fd}", 0o700)  # noqa: PTH101 - the kernel changes no mode by such a descriptor itself
    finally:
        os.close(fd)


def remove_tree(folder: Path) -> None:
    """Remove a folder and all that is in it, as far as that is possible; follows no link."""
    shutil.rmtree(folder, ignore_errors=True)
    if not folder.is_dir() or folder.is_symlink():
        return
    waiting = [str(folder)]
    while waiting:
        place = waiting.pop()
        try:
            open_up(place)
            with os.scandir(place) as found:
                waiting += [entry.path for entry in found if entry.is_dir(follow_symlinks=False)]
        except OSError:
            continue  # another user's, or a failing disk's
    shutil.rmtree(folder, ignore_errors=True)
