"""This node's network addresses, and one STUN binding request (RFC 8489) to the server that its owner named.

The daemon sends the request itself, so that a node without UDP does not start the child process to find that out.
"""

from __future__ import annotations

import os
import socket
import struct
from math import inf
from typing import NamedTuple

import ifaddr
import trio

from mesh.errors import UnreachableError
from mesh.transports.address import parse_address
from mesh.webrtc.sdp import is_unicast
from mesh.webrtc.service import INTERFACES_MAX, Network, Stun

RESOLVE_S = 3.0
WAITS_S = (0.5, 0.5, 1.0, 1.0)
"""The timeout after each transmission of the request."""

FRESH_S = 5.0
"""A result is reused for this long, so attempts with many peers share one request."""

_HEADER = struct.Struct("!HHI12s")
_ATTRIBUTE = struct.Struct("!HH")
_BINDING_REQUEST, _BINDING_SUCCESS = 0x0001, 0x0101
_MAGIC_COOKIE = 0x2112A442
_XOR_MAPPED_ADDRESS = 0x0020


class Probe(NamedTuple):
    network: Network
    stun_server: str  # IP:PORT if the server answered, otherwise ""


class Prober:
    """Finds this node's interfaces and NAT behaviour on demand. `stun` is `HOST:PORT`, or "" to contact no server."""

    def __init__(self, stun: str) -> None:
        self._stun = stun
        self._lock = trio.Lock()
        self._last: Probe | None = None
        self._expires_at = -inf

    async def probe(self) -> Probe:
        async with self._lock:
            if self._last is None or trio.current_time() >= self._expires_at:
                result, server, _ = await _query(self._stun) if self._stun else (Stun.NOT_SET, "", "")
                self._last = Probe(Network(_interfaces(), result), server)
                self._expires_at = trio.current_time() + FRESH_S
            return self._last


def mapped_address(packet: bytes, transaction: bytes) -> tuple[str, int] | None:
    """Return this node's public IPv4 address and port from a STUN binding response.

    Return None if the packet is not a success response with this STUN transaction id.
    """
    if len(packet) < _HEADER.size:
        return None
    if _HEADER.unpack_from(packet) != (_BINDING_SUCCESS, len(packet) - _HEADER.size, _MAGIC_COOKIE, transaction):
        return None
    offset = _HEADER.size
    while offset + _ATTRIBUTE.size <= len(packet):
        kind, length = _ATTRIBUTE.unpack_from(packet, offset)
        offset += _ATTRIBUTE.size
        if kind == _XOR_MAPPED_ADDRESS and length >= 8 and offset + length <= len(packet):
            port, host = struct.unpack_from("!HI", packet, offset + 2)
            return socket.inet_ntoa((host ^ _MAGIC_COOKIE).to_bytes(4)), port ^ (_MAGIC_COOKIE >> 16)
        offset += length + -length % 4
    return None


async def public_address(stun: str) -> str:
    """Return the IPv4 address from which the STUN server at `HOST:PORT` sees this machine."""
    result, _, address = await _query(stun)
    if not address:
        why = "its name has no IPv4 address" if result is Stun.UNRESOLVED else "it does not answer"
        raise UnreachableError(f"cannot use the STUN server {stun}", why=why)
    return address


def _interfaces() -> tuple[str, ...]:
    try:
        adapters = ifaddr.get_adapters()
    except OSError as error:
        raise UnreachableError("cannot list the network interfaces", why=error.strerror or "") from error
    found = [
        f"{host}/{ip.network_prefix}"
        for adapter in adapters
        for ip in adapter.ips
        if is_unicast(host := ip.ip if isinstance(ip.ip, str) else ip.ip[0])
    ]
    return tuple(found[:INTERFACES_MAX])


async def _query(stun: str) -> tuple[Stun, str, str]:
    """Return the result and, if the server answered, its `IP:PORT` and this node's public address."""
    address = parse_address(stun)
    try:
        with trio.fail_after(RESOLVE_S):
            # aioice uses STUN over IPv4 only.
            found = await trio.socket.getaddrinfo(address.host, address.port, socket.AF_INET, socket.SOCK_DGRAM)
    except OSError, UnicodeError, trio.TooSlowError:
        return Stun.UNRESOLVED, "", ""
    host = str(found[0][4][0])
    try:
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            await udp.connect((host, address.port))
            if (mapped := await _bind_request(udp)) is None:
                return Stun.SILENT, "", ""
            result = Stun.SAME_PORT if mapped[1] == udp.getsockname()[1] else Stun.OTHER_PORT
            return result, f"{host}:{address.port}", mapped[0]
    except OSError:  # there is no route, or a firewall rejected the request
        return Stun.SILENT, "", ""


async def _bind_request(udp: trio.socket.SocketType) -> tuple[str, int] | None:
    transaction = os.urandom(12)
    for wait_s in WAITS_S:
        await udp.send(_HEADER.pack(_BINDING_REQUEST, 0, _MAGIC_COOKIE, transaction))
        with trio.move_on_after(wait_s):
            while (mapped := mapped_address(await udp.recv(2048), transaction)) is None:
                pass
            return mapped
    return None
