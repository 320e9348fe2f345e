"""Reserves ports on loopback that neither a connection nor another test run can take."""

from __future__ import annotations

import errno
import random
import socket
from contextlib import ExitStack
from pathlib import Path

from scheduler.ports import PORT_FIRST

HOST = "127.0.0.1"
LISTENERS = ("LISTEN", "HTTP", "INGRESS", "SQL", "S3")
BLOCK = len(LISTENERS) + 1

PORTS = range(17_000, PORT_FIRST)
"""Above the ports that a real node takes by default, and below those of apps."""


def port_blocks() -> list[range]:
    """Return blocks of ports outside the ephemeral range, where no connection takes the port of a stopped node."""
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    blocks = [range(first, first + BLOCK) for first in PORTS[:-BLOCK:BLOCK]]
    return [block for block in blocks if block[-1] < low or block[0] > high] or blocks


def _bind(stack: ExitStack, port: int, kind: socket.SocketKind) -> None:
    stack.enter_context(socket.socket(socket.AF_INET, kind)).bind((HOST, port))


def reserve_ports(reservations: ExitStack) -> range:
    """Return a free port for each listener. The block's first port stays bound, which keeps other test runs out."""
    blocks = port_blocks()
    random.SystemRandom().shuffle(blocks)
    for block in blocks:
        with ExitStack() as guard, ExitStack() as probes:
            try:
                _bind(guard, block[0], socket.SOCK_STREAM)
                for port in block[1:]:
                    _bind(probes, port, socket.SOCK_STREAM)
                    _bind(probes, port, socket.SOCK_DGRAM)
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                continue
            reservations.enter_context(guard.pop_all())
            return block[1:]
    raise AssertionError(f"no {BLOCK} consecutive ports are free from {PORTS[0]} to {PORTS[-1]}")
