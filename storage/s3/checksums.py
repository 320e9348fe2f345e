"""The checksums that S3 clients send with a body, in Content-MD5 or an x-amz-checksum-* header."""

from __future__ import annotations

import base64
import hashlib
import zlib
from collections.abc import Callable
from functools import cache
from typing import Protocol

from storage.s3.errors import S3Error

CHECKSUM_PREFIX = "x-amz-checksum-"
_NOT_VALUES = frozenset({"x-amz-checksum-algorithm", "x-amz-checksum-mode", "x-amz-checksum-type"})

_Calculate = Callable[[bytes | memoryview, int], int]


class Digest(Protocol):
    def update(self, data: bytes | memoryview, /) -> None: ...

    def digest(self) -> bytes: ...


class _Crc:
    def __init__(self, calculate: _Calculate, size_bytes: int) -> None:
        self._calculate = calculate
        self._size_bytes = size_bytes
        self._value = 0

    def update(self, data: bytes | memoryview, /) -> None:
        if data:
            self._value = self._calculate(data, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._size_bytes)


@cache
def _model(name: str) -> _Calculate:
    import anycrc  # type: ignore[import-untyped]

    calculate: _Calculate = anycrc.Model(name).calc
    return calculate


ALGORITHMS: dict[str, Callable[[], Digest]] = {
    "crc32": lambda: _Crc(zlib.crc32, 4),
    "crc32c": lambda: _Crc(_model("CRC32-ISCSI"), 4),
    "crc64nvme": lambda: _Crc(_model("CRC64-NVME"), 8),
    "md5": lambda: hashlib.md5(usedforsecurity=False),
    "sha1": lambda: hashlib.sha1(usedforsecurity=False),
    "sha256": hashlib.sha256,
    "sha512": hashlib.sha512,
}


def is_checksum_header(name: str) -> bool:
    """Tell whether a header carries the value of a checksum."""
    return name.startswith(CHECKSUM_PREFIX) and name not in _NOT_VALUES


def new_digest(header: str) -> Digest:
    """Start the checksum that an x-amz-checksum-* header names."""
    start = ALGORITHMS.get(header.removeprefix(CHECKSUM_PREFIX))
    if start is None:
        names = ", ".join(name.upper() for name in ALGORITHMS)
        raise S3Error(501, "NotImplemented", f"This checksum algorithm is not supported. Use one of {names}.")
    return start()


def encode_digest(digest: Digest) -> str:
    return base64.b64encode(digest.digest()).decode()


def decode_digest(text: str, digest: Digest) -> bytes | None:
    """Decode a client's value for `digest`, or return None if it is not Base64 of the right length."""
    try:
        value = base64.b64decode(text, validate=True)
    except ValueError:
        return None
    return value if len(value) == len(digest.digest()) else None
