"""The mode and modification time of a file or folder, and their form as object metadata.

The form is rclone's: `x-amz-meta-mode` is the octal `st_mode`, and `x-amz-meta-mtime` is seconds since the epoch with
up to nine decimals. Any S3 client can write these fields, so a value that is not valid counts as absent.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cli.storage import file_names

if TYPE_CHECKING:
    from daemon.documents.files import StoredObject

PERMISSIONS = 0o777
"""The only bits that are stored or restored. Setuid, setgid and sticky are not among them."""

ORDINARY_FOLDER = 0o755
NS = 10**9

TIME_UNITS_NS = (1, 100, 1000, 10**7, NS)
"""The resolutions at which common file systems keep times."""

_MODE = re.compile(r"[0-9]{3,7}")
_TIME = re.compile(r"(-?)([0-9]{1,10})(?:\.([0-9]{1,30}))?")


@dataclass(frozen=True, slots=True)
class Attributes:
    """Permission bits and a modification time; None where one is unknown."""

    mode: int | None = None
    mtime_ns: int | None = None

    @classmethod
    def of_file(cls, status: os.stat_result) -> Attributes:
        return cls(status.st_mode & PERMISSIONS if has_modes() else None, status.st_mtime_ns)

    @classmethod
    def of_object(cls, stored: StoredObject) -> Attributes:
        return cls.parse(stored.get("metadata", {}), is_folder=is_folder(stored))

    @classmethod
    def parse(cls, metadata: Mapping[str, str], *, is_folder: bool) -> Attributes:
        """Read metadata whose names lack the `x-amz-meta-` prefix."""
        return cls(_parse_mode(metadata.get("mode", ""), _type(is_folder)), _parse_time(metadata.get("mtime", "")))

    def headers(self, *, is_folder: bool) -> dict[str, str]:
        """Return the request headers that store these attributes."""
        headers = {}
        if self.mode is not None:
            headers["x-amz-meta-mode"] = f"{_type(is_folder) | self.mode:o}"
        if self.mtime_ns is not None:
            seconds, fraction = divmod(abs(self.mtime_ns), NS)
            text = f"{'-' * (self.mtime_ns < 0)}{seconds}.{fraction:09}".rstrip("0").removesuffix(".")
            headers["x-amz-meta-mtime"] = text
        return headers

    def or_else(self, other: Attributes) -> Attributes:
        """Fill in unknown attributes from `other`."""
        return Attributes(
            other.mode if self.mode is None else self.mode, other.mtime_ns if self.mtime_ns is None else self.mtime_ns
        )

    def mode_differs(self, status: os.stat_result) -> bool:
        return has_modes() and self.mode not in (None, status.st_mode & PERMISSIONS)

    def time_differs(self, status: os.stat_result) -> bool:
        """Compare with a local time, which the file system may have rounded down."""
        wanted = self.mtime_ns
        return wanted is not None and all(status.st_mtime_ns != wanted - wanted % unit for unit in TIME_UNITS_NS)

    def differ(self, status: os.stat_result) -> bool:
        """Return whether restoring these attributes would change a local file."""
        return self.mode_differs(status) or self.time_differs(status)


def has_modes() -> bool:
    """Return whether this system has POSIX modes. Windows makes them up."""
    return file_names.SYSTEM != "win32"


def is_folder(stored: StoredObject) -> bool:
    """Return whether an object is a folder marker: empty, with a key that ends in a slash."""
    return stored["key"].endswith("/") and not stored["size_bytes"]


def is_ordinary_folder(attributes: Attributes) -> bool:
    """Return whether a folder needs no marker for its mode: it is 0755, or 0775 where the umask makes that usual."""
    return attributes.mode in (None, ORDINARY_FOLDER) or (attributes.mode == 0o775 and not _umask() & stat.S_IWGRP)


def _umask() -> int:
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


def _type(is_folder: bool) -> int:
    return stat.S_IFDIR if is_folder else stat.S_IFREG


def _parse_mode(text: str, file_type: int) -> int | None:
    """Read an octal mode with or without its file type, or a decimal one with its type, as s3fs writes it."""
    if not _MODE.fullmatch(text):
        return None
    if max(text) < "8" and int(text, 8) & ~0o7777 in (0, file_type):
        return int(text, 8) & PERMISSIONS
    return int(text) & PERMISSIONS if int(text) & ~0o7777 == file_type else None


def _parse_time(text: str) -> int | None:
    found = _TIME.fullmatch(text)
    if found is None:
        return None
    nanoseconds = int(found[2]) * NS + int((found[3] or "")[:9].ljust(9, "0"))
    return -nanoseconds if found[1] else nanoseconds
