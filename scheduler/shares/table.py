"""The list of this machine's shares, a file in the state directory, and the checks of their disks. It blocks."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from mesh.dataclass import dataclass
from mesh.errors import DamagedError
from scheduler.manifest.folder_spec import is_within
from scheduler.runtimes.procfs import read_file

FILE_NAME = "shares.json"

WITHOUT_OWNERS = (b"vfat ", b"exfat ", b"ntfs", b"fuseblk ", b"cifs ", b"smb3 ", b"nfs", b"9p ", b"virtiofs ")


@dataclass(frozen=True, slots=True)
class Share:
    path: str  # absolute, and without links
    writable: bool
    disks: tuple[str, ...] = ()  # the mount points above and below it when it was added


def read_shares(home: Path) -> list[Share]:
    """Return the shares.

    Raises:
        DamagedError: The file cannot be read.
    """
    path = home / FILE_NAME
    try:
        rows = json.loads(path.read_bytes())
        shares = [Share(row["path"], row["writable"] is True, tuple(row["disks"])) for row in rows]
        if not all(each.startswith("/") for share in shares for each in (share.path, *share.disks)):
            raise ValueError("a path is not absolute")
    except FileNotFoundError:
        return []
    except (OSError, ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        hint = "delete it, and run `freecloud shares add` for each folder"
        raise DamagedError(f"cannot read {path}", why=str(error), hint=hint) from error
    return shares


def encode_shares(shares: Sequence[Share]) -> bytes:
    return json.dumps([asdict(each) for each in sorted(shares, key=lambda each: each.path)], indent=1).encode()


def disks_of(path: str) -> tuple[str, ...]:
    """Return the mount points that a new share depends on. /etc/fstab adds those above it that are absent now."""
    rows = (line.split() for line in read_file("/etc/fstab").splitlines())
    listed = {
        os.path.realpath(_unescaped(row[1])) for row in rows if row[1:] and row[1][:1] == b"/" and row[0][:1] != b"#"
    }
    mounted = _mount_points()
    found = {each for each in listed | mounted if is_within(path, each)}
    return tuple(sorted((found | {each for each in mounted if is_within(each, path)}) - {"/"}))


def why_absent(share: Share, source: str) -> str:
    """Say why a path of a share cannot be used now, or return ""."""
    needed = [disk for disk in share.disks if is_within(source, disk) or is_within(disk, source)]
    for disk in needed:
        os.access(f"{disk}/.", os.F_OK)  # an automounter mounts it now
    mounted = _mount_points() if needed else set()
    if missing := [disk for disk in needed if disk not in mounted]:
        return f"no disk is mounted at {missing[0]}"
    try:
        os.lstat(share.path)
    except OSError as error:
        return f"cannot open {share.path}: {error.strerror}"
    return ""


def has_no_owners(device: int) -> bool:
    """Return whether the owners of a device's files are set by its mount options, as on FAT, or by a server."""
    number = f"{os.major(device)}:{os.minor(device)}".encode()
    rows = (line.partition(b" - ") for line in read_file("/proc/self/mountinfo").splitlines())
    return any(mount.split()[2] == number and kind.startswith(WITHOUT_OWNERS) for mount, _, kind in rows)


def _mount_points() -> set[str]:
    rows = (line.partition(b" - ") for line in read_file("/proc/self/mountinfo").splitlines())
    return {_unescaped(mount.split()[4]) for mount, _, kind in rows if not kind.startswith(b"autofs ")}


def _unescaped(field: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\([0-3][0-7]{2})", lambda found: bytes([int(found[1], 8)]), field))
