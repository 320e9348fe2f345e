"""Checking bytes against an object's ETag.

An ETag is the MD5 of the content or, after a multipart upload, the MD5 of the parts' MD5s followed by `-N`. It does not
say how large the parts were, so the sizes that common clients use are tried. A match proves that the bytes are the
object's. A mismatch proves the opposite only if the ETag has no more than one part.
"""

from __future__ import annotations

import hashlib
import re

ETAG = re.compile(r"([0-9a-f]{32})(?:-([1-9][0-9]{0,4}))?")
MIB = 1024 * 1024

PART_SIZES_MIB = (8, 5, 16, 15, 64, 10, 32, 50, 100, 128)
"""Defaults of the AWS CLI and boto3, rclone, MinIO's clients and s3cmd, then popular settings."""

GUESSES_MAX = 3


class Checksum:
    """Hashes a file's bytes incrementally, to check them against a stored object's ETag."""

    def __init__(self, etag: str, size_bytes: int) -> None:
        found = ETAG.fullmatch(etag)
        self._expected = found[1] if found else etag
        parts = int(found[2] or 0) if found else 0
        self.is_conclusive = parts <= 1
        """Whether a mismatch proves that the bytes are not the object's."""
        self._whole = None if parts else _md5()
        self._guesses = [_Parts(size) for size in _part_sizes(size_bytes, parts)] if parts else []

    def update(self, data: bytes) -> None:
        if self._whole is not None:
            self._whole.update(data)
        for guess in self._guesses:
            guess.update(data)

    def matches(self) -> bool:
        if self._whole is not None:
            return self._whole.hexdigest() == self._expected
        return any(guess.hexdigest() == self._expected for guess in self._guesses)


class _Parts:
    """Computes the ETag checksum that a file would have after an S3 multipart upload with a given part size."""

    def __init__(self, part_bytes: int) -> None:
        self._part_bytes = self._left = part_bytes
        self._finished, self._current = _md5(), _md5()

    def update(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            if not self._left:
                self._finished.update(self._current.digest())
                self._current, self._left = _md5(), self._part_bytes
            taken, rest = rest[: self._left], rest[self._left :]
            self._current.update(taken)
            self._left -= len(taken)

    def hexdigest(self) -> str:
        total = self._finished.copy()
        total.update(self._current.digest())
        return total.hexdigest()


def _part_sizes(size_bytes: int, parts: int) -> list[int]:
    """Return the likeliest part sizes that divide an object into this many parts."""
    if parts == 1:
        return [max(size_bytes, 1)]
    smallest_mib = max(1, -(-size_bytes // (parts * MIB)))
    sizes = (mib * MIB for mib in dict.fromkeys((*PART_SIZES_MIB, smallest_mib)))
    return [size for size in sizes if -(-size_bytes // size) == parts][:GUESSES_MAX]


def _md5() -> hashlib._Hash:
    return hashlib.md5(usedforsecurity=False)
