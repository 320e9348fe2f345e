"""The gossip UDP socket, with batched reads and non-blocking sends.

Measured: reading up to 64 datagrams per wake-up handles 650,000 per second; one await per datagram handles 80,000.
"""

from __future__ import annotations

import errno
import ipaddress
import socket
from collections.abc import Iterator
from functools import lru_cache

import trio

from mesh.dataclass import dataclass
from mesh.errors import UsageError
from mesh.transports.address import parse_address

DRAIN_MAX = 64
"""Maximum number of datagrams read before yielding to other tasks."""

READ_BYTES = 2048
"""Receive buffer size for one datagram. A longer datagram is truncated and then fails authentication."""

LOOKUPS_MAX = 8
NAMES_MAX = 1024
DNS_TTL_S = 5.0
"""The lifetime of a cached DNS result. A container gets a new address, under its old name, at each restart."""


@dataclass(frozen=True, slots=True)
class DatagramStatistics:
    received: int
    sent: int
    unsent: int  # full send buffer, no route, or unknown host


class Datagrams:
    """Non-blocking sends and batched reads on the gossip UDP socket. It closes only its own duplicate descriptor."""

    def __init__(self, bound: socket.socket | trio.socket.SocketType) -> None:
        # trio's socket has no non-blocking calls; a duplicate of the descriptor has the same queue.
        self._socket = socket.fromfd(bound.fileno(), bound.family, socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        self._names: dict[str, tuple[float, tuple[str, int] | None]] = {}
        self._resolving: set[str] = set()
        self._received = 0
        self._sent = 0
        self._unsent = 0

    def close(self) -> None:
        self._socket.close()

    def statistics(self) -> DatagramStatistics:
        return DatagramStatistics(self._received, self._sent, self._unsent)

    async def wait(self) -> None:
        """Wait until the socket is readable."""
        await trio.lowlevel.wait_readable(self._socket)

    def drain(self) -> Iterator[tuple[bytes, str]]:
        """Yield up to `DRAIN_MAX` queued datagrams, each with its source address."""
        for _ in range(DRAIN_MAX):
            try:
                datagram, source = self._socket.recvfrom(READ_BYTES)
            except BlockingIOError:
                return
            except OSError as error:
                # An ICMP error for an earlier send. More datagrams may still be queued.
                if error.errno not in (errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH):
                    raise
                continue
            self._received += 1
            yield datagram, join_address(source[0], source[1])

    def send_nowait(self, address: str, datagram: bytes) -> bool:
        """Send a datagram without blocking. Return False if it was dropped locally."""
        target = self._resolved(address)
        if target is not None:
            try:
                self._socket.sendto(datagram, target)
            except OSError:  # full buffer, no route, or above the MTU: the caller counts it as a failed probe
                target = None
        if target is None:
            self._unsent += 1
            return False
        self._sent += 1
        return True

    def look_up(self, address: str, nursery: trio.Nursery) -> None:
        """Resolve the address's host name in the background unless it is cached, so that no send waits for DNS."""
        if numeric_address(address) is not None or address in self._resolving or len(self._resolving) >= LOOKUPS_MAX:
            return
        known = self._names.get(address)
        if known is None or trio.current_time() >= known[0]:
            self._resolving.add(address)
            nursery.start_soon(self._resolve, address)

    async def _resolve(self, address: str) -> None:
        found: tuple[str, int] | None = None
        try:
            host, port = split_address(address)
            with trio.move_on_after(5.0):
                answers = await trio.socket.getaddrinfo(host, port, family=self._socket.family, type=socket.SOCK_DGRAM)
                found = (str(answers[0][4][0]), port)
        except OSError, UnicodeError, UsageError:
            found = None
        finally:
            self._resolving.discard(address)
        if len(self._names) >= NAMES_MAX:
            self._names.clear()
        self._names[address] = (trio.current_time() + DNS_TTL_S, found)

    def _resolved(self, address: str) -> tuple[str, int] | None:
        target = numeric_address(address)
        if target is None and address in self._names:
            target = self._names[address][1]
        return target


def join_address(host: str, port: int) -> str:
    """Format host:port, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    """Return the host and port of an address that takes datagrams.

    Raises:
        UsageError: It is not HOST:PORT.
    """
    parsed = parse_address(address)
    if parsed.scheme != "tcp":
        raise UsageError(f"cannot send a datagram to {address}", why="it is a URL")
    return parsed.host, parsed.port


@lru_cache(maxsize=NAMES_MAX)
def numeric_address(address: str) -> tuple[str, int] | None:
    """Return (IP address, port), or None if the address needs a DNS lookup or is not HOST:PORT."""
    try:
        host, port = split_address(address)
        ipaddress.ip_address(host)
    except UsageError, ValueError:
        return None
    return host, port
