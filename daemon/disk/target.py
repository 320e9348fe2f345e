"""Decides whether a directory can become a node's data directory. It blocks."""

from __future__ import annotations

import os
import shutil
import stat
import sys
from pathlib import Path
from typing import NoReturn

from daemon.config.data_record import MARKER, read_marker
from daemon.config.home import DATA_FOLDERS, Home
from daemon.disk.walk import mount_table, mounts_below
from mesh.errors import RefusedError
from scheduler.builds.programs import is_system_path
from scheduler.manifest.folder_spec import SYSTEM_PATH
from scheduler.runtimes.sandbox import closed_ancestor
from scheduler.shares.table import disks_of, read_shares

UNSUITABLE = "disk.unsuitable"
FORMAT = "use a local disk with a Linux file system, such as ext4, XFS or Btrfs"

IN_MEMORY = ("tmpfs", "ramfs")
NOT_LOCAL = ("nfs", "cifs", "smb", "9p", "virtiofs", "ceph", "fuse")
"""Prefixes of the types that lack reliable locks or cannot hold a container's writable layer."""

PROBE = ".freecloud-probe"
IGNORED = ("lost+found", PROBE, f"{MARKER}.new")
PROBE_NS = 1_000_000_000_123_456_789


def refuse(path: Path, why: str, hint: str) -> NoReturn:
    raise RefusedError(f"cannot move the data to {path}", why=why, hint=hint, code=UNSUITABLE)


def check_source(home: Home, path: Path) -> None:
    """Refuse data folders that the owner has linked or mounted elsewhere, because a move would delete those files."""
    for folder in (home.root / name for name in DATA_FOLDERS):
        if home.data_directory() is None and folder.is_symlink():
            refuse(path, f"{folder} is a symbolic link", "stop the node, and replace the link by its target")
        real = folder.resolve()
        mounts = [real] if str(real) in mount_table() else [real / each for each in sorted(mounts_below(str(real)))]
        if mounts:
            refuse(path, f"a file system is mounted at {mounts[0]}", "stop the node, and move those files off it")


def absent_disk(path: Path, mounts: dict[str, str]) -> str:
    """Return a mount point above a path at which /etc/fstab expects a disk that is not mounted, or ""."""
    return next((disk for disk in disks_of(str(path)) if disk not in mounts), "")


def check_place(home: Home, path: Path) -> None:
    """Refuse a path that apps could read, that lies in other data of a node, or that is not on a disk of its own."""
    if not str(path).isprintable():
        refuse(path, "its path has a control character or is not UTF-8", "choose another name")
    programs = (Path(each).resolve() for each in (sys.prefix, sys.base_prefix))
    if SYSTEM_PATH.fullmatch(str(path)) or is_system_path(path) or any(map(path.is_relative_to, programs)):
        refuse(path, "it belongs to the system, which apps can read", "choose a folder on the data disk")
    for folder in path.parents:
        if folder == home.root.resolve() or os.path.lexists(folder / MARKER):
            refuse(path, f"it is inside {folder}, which holds a node's data", "choose a folder outside it")
    for share in read_shares(home.root):
        if path.is_relative_to(share.path) or Path(share.path).is_relative_to(path):
            refuse(path, f"apps could read it through the shared folder {share.path}", "choose a folder outside it")
    mounts = mount_table()
    if absent := absent_disk(path, mounts):
        refuse(path, f"no disk is mounted at {absent}", "mount it first")
    if not path.parent.is_dir():
        refuse(path, f"{path.parent} is not a directory", "mount the disk, or create that directory")
    mount, home_mount = _mount_of(path, mounts), _mount_of(home.root.resolve(), mounts)
    if mount == home_mount:
        refuse(path, "it is on the same file system as the state directory", "mount the data disk first")
    if mount == "/" and path.parts[1] in ("mnt", "media"):
        refuse(path, "no disk is mounted there", "mount the data disk first")
    if mounts[mount] in IN_MEMORY and mounts[home_mount] not in IN_MEMORY:
        refuse(path, f"its file system is {mounts[mount]}, which a reboot empties", FORMAT)
    if mounts[mount].startswith(NOT_LOCAL):
        refuse(path, f"its file system is {mounts[mount]}", FORMAT)
    apps_pass_through = os.geteuid() == 0 and closed_ancestor(home.root / "apps") is None
    if apps_pass_through and (closed := closed_ancestor(path)):
        refuse(path, f"the users of apps cannot pass through {closed}", f"run `chmod o+x {closed}`")


def _mount_of(path: Path, mounts: dict[str, str]) -> str:
    return next((str(each) for each in (path, *path.parents) if str(each) in mounts), "/")


def prepare_directory(path: Path) -> None:
    """Create the directory or check that it is empty, test its file system, and make it private."""
    is_new = not os.path.lexists(path)
    try:
        path.mkdir(mode=0o700, exist_ok=True)
        try:
            _check_empty(path)
            _check_file_system(path)
        except BaseException:
            if is_new:
                shutil.rmtree(path, ignore_errors=True)
            raise
        path.chmod(0o700)
    except FileExistsError:
        refuse(path, "it is not a directory", "name an empty directory, or a new one")
    except PermissionError:
        refuse(path, "the node's user may not write there", f"run `sudo install -d -o {os.geteuid()} {path}`")
    except OSError as error:
        refuse(path, str(error.strerror), "check the disk and its mount options")


def _check_empty(path: Path) -> None:
    if (marker := read_marker(path)) is not None:
        why = f"it holds the data of another node, or an old copy (its state directory was {marker.home})"
        refuse(path, why, "choose another folder, or delete that data if you no longer need it")
    if names := sorted(each.name for each in path.iterdir() if each.name not in IGNORED):
        refuse(path, f"it is not empty: it contains {names[0]!r}", f"name a new folder, such as {path / 'freecloud'}")
    if path.stat().st_uid != os.geteuid():
        hint = f"run `sudo chown {os.geteuid()} {path}`"
        refuse(path, "it belongs to another user than the node's", hint)


def _check_file_system(path: Path) -> None:
    if os.statvfs(path).f_flag & os.ST_NOEXEC:
        refuse(path, "its disk is mounted with noexec, so apps could not start", "add `exec` to its mount options")
    probe = path / PROBE
    shutil.rmtree(probe, ignore_errors=True)
    probe.mkdir(mode=0o700)
    try:
        (probe / "file").touch()
        if lacks := _missing_feature(probe / "file"):
            refuse(path, f"its file system does not support {lacks}", FORMAT)
    finally:
        shutil.rmtree(probe)


def _missing_feature(file: Path) -> str:
    """Try on an empty file what apps and PostgreSQL need. Return the first feature that does not work, or ""."""
    feature = "file permissions"
    try:
        file.chmod(0o641)
        if stat.S_IMODE(file.stat().st_mode) != 0o641:
            return feature
        feature = "file names that differ only in case"
        if file.with_name(file.name.upper()).exists():
            return feature
        feature = "links"
        file.with_name("symbolic").symlink_to(file.name)
        file.with_name("hard").hardlink_to(file)
        feature = "exact modification times"
        os.utime(file, ns=(PROBE_NS, PROBE_NS))
        return "" if file.stat().st_mtime_ns == PROBE_NS else feature
    except OSError as error:
        return f"{feature} ({error.strerror})"
