"""The addresses under which a node's own apps visit its ingress. No I/O.

The daemon makes such a connection from an address of 127.67.0.0/16, which also survives the way through Caddy. Servers
replace it by the same host in 198.18.0.0/16 (RFC 2544), which no app takes for a local client. Any process of the
machine can use these sources, but no other machine can.
"""

from __future__ import annotations

import zlib

SOURCE_PREFIX, VISITOR_PREFIX = "127.67.", "198.18."


def source_address(app: str) -> str:
    """Return the loopback address of an app's connections. Each app has its own, so that limits count it alone."""
    high, low = divmod(zlib.crc32(app.encode()) % (256 * 254), 254)
    return f"{SOURCE_PREFIX}{high}.{low + 1}"


def visitor_address(peer: str) -> str:
    """Return the address that stands for a connection's peer if that is an app, and otherwise ""."""
    peer = peer.removeprefix("::ffff:")
    return VISITOR_PREFIX + peer.removeprefix(SOURCE_PREFIX) if peer.startswith(SOURCE_PREFIX) else ""
