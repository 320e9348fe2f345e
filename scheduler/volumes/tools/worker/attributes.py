# ruff: noqa: PTH101
"""Reads and writes an app's own extended attributes, whose names begin with `user.`.

Only files and directories have them. The other names hold the labels and privileges of one machine.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Mapping

from scheduler.volumes.tools.worker.tree import GONE

PREFIX = "user."
PAX_PREFIX = "SCHILY.xattr."
"""GNU tar and restic store an attribute in an extended header of this name."""

UNFIT = (errno.ENOTSUP, errno.E2BIG, errno.ERANGE, errno.ENOSPC)
"""The errors for an attribute that a file system cannot hold. ext4 has room for about 4 KiB for each file."""


def read(path: str) -> dict[str, bytes]:
    """Return the attributes of a file, or none if it has vanished. A later pass finds a concurrent change."""
    try:
        names = [name for name in os.listxattr(path, follow_symlinks=False) if name.startswith(PREFIX)]
        return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
    except OSError as error:
        if error.errno not in (*GONE, errno.ENODATA, errno.ENOTSUP):
            raise
        return {}


def write(path: str, wanted: Mapping[str, bytes]) -> bool:
    """Give a file these attributes, and return whether it had others. The caller must set its mode afterwards.

    An attribute that does not fit is left out, because it would otherwise prevent every snapshot of the volume.
    """
    present = read(path)
    if present == wanted:
        return False
    os.chmod(path, stat.S_IRWXU)
    for name in present.keys() - wanted.keys():
        os.removexattr(path, name, follow_symlinks=False)
    for name, value in wanted.items():
        try:
            os.setxattr(path, name, value, follow_symlinks=False)
        except OSError as error:
            if error.errno not in UNFIT:
                raise
    return True


def to_pax(attributes: Mapping[str, bytes]) -> dict[str, str]:
    return {PAX_PREFIX + name: value.decode(errors="surrogateescape") for name, value in attributes.items()}


def from_pax(headers: Mapping[str, str]) -> dict[str, bytes]:
    return {
        key.removeprefix(PAX_PREFIX): value.encode(errors="surrogateescape")
        for key, value in headers.items()
        if key.startswith(PAX_PREFIX + PREFIX)
    }
