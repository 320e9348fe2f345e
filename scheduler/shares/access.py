"""Checks an app's folders against this node's shares: before a run starts, and while it runs."""

from __future__ import annotations

import errno
import json
import os
import stat
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from mesh.dataclass import dataclass
from mesh.errors import DamagedError, UnavailableError
from mesh.loop.sleep import sleep_on_grid
from scheduler.manifest.folder_spec import HostFolder
from scheduler.planning.model import WAITING_FOR_FOLDER
from scheduler.shares.choice import share_of
from scheduler.shares.mounting import open_without_links
from scheduler.shares.owners import ROOT_STAND_IN
from scheduler.shares.table import Share, has_no_owners, read_shares, why_absent

PLAN_NAME = "folders.json"
"""In a run's folder: what it has mounted."""

ANSWER_S = 30.0
"""A sleeping disk needs some seconds, and an absent NFS server never answers."""

RETRY_S, WATCH_S = 2.0, 5.0


@dataclass(frozen=True, slots=True)
class FoundFolder:
    """A folder that a run may mount."""

    source: str
    target: str
    writable: bool
    identity: tuple[int, int]  # its device and inode
    owner: tuple[int, int]  # the uid and gid that the app acts as there


async def find_folders(home: Path, folders: Sequence[HostFolder]) -> tuple[FoundFolder, ...]:
    """Find the folders for a run that is about to start. In a writable share, a missing one is created.

    Raises:
        UnavailableError: One cannot be used now.
    """
    with trio.move_on_after(ANSWER_S):
        return await trio.to_thread.run_sync(_find_all, home, folders, True, abandon_on_cancel=True)
    raise UnavailableError(f"the disk of a folder did not answer within {ANSWER_S:g} s")


async def wait_for_folders(home: Path, folders: Sequence[HostFolder], report: Callable[[str], None]) -> None:
    """Wait until all folders can be used, and report each new reason why they cannot."""
    reported = ""
    while True:
        try:
            await _patiently(home, folders, create=True)
            return
        except (UnavailableError, DamagedError) as error:
            if (reason := WAITING_FOR_FOLDER + error.what) != reported:
                report(reported := reason)
        await sleep_on_grid(RETRY_S)


async def wait_for_change(home: Path, folders: Sequence[HostFolder], run_folder: Path) -> str:
    """Wait until a run's mounts are no longer what a new run would get, and return why."""
    mounted = json.loads(await trio.Path(run_folder / PLAN_NAME).read_bytes())["folders"]
    while True:
        await sleep_on_grid(WATCH_S)
        try:
            found = await _patiently(home, folders, create=False)
        except (UnavailableError, DamagedError) as error:
            return error.what
        for old, new in zip(mounted, found, strict=True):
            if old["writable"] != new.writable:
                return f"{new.source} is now shared {'writable' if new.writable else 'read-only'}"
            if tuple(old["identity"]) != new.identity:
                return f"{new.source} was replaced"


async def _patiently(home: Path, folders: Sequence[HostFolder], *, create: bool) -> tuple[FoundFolder, ...]:
    """Wait as long as the disk needs. A thread that hangs on it is not one of those that the daemon's tasks share."""
    own = trio.CapacityLimiter(1)
    return await trio.to_thread.run_sync(_find_all, home, folders, create, abandon_on_cancel=True, limiter=own)


def _find_all(home: Path, folders: Sequence[HostFolder], create: bool) -> tuple[FoundFolder, ...]:
    shares = read_shares(home)
    return tuple(_find(folder, shares, create=create) for folder in folders)


def _find(folder: HostFolder, shares: Sequence[Share], *, create: bool) -> FoundFolder:
    source = folder.source
    if (share := share_of(source, shares)) is None:
        raise UnavailableError(f"{source} is not shared", hint="see `freecloud shares list`")
    if why := why_absent(share, source):
        raise UnavailableError(why)
    try:
        status, owner = _status(share, source, create=create and share.writable)
    except OSError as error:
        why = "the path has a symbolic link" if error.errno == errno.ELOOP else str(error.strerror)
        raise UnavailableError(f"cannot open {source}: {why}") from error
    if not stat.S_ISDIR(status.st_mode) and not stat.S_ISREG(status.st_mode):
        raise UnavailableError(f"{source} is neither a folder nor a regular file")
    writable = share.writable and not folder.read_only
    return FoundFolder(source, folder.path, writable, (status.st_dev, status.st_ino), owner)


def _status(share: Share, source: str, *, create: bool) -> tuple[os.stat_result, tuple[int, int]]:
    """Return the status of a path in a share, and the uid and gid that an app acts as there.

    That is root only where the owner has given root's files to apps: in a writable share that does not belong to the
    stand-in, in a read-only share that nobody else may open, and on a file system without owners.
    """
    fd = open_without_links(share.path)
    try:
        top = os.fstat(fd)
        keeps_root = top.st_uid != ROOT_STAND_IN if share.writable else _is_only_for_root(top)
        for name in filter(None, source.removeprefix(share.path).split("/")):
            if create and not os.access(name, os.F_OK, dir_fd=fd, follow_symlinks=False):
                _make_folder(fd, name)
            parent, fd = fd, open_without_links(name, fd)
            os.close(parent)
        status = os.fstat(fd)
    finally:
        os.close(fd)
    if status.st_uid != 0 or keeps_root or has_no_owners(status.st_dev):
        return status, (status.st_uid, status.st_gid)
    return status, (ROOT_STAND_IN, status.st_gid or ROOT_STAND_IN)


def _is_only_for_root(status: os.stat_result) -> bool:
    return status.st_uid == 0 and not status.st_mode & stat.S_IROTH


def _make_folder(parent: int, name: str) -> None:
    """Create a folder with the owner and the mode of its parent."""
    above = os.fstat(parent)
    try:
        os.mkdir(name, 0o700, dir_fd=parent)
    except FileExistsError:  # another app was first
        return
    fd = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    try:
        if os.fstat(fd).st_uid == os.geteuid() and not os.listdir(fd):  # noqa: PTH208 - or it was swapped for another
            with suppress(PermissionError):  # an ordinary user keeps it, and FAT has no owners
                os.fchmod(fd, stat.S_IMODE(above.st_mode))
                os.fchown(fd, above.st_uid, above.st_gid)
    finally:
        os.close(fd)
