# ruff: noqa: PTH104, PTH112, PTH115, PTH208
"""Gives a container's volume its first files and owners. The worker is root of the containers' user namespace."""

from __future__ import annotations

import errno
import filecmp
import os
import stat
from contextlib import suppress
from typing import Any

from scheduler.volumes.tools.worker import tree
from scheduler.volumes.tools.worker.mirror import Mirror
from scheduler.volumes.tools.worker.protocol import DISK, USAGE, WorkerError, quoted
from scheduler.volumes.tools.worker.settling import sync_file_system

LINKS_MAX = 40
ACCOUNTS_BYTES_MAX = 4 << 20
OPEN_MODE = 0o755
"""Of a new volume's folder. That of a process app is 0700, which would shut out the other users of a container."""


def prepare(request: dict[str, Any]) -> bool:
    """Ready a volume for a container that mounts it for the first time, and return whether it has files."""
    folder, staging, image = request["folder"], request["staging"], request["image"]
    source = resolve(image, request["path"])
    if source is not None and not os.path.isdir(source):
        why = f"{quoted(request['path'])} is not a folder in the image"
        raise WorkerError(why, hint="mount the volume at a folder", kind=USAGE)
    user = user_in(image, request["user"]) if request["is_writable"] else (0, 0)
    if os.path.lexists(f"{staging}/complete"):  # an earlier attempt was interrupted
        _move_in(f"{staging}/complete", folder, is_mounted=True)
    elif _is_empty(folder):
        _seed(source, folder, staging, user, is_mounted=request["is_mounted"])
    elif request["is_foreign"]:
        _adopt(folder, source, staging, user)
    with suppress(FileNotFoundError):
        tree.remove(staging)
    sync_file_system(folder)
    return not _is_empty(folder)


def carry(request: dict[str, Any]) -> None:
    """Fill an empty volume with a folder that a stopped container has written to, and check the copy."""
    folder, staging = request["folder"], request["staging"]
    source = resolve(request["root"], request["path"])
    if source is None or not os.path.isdir(source):
        raise WorkerError(f"{quoted(request['path'])} is not a folder in the container")
    _seed(source, folder, staging, (0, 0), is_mounted=False)
    with suppress(FileNotFoundError):
        tree.remove(staging)
    sync_file_system(folder)
    check_copy(source, folder)


def check_copy(source: str, folder: str) -> None:
    """Raise WorkerError unless two folders have the same entries, with the same owners, modes and contents."""
    originals, copies = tree.scan(source), tree.scan(folder)
    for path in sorted(originals.keys() | copies.keys()):
        if path not in originals or path not in copies or not _is_same(f"{source}/{path}", f"{folder}/{path}"):
            raise WorkerError(f"the copy of {quoted(path)} differs from the original")


def _is_same(original: str, copy: str) -> bool:
    one, other = os.lstat(original), os.lstat(copy)
    if (one.st_mode, one.st_uid, one.st_gid) != (other.st_mode, other.st_uid, other.st_gid):
        return False
    if stat.S_ISLNK(one.st_mode):
        return os.readlink(original) == os.readlink(copy)
    return not stat.S_ISREG(one.st_mode) or filecmp.cmp(original, copy, shallow=False)


def resolve(root: str, path: str) -> str | None:
    """Follow a path in an image as its container would, so that no link leads out. Return None if it is absent."""
    parts, waiting, links = list[str](), path.split("/")[::-1], 0
    while waiting:
        name = waiting.pop()
        if name == "..":
            del parts[-1:]
        elif name not in ("", "."):
            try:
                target = os.readlink("/".join((root, *parts, name)))
            except FileNotFoundError:
                return None
            except OSError as error:
                if error.errno != errno.EINVAL:
                    raise OSError(error.errno, error.strerror, path) from None
                parts.append(name)
                continue
            if (links := links + 1) > LINKS_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
            parts = [] if target.startswith("/") else parts
            waiting += target.split("/")[::-1]
    return "/".join((root, *parts))


def user_in(image: str, user: str) -> tuple[int, int]:
    """Return the ids of USER[:GROUP]. An unknown name gives root; starting the container then reports it."""
    name, _, group = user.partition(":")
    account = next((each for each in _accounts(image, "passwd") if name in (each[0], each[2])), None)
    uid = _number(name) or (_number(account[2]) if account else 0)
    if not group:
        return uid, _number(account[3]) if account else 0
    return uid, _number(group) or next((_number(each[2]) for each in _accounts(image, "group") if each[0] == group), 0)


def _accounts(image: str, name: str) -> list[list[str]]:
    path = resolve(image, f"/etc/{name}")
    if path is None or not stat.S_ISREG(os.lstat(path).st_mode):
        return []
    with open(path, errors="replace") as file:  # noqa: PTH123
        rows = (line.split(":") for line in file.read(ACCOUNTS_BYTES_MAX).splitlines())
    return [row for row in rows if len(row) >= 4]


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0


def _is_empty(folder: str) -> bool:
    with os.scandir(folder) as entries:
        return next(entries, None) is None


def _seed(source: str | None, folder: str, staging: str, user: tuple[int, int], *, is_mounted: bool) -> None:
    """Copy the image's folder into an empty volume. Without files, it keeps an owner that another app has given it."""
    is_unclaimed = os.lstat(folder).st_uid == 0
    if source is None:
        if is_unclaimed:
            _, gid, mode = tree.ownership_of(folder)
            tree.set_ownership(folder, (*(user if user[0] else (0, gid)), mode | OPEN_MODE))
    elif _is_empty(source):
        if is_unclaimed or os.lstat(source).st_uid:
            tree.set_ownership(folder, tree.ownership_of(source))
    else:
        with suppress(FileNotFoundError):
            tree.remove(staging)
        os.mkdir(staging, 0o700)  # noqa: PTH102
        copy = Mirror(source, staging, "", keeps_owners=True)
        try:
            copy.update(is_paused=True)
        except WorkerError as error:
            why = "this node's disk has too little space for the volume's first files"
            raise WorkerError(why, kind=DISK) if error.kind == DISK else error from None
        tree.set_ownership(copy.path, tree.ownership_of(source))
        sync_file_system(staging)
        if is_mounted:
            os.rename(copy.path, f"{staging}/complete")
        _move_in(f"{staging}/complete" if is_mounted else copy.path, folder, is_mounted=is_mounted)


def _move_in(copy: str, folder: str, *, is_mounted: bool) -> None:
    """Replace an empty folder with the copy. A running container would keep the old one, so that gets the entries."""
    if not is_mounted:
        os.rename(copy, folder)
        return
    tree.set_ownership(folder, tree.ownership_of(copy))
    for name in os.listdir(copy):
        if not os.path.lexists(f"{folder}/{name}"):
            os.rename(f"{copy}/{name}", f"{folder}/{name}")


def _adopt(folder: str, source: str | None, staging: str, user: tuple[int, int]) -> None:
    """Give files from elsewhere to the app's user, unless that is root or owns some of them already.

    An image that starts as root shows by the owner of its folder which user it changes to.
    """
    own = tree.ownership_of(folder)
    default = own if own[0] else (0, own[1], own[2] | OPEN_MODE)
    image = default if source is None else tree.ownership_of(source)
    uid, gid = next((each for each in (user, image[:2], own[:2]) if each[0]), own[:2])
    if own[0] != uid:
        tree.set_ownership(folder, (uid, gid, image[2] | stat.S_IRWXU))
    elif not uid:  # root's workers, such as those of a web server, need the access that the image gives them
        tree.set_ownership(folder, (0, gid or image[1], own[2] | image[2]))
    is_unfinished = os.path.lexists(staging)  # the user then owns some of the files, but must get all
    if not uid or (not is_unfinished and any(entry.uid == uid for _, entry in tree.walk(folder))):
        return
    os.makedirs(staging, 0o700, exist_ok=True)  # noqa: PTH103
    sync_file_system(folder)
    for path, entry in tree.walk(folder):
        tree.set_ownership(f"{folder}/{path}", (uid, gid, entry.mode), is_link=stat.S_ISLNK(entry.mode))
    sync_file_system(folder)


def flatten(folder: str) -> None:
    """Give everything to root, with the permissions that a process app's single user needs."""
    for path, entry in tree.walk(folder):
        mode = entry.mode & 0o1777 | (stat.S_IRWXU if entry.is_directory else stat.S_IRUSR)
        tree.set_ownership(f"{folder}/{path}", (0, 0, mode), is_link=stat.S_ISLNK(entry.mode))
    tree.set_ownership(folder, (0, 0, 0o700))
    sync_file_system(folder)
