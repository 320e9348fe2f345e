"""Opens a TCP connection to an external PostgreSQL server and negotiates TLS. Everything here blocks.

Source: PostgreSQL 15, section 55.2.10 (SSL session encryption); RFC 5929, section 4.1 (channel binding).
"""

from __future__ import annotations

import errno
import hashlib
import socket
import ssl
import time
from functools import lru_cache
from ipaddress import ip_address
from typing import TYPE_CHECKING

from query.attached.address import Address
from query.errors import SqlError, SqlUnavailable
from query.pgwire import requests

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

KEEPALIVE = ((socket.TCP_KEEPIDLE, 30), (socket.TCP_KEEPINTVL, 10), (socket.TCP_KEEPCNT, 3))
"""A server that vanishes without closing an idle connection is noticed after a minute."""

NO_ROUTE = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


class NoIpv6Error(OSError):
    """The host has only IPv6 addresses, and this machine has no route to them."""


WOULD_BLOCK = (ssl.SSLWantReadError, ssl.SSLWantWriteError)


class TlsSocket(ssl.SSLSocket):
    """A TLS socket that blocks as a plain one does, so that the reactor can watch it.

    It raises `BlockingIOError`, and a short read or write means that the kernel has no more data or room.
    """

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        data = b""
        try:
            while len(data) < buflen and (record := super().recv(buflen - len(data), flags)):
                data += record
        except WOULD_BLOCK:
            if not data:
                raise BlockingIOError from None
        except OSError:
            if not data:  # otherwise the next read fails too
                raise
        return data

    def send(self, data: ReadableBuffer, flags: int = 0) -> int:
        view, sent = memoryview(data), 0
        try:
            while sent < len(view):
                sent += super().send(view[sent:], flags)
        except WOULD_BLOCK:
            if not sent:
                raise BlockingIOError from None
        return sent


def open_socket(address: Address, deadline: float, peer: tuple[str, int] | None = None) -> socket.socket:
    """Connect before a `time.monotonic` deadline, and return a non-blocking socket.

    Args:
        peer: The IP address and port to use instead of resolving the host again.

    Raises:
        SqlError: 08001.
    """
    connection = None
    try:
        connection = _connect(peer or (address.host, address.port), deadline)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in KEEPALIVE:
            connection.setsockopt(socket.IPPROTO_TCP, option, value)
        if address.sslmode != "disable" and _offers_tls(connection, address, deadline):
            context = _context(address.sslmode, address.roots)
            connection.settimeout(_remaining(deadline))
            connection = context.wrap_socket(connection, server_hostname=address.host.rstrip("."))
        connection.setblocking(False)
    except (OSError, SqlError) as error:
        if connection is not None:
            connection.close()
        if isinstance(error, SqlError):
            raise
        raise _failure(address, error) from None
    return connection


def _connect(place: tuple[str, int], deadline: float) -> socket.socket:
    """Try each address of a host with its share of the time, so that one dead address does not use all of it."""
    found = socket.getaddrinfo(*place, type=socket.SOCK_STREAM)
    failure: OSError = TimeoutError()
    for tried, (*_, target) in enumerate(found):
        try:
            return socket.create_connection((str(target[0]), place[1]), _remaining(deadline) / (len(found) - tried))
        except OSError as error:
            failure = error
    if failure.errno in NO_ROUTE and all(family == socket.AF_INET6 for family, *_ in found):
        raise NoIpv6Error(failure.errno, failure.strerror)
    raise failure


def _offers_tls(connection: socket.socket, address: Address, deadline: float) -> bool:
    connection.settimeout(_remaining(deadline))
    connection.sendall(requests.SSL_REQUEST)
    answer = connection.recv(1)  # one byte only: anything after it would be unencrypted
    if not answer:
        raise cannot_connect(address, "the server closed the connection")
    if answer not in (b"S", b"N"):
        raise cannot_connect(address, "the server does not speak the PostgreSQL protocol", "Check the port.")
    if answer == b"N" and address.sslmode not in ("allow", "prefer"):
        hint = "Turn TLS on there. With sslmode=disable instead, anybody on the way can read and change the data."
        raise cannot_connect(address, f"the server does not support TLS, but sslmode is {address.sslmode}", hint)
    return answer == b"S"


@lru_cache(maxsize=8)
def _context(sslmode: str, roots: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.sslsocket_class = TlsSocket
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.check_hostname = sslmode == "verify-full"
    if not sslmode.startswith("verify-"):
        context.verify_mode = ssl.CERT_NONE
    elif not roots:
        context.load_default_certs()
    else:
        try:
            context.load_verify_locations(cadata=roots.encode("ascii", "ignore").decode())
        except ssl.SSLError:
            raise SqlError("08001", "the CA certificate of sslrootcert is not valid PEM") from None
    return context


def _remaining(deadline: float) -> float:
    remaining = deadline - time.monotonic()
    if remaining <= 0:
        raise TimeoutError
    return remaining


def _failure(address: Address, error: OSError) -> SqlError:
    if isinstance(error, ssl.SSLCertVerificationError):
        hint = (
            "If the server has its own CA, add sslrootcert=FILE to the URL. "
            "With sslmode=no-verify instead, anybody on the way to the server can pose as it."
        )
        return cannot_connect(address, f"its certificate was rejected: {error.verify_message}", hint)
    if isinstance(error, NoIpv6Error):
        why = f"it has only IPv6 addresses, which this node cannot reach ({error.strerror})"
        return cannot_connect(address, why, "Use a host with IPv4; at Supabase, the URL of the session pooler.")
    if isinstance(error, TimeoutError):
        return cannot_connect(address, "the connection timed out")
    if isinstance(error, ssl.SSLError):
        return cannot_connect(address, f"the TLS handshake failed ({error.reason or type(error).__name__})")
    if isinstance(error, socket.gaierror):
        return cannot_connect(address, f"cannot resolve the host name ({error.strerror})")
    return cannot_connect(address, (error.strerror or type(error).__name__).lower())


def cannot_connect(address: Address, why: str, hint: str = "") -> SqlError:
    return SqlUnavailable("08001", f"cannot connect to {address.place}: {why}", hint=hint)


def is_private(connection: socket.socket) -> bool:
    """Check whether the connection is encrypted or stays on this machine."""
    return isinstance(connection, ssl.SSLSocket) or ip_address(connection.getpeername()[0]).is_loopback


def channel_binding(connection: socket.socket) -> bytes:
    """Hash the server's certificate for SCRAM. Return b"" without TLS, or if its signature names no hash function."""
    certificate = connection.getpeercert(binary_form=True) if isinstance(connection, ssl.SSLSocket) else None
    if not certificate:
        return b""
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm

    try:
        algorithm = x509.load_der_x509_certificate(certificate).signature_hash_algorithm
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        return b""
    if algorithm is None:
        return b""
    return hashlib.new("sha256" if algorithm.name in ("md5", "sha1") else algorithm.name, certificate).digest()
