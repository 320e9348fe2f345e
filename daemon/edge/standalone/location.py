"""FREECLOUD_STANDALONE, which tells a container where its folder is and how to read it."""

from __future__ import annotations

import re
from dataclasses import field
from typing import TYPE_CHECKING

from daemon.edge.hosted import STANDALONE
from daemon.edge.hosted.envelope import invalid, unwrap, wrap
from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from storage.backends.read_only import Reader

LOCATIONS = Codec(Limits(total_bytes_max=32 * 1024, text_bytes_max=16 * 1024, items_max=8))


@LOCATIONS.message("s")
@dataclass(frozen=True, slots=True)
class Location:
    """A folder in a bucket, and a way to read it. See `storage.backends.read_only.open_reader` for the kinds."""

    kind: str
    settings: tuple[tuple[str, str], ...]
    credential: tuple[tuple[str, str], ...] = field(repr=False)
    prefix: str  # of the remote
    folder: str

    def key_of(self, name: bytes) -> str:
        return folder_key(self.prefix, self.folder) + name.hex()

    def open(self, timeout_s: float) -> Reader:
        """Make a blocking client. This loads an HTTP library, so a daemon leaves it to a child process."""
        from storage.backends.read_only import open_reader

        return open_reader(self.kind, dict(self.settings), dict(self.credential), timeout_s)


def folder_key(prefix: str, folder: str = "") -> str:
    """Return the start of the keys in one folder, or in all. A remote's chunks are elsewhere."""
    return f"{prefix}standalone/{folder}/" if folder else f"{prefix}standalone/"


def encode_location(location: Location) -> str:
    return wrap(STANDALONE, LOCATIONS.encode(location))


def decode_location(value: str) -> Location:
    """Read FREECLOUD_STANDALONE.

    Raises:
        UsageError: The value is invalid.
        UpgradeNeeded: A newer version made it.
    """
    location = unwrap(STANDALONE, value, LOCATIONS, Location)
    if not re.fullmatch("[0-9a-f]{32}", location.folder):
        raise invalid(STANDALONE, "it names no folder")
    return location
