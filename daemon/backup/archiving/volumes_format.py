"""The entries of a backup's `volumes` section.

    volume           app, name, node, and app_port if the app keeps one
    missing-volume   app, name, why

A volume's body is a tar archive followed by the 32 bytes of its SHA-256. A body with another end is an attempt that
broke off. Readers ignore it; another attempt or a `missing-volume` entry follows.
"""

from __future__ import annotations

import hashlib
import io
from collections.abc import Iterable, Iterator
from typing import BinaryIO

from daemon.backup.archiving.archive import Entry, IteratorReader
from mesh.errors import FreecloudError

VOLUME, MISSING = "volume", "missing-volume"

DIGEST_BYTES = 32
BLOCK_BYTES = 1 << 20


class BrokenOff(FreecloudError):
    """Raised at the end of a body that was not saved whole."""


def label_of(entry: Entry) -> str:
    return f"{entry.header['app']}/{entry.header['name']}"


def with_digest(pieces: Iterable[bytes]) -> Iterator[bytes]:
    digest = hashlib.sha256()
    for piece in pieces:
        digest.update(piece)
        yield piece
    yield digest.digest()


def tar_of(entry: Entry) -> BinaryIO:
    """Return the tar archive of an entry. Reading raises BrokenOff instead of reaching the end of a partial one."""
    return verified(entry.body, f"volume {label_of(entry)}")


def verified(body: BinaryIO, what: str) -> BinaryIO:
    """Return a body without its digest. Reading raises BrokenOff instead of reaching the end of a partial one."""

    def pieces() -> Iterator[bytes]:
        digest, held = hashlib.sha256(), b""
        while block := body.read(BLOCK_BYTES):
            held += block
            piece, held = held[:-DIGEST_BYTES], held[-DIGEST_BYTES:]
            digest.update(piece)
            yield piece
        if held != digest.digest():
            raise BrokenOff(f"{what} was not saved whole")

    return io.BufferedReader(IteratorReader(pieces()))
