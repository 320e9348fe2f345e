"""Verifies an upload against the digests in its headers. An upload that does not match is not stored.

Source: RFC 9530 (Content-Digest, Repr-Digest); RFC 1864 (Content-MD5, the only one that many storage clients send).
"""

from __future__ import annotations

import hashlib
import re
from base64 import b64decode, b64encode
from binascii import Error as NotBase64
from collections.abc import AsyncIterable, AsyncIterator, Mapping

from mesh.errors import UsageError

KNOWN = {"md5": 16, "sha-256": 32, "sha-512": 64}
"""By their names in RFC 9530, with their length in bytes. Others are passed over, as they may be."""

_FIELDS = ("content-digest", "repr-digest")
_MEMBER = re.compile(r"\s*([a-z*][a-z0-9_.*-]*)=:([A-Za-z0-9+/=]*):\s*(?:,|$)")


def digests_of(headers: Mapping[str, str]) -> dict[str, bytes]:
    """By algorithm, what the body's digests are to be.

    Raises:
        UsageError: A field is none of the kind: whoever wants his bytes checked must not think that they were.
    """
    wanted: dict[str, bytes] = {}
    for field in _FIELDS:
        text, position = headers.get(field, ""), 0
        while position < len(text):
            found = _MEMBER.match(text, position)
            if found is None:
                raise _unreadable(field, text)
            if found[1] in KNOWN:
                _add(wanted, field, found[1], found[2])
            position = found.end()
    if "content-md5" in headers:
        _add(wanted, "content-md5", "md5", headers["content-md5"].strip())
    return wanted


def _add(wanted: dict[str, bytes], field: str, algorithm: str, text: str) -> None:
    digest = _decoded(field, algorithm, text)
    if wanted.setdefault(algorithm, digest) != digest:
        raise UsageError(
            f"{field} conflicts with another digest in the request", why=f"they give different {algorithm} values"
        )


async def checked(pieces: AsyncIterable[bytes], wanted: Mapping[str, bytes]) -> AsyncIterator[bytes]:
    """The same pieces; raises UsageError behind the last one if they were not what was announced."""
    # Not for security: a sender compares what has arrived with what he has.
    sums = {name: hashlib.new(name.replace("-", ""), usedforsecurity=False) for name in wanted}
    async for piece in pieces:
        for digest in sums.values():
            digest.update(piece)
        yield piece
    for name, digest in sums.items():
        if digest.digest() != wanted[name]:
            came, announced = (b64encode(each).decode() for each in (digest.digest(), wanted[name]))
            raise UsageError(
                "checksum mismatch: the object was not stored",
                why=f"its {name} is {came}, but the request specified {announced}",
                hint="upload it again",
                code="digest",
            )


def _decoded(field: str, algorithm: str, text: str) -> bytes:
    try:
        digest = b64decode(text, validate=True)
    except NotBase64 as error:
        raise _unreadable(field, text) from error
    if len(digest) != KNOWN[algorithm]:
        raise _unreadable(field, text)
    return digest


def _unreadable(field: str, text: str) -> UsageError:
    return UsageError(f"{field} is not a valid digest", why=repr(text[:100]))
