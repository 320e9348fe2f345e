"""The functions of the extension `uuid-ossp`.

Source: RFC 9562, sections 5.1 and 5.3 to 5.5.
"""

from __future__ import annotations

import hashlib
import secrets
import time
import uuid
from functools import partial

from query.functions.library import Library, Scalar

LIBRARY = Library()

GREGORIAN_TICKS = 0x01B21DD213814000
"""The 100 ns intervals from 1582-10-15 to 1970-01-01."""

MULTICAST = 1 << 40
"""The bit that marks a node id as random, and not as a network card's address."""

CONSTANTS = {
    "uuid_nil": uuid.UUID(int=0),
    "uuid_ns_dns": uuid.NAMESPACE_DNS,
    "uuid_ns_url": uuid.NAMESPACE_URL,
    "uuid_ns_oid": uuid.NAMESPACE_OID,
    "uuid_ns_x500": uuid.NAMESPACE_X500,
}

for _name, _value in CONSTANTS.items():
    LIBRARY.add(_name, Scalar(partial(bytes, _value.bytes)))


@LIBRARY.scalar("uuid_generate_v1", constant=False)
def from_time() -> bytes:
    """Generate a version 1 UUID. Its node id is random, so that it reveals no hardware address."""
    ticks = time.time_ns() // 100 + GREGORIAN_TICKS
    clock = (ticks & 0xFFFFFFFF) << 32 | (ticks >> 32 & 0xFFFF) << 16 | ticks >> 48
    return uuid.UUID(int=clock << 64 | secrets.randbits(64) | MULTICAST, version=1).bytes


def _from_name(algorithm: str, version: int, namespace: bytes, name: str) -> bytes:
    digest = hashlib.new(algorithm, namespace + name.encode(), usedforsecurity=False).digest()
    return uuid.UUID(bytes=digest[:16], version=version).bytes


LIBRARY.add("uuid_generate_v3", Scalar(partial(_from_name, "md5", 3)))
LIBRARY.add("uuid_generate_v5", Scalar(partial(_from_name, "sha1", 5)))
