"""Opening and removing folders whose owner permissions an app has revoked.

A daemon that is not root shares the app's user, so such a folder locks the daemon out too. Ordinary programs do this
(Go makes its modules read-only), and a hostile app could do it to hide its disk usage.
"""

from __future__ import annotations

import os
import secrets
import shutil
from contextlib import suppress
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
    with suppress(RecursionError):
        shutil.rmtree(folder, ignore_errors=True)
    if not folder.is_dir() or folder.is_symlink():
        return
    # What remains is closed or nested too deeply: open every directory, and move it to the top.
    waiting = [folder]
    while waiting:
        place = waiting.pop()
        with suppress(OSError):  # another user's, or a failing disk's
            open_up(str(place))
            with os.scandir(place) as found:
                below = [Path(entry.path) for entry in found if entry.is_dir(follow_symlinks=False)]
            for path in below:
                with suppress(OSError):
                    open_up(str(path))
                    waiting.append(path.rename(folder / secrets.token_hex(8)))
    with suppress(RecursionError):
        shutil.rmtree(folder, ignore_errors=True)
