"""Slow clients that hold connections and memory do not lock out other clients."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from itertools import cycle, islice

import pytest

from bench.meshes import scratch
from bench.processes import pss_mib
from mesh.loop.descriptors import raise_limit
from mesh.transports.tcp import split_address
from tests.e2e.attacked_node import MEMORY_MIB_MAX, AttackedNode, attacked_node
from tests.e2e.attackers import ADDRESSES, APP
from tests.e2e.cluster import wait_until

pytestmark = pytest.mark.nightly

MEMORY_MIB = 256
HOARDED = b"POST / HTTP/1.1\r\nHost: %b.localhost\r\nContent-Length: 65000\r\n\r\n" % APP.encode() + bytes(64_000)
"""Ahead of the slowest pace, and short enough to be read whole before a replica is asked."""


@pytest.fixture
def sockets() -> Iterator[ExitStack]:
    raise_limit()
    with ExitStack() as stack:
        yield stack


def say(sockets: ExitStack, node: AttackedNode, door: str, source: str, said: bytes) -> socket.socket:
    """On a connection that stays open, and takes little of any answer."""
    sock = sockets.enter_context(socket.socket())
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.settimeout(60)
    sock.bind((source, 0))
    with suppress(ConnectionError):  # it was turned away
        sock.connect(split_address(node.daemon.addresses[door]))
        sock.sendall(said)
    return sock


def test_who_has_all_connections_at_work_gives_way_to_another_address(sockets: ExitStack) -> None:
    with scratch() as folder, attacked_node(folder, {"connections": 3 * len(ADDRESSES)}) as node:
        for source in islice(cycle(ADDRESSES), 4 * len(ADDRESSES)):
            say(sockets, node, "ingress", source, HOARDED)
        node.ask("ingress")
        assert node.counted()["limit.connections"] > len(ADDRESSES)


def test_bodies_that_are_nearly_whole_do_not_take_all_memory(sockets: ExitStack) -> None:
    with scratch() as folder, attacked_node(folder, {"memory_mib": MEMORY_MIB}) as node:
        for _ in range(25):  # 320 MB
            for source in ADDRESSES:
                say(sockets, node, "ingress", source, HOARDED)
            node.ask("ingress")
            node.ask("http")
        assert node.counted()["limit.memory"] > 0
        assert node.daemon.pid is not None and pss_mib(node.daemon.pid) < MEMORY_MIB


def test_downloads_by_a_link_that_nobody_reads_are_few(sockets: ExitStack) -> None:
    with scratch() as folder, attacked_node(folder, {}) as node:
        (folder / "film").write_bytes(bytes(32 << 20))
        for words in (("mb", "films"), ("upload", str(folder / "film"), "--bucket", "films")):
            assert (done := node.daemon.run("storage", *words)).status == 0, done.err
        url = node.daemon.client.post("/v1/shares", {"bucket": "films", "key": "film", "life_ms": 3_600_000})["url"]
        asked = f"GET {url[url.index('/v1/') :]} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()

        def status_of(sock: socket.socket) -> int:
            return int(sock.recv(12, socket.MSG_WAITALL)[9:])

        told = [status_of(say(sockets, node, "http", source, asked)) for source in ADDRESSES]
        assert told[:65] == [200] * 64 + [429]
        node.ask("http")
        assert node.daemon.pid is not None and pss_mib(node.daemon.pid) < MEMORY_MIB_MAX
        sockets.close()
        wait_until("the link serves again", lambda: status_of(say(sockets, node, "http", "127.9.1.1", asked)) == 200)
