"""Chooses a free loopback port for an app, and makes the sockets that connect to an app's port.

The port is below the kernel's ephemeral range (32768 and up by default), so no outgoing connection can take it before
the app binds it.

Where the sandbox has a packet filter, an app's port ignores connections that lack the port's random key, so other users
of the machine cannot bypass the ingress. `scheduler.runtimes.socket_rules` has the filter.
"""

from __future__ import annotations

import errno
import os
import random
import socket
from collections.abc import Container, Iterable
from pathlib import Path
from typing import NamedTuple

from mesh.errors import ExhaustedError

PORT_FIRST, PORT_LAST = 20_000, 32_000
TRIES_MAX = 200

KEY_OPTION, KEY_BYTES = bytes((148, 20, 255, 255)), 16
"""A key is sent as an IPv4 Router Alert option with a reserved value (RFC 2113). Any user may set that option, and
Linux neither acts on it nor copies it to the accepted socket, where some servers would reject it."""

_keys: dict[int, bytes] = {}
"""The IPv4 option for each loopback port that an app of this process has had."""


class ContainerPort(NamedTuple):
    """A port in the network of a container on this node."""

    run_folder: Path
    number: int
    client: str = ""  # the address of a published port's client, which the container is to see

    def __str__(self) -> str:
        return str(self.number)


LocalPort = int | ContainerPort
"""A port of a replica on this node. A plain number is on the node's loopback."""


def assign_key(port: int) -> bytes:
    """Return the key of a port, which is created for its first app. `apps exec` and later runs get the same one."""
    return _keys.setdefault(port, KEY_OPTION + os.urandom(KEY_BYTES))


def remember_key(ports: Iterable[int], key: bytes) -> None:
    """Note the key that a running app's ports require."""
    _keys.update(dict.fromkeys(ports, key))


def key_of(port: int) -> bytes:
    """Return the key of a loopback port, or b"" if it has none."""
    return _keys.get(port, b"")


def loopback_socket(port: int, flags: int = 0) -> socket.socket:
    """Return a new TCP socket that an app's loopback port accepts."""
    sock = socket.socket(type=socket.SOCK_STREAM | flags)
    if key := key_of(port):
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_OPTIONS, key)
    return sock


async def socket_for(port: LocalPort) -> tuple[socket.socket, tuple[str, int]]:
    """Return a new socket that can reach the port, and the address to connect it to.

    Raises:
        OSError: There is no descriptor to spare, or the container does not run.
    """
    if isinstance(port, int):
        return loopback_socket(port), ("127.0.0.1", port)
    from scheduler.containers.model import CONTAINER_ADDRESS
    from scheduler.containers.sockets import bind_to_client, container_socket

    sock = await container_socket(port.run_folder)
    try:
        if port.client:
            bind_to_client(sock, port.client)
    except BaseException:
        sock.close()
        raise
    return sock, (CONTAINER_ADDRESS, port.number)


def can_listen(port: int) -> bool:
    """Return whether a server could take a port again, despite the closed connections of its predecessor."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("0.0.0.0", port))  # noqa: S104 - it never listens; this finds a server at any address
        except OSError as error:
            if error.errno in (errno.EADDRINUSE, errno.EACCES):
                return False
            raise
    return True


def free_port(rng: random.Random, given: Container[int] = ()) -> int:
    """A port that nobody listened on a moment ago.

    Args:
        given: To others, who may have yet to open theirs: whoever did so first would be taken for both.
    """
    for _ in range(TRIES_MAX):
        port = rng.randint(PORT_FIRST, PORT_LAST)
        if port in given:
            continue
        with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError as error:
                if error.errno in (errno.EADDRINUSE, errno.EACCES):
                    continue
                raise
        return port
    raise ExhaustedError(
        f"no free port found after {TRIES_MAX} attempts", why=f"apps use ports {PORT_FIRST} to {PORT_LAST}"
    )
