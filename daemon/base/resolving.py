"""Looks up host names for advice, which must not delay a command for long."""

from __future__ import annotations

import socket
from contextlib import suppress

import trio

RESOLVE_S = 3.0


async def resolve(host: str) -> set[str]:
    """Return a host's addresses, or none if it has none or the resolver does not answer in time."""
    with trio.move_on_after(RESOLVE_S), suppress(socket.gaierror, UnicodeError):
        return {str(each[4][0]) for each in await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)}
    return set()
