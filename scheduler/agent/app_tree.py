"""Lists and changes a directory tree that an app can change at the same time. It blocks, and follows no link.

Paths are strings relative to the root, because `pathlib` would multiply the time of a walk.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from scheduler.agent.closed_folders import open_up

GONE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
"""The errors for a path that was removed, or that leads through a link or a file."""

_HANDLE = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def join(folder: str, path: str) -> str:
    return path if folder == "." else f"{folder}/{path}"


def relative(path: str, folder: str) -> str:
    return path if folder == "." else path[len(folder) + 1 :]


@contextmanager
def directory(root: Path, path: str, *, create: bool = False) -> Iterator[str]:
    """Yield a name for a directory below `root` that no rename or link can redirect.

    Args:
        create: Create the missing directories, with the owner of their parent.
    """
    with ExitStack() as stack:
        place = _opened(stack, str(root))
        for name in filter(None, path.removeprefix("./").split("/")):
            if name == ".":
                continue
            is_new = create and not os.path.lexists(f"{place}/{name}")
            if is_new:
                Path(place, name).mkdir()
            parent, place = Path(place), _opened(stack, f"{place}/{name}")
            if is_new:
                os.chown(place, parent.stat().st_uid, parent.stat().st_gid)
        yield place


@contextmanager
def entry(root: Path, path: str, *, create: bool = False) -> Iterator[Path]:
    """Yield a name for a file below `root`. Only its last component can be a link."""
    folder, _, name = path.rpartition("/")
    with directory(root, folder, create=create) as parent:
        yield Path(parent, name)


def _opened(stack: ExitStack, path: str) -> str:
    descriptor = os.open(path, _HANDLE)
    stack.callback(os.close, descriptor)
    place = f"/proc/self/fd/{descriptor}"
    if not os.access(place, os.R_OK | os.X_OK):
        open_up(path)
    return place


def walk(root: Path, top: str, skips: Callable[[str], bool] = lambda path: False) -> dict[str, os.stat_result]:
    """Return the files, links and directories below `top`, each directory before its contents.

    Args:
        skips: Chooses the directories to leave out.
    """
    found: dict[str, os.stat_result] = {}
    waiting = [top]
    while waiting:
        folder = waiting.pop()
        for name, status in _listing(root, folder):
            path = join(folder, name)
            if stat.S_ISDIR(status.st_mode) and not skips(path):
                waiting.append(path)
                found[path] = status
            elif stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
                found[path] = status
    return found


def _listing(root: Path, folder: str) -> list[tuple[str, os.stat_result]]:
    entries = []
    with UnlessGone(), directory(root, folder) as place, os.scandir(place) as listing:
        for each in listing:
            with suppress(FileNotFoundError):
                entries.append((each.name, each.stat(follow_symlinks=False)))
    return entries


class UnlessGone:
    """Leaves its block if the app has removed or replaced the path that the block works on."""

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return isinstance(error, OSError) and error.errno in GONE


def read_head(root: Path, path: str, size: int) -> bytes:
    """Return the first bytes of a regular file, or nothing if it is gone or closed to the daemon."""
    with UnlessGone(), suppress(PermissionError), entry(root, path) as place:
        descriptor = os.open(place, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            if stat.S_ISREG(os.fstat(descriptor).st_mode):
                return os.read(descriptor, size)
        finally:
            os.close(descriptor)
    return b""


def is_directory(root: Path, path: str) -> bool:
    with UnlessGone(), entry(root, path) as place:
        return stat.S_ISDIR(place.lstat().st_mode)
    return False


def make_directory(root: Path, path: str) -> None:
    """Create a directory with its parents, unless a file or a link is in the way."""
    with UnlessGone(), directory(root, path, create=True):
        return


def remove_if_empty(root: Path, folder: str) -> None:
    """Remove an empty directory, and the parents that held nothing else."""
    with UnlessGone():
        while folder:
            with entry(root, folder) as place:
                with os.scandir(place) as listing:
                    if any(listing):
                        return
                place.rmdir()
            folder = folder.rpartition("/")[0]
