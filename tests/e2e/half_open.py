"""Handshakes that never end, from two hundred addresses; whoever is thrown out comes back."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from itertools import cycle
from threading import Event

import trio

from mesh.loop.descriptors import raise_limit
from mesh.security.tls import join_context
from mesh.transports.tcp import split_address
from tests.e2e.attackers import ADDRESSES

AGAIN_S = 0.25
"""With a thousand of them a place that is free is taken within a millisecond."""


def client_hello() -> bytes:
    """A joiner's first bytes, which cost the server a signature."""
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        join_context().wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    return outgoing.read()


async def _again_and_again(address: str, source: str, words: bytes) -> None:
    while True:
        with suppress(OSError), trio.socket.socket() as sock:
            await sock.bind((source, 0))
            await sock.connect(split_address(address))
            await sock.send(words)
            while await sock.recv(4096):
                continue
        await trio.sleep(AGAIN_S)


async def _flood(address: str, connections: int, over: Event) -> None:
    hello = client_hello()
    sources, words = cycle(ADDRESSES), cycle((b"", hello[:40], hello))
    async with trio.open_nursery() as nursery:
        for _ in range(connections):
            nursery.start_soon(_again_and_again, address, next(sources), next(words))
        await trio.to_thread.run_sync(over.wait)
        nursery.cancel_scope.cancel()


@contextmanager
def half_open(address: str, connections: int) -> Iterator[None]:
    """A third of them say nothing, a third a part of TLS's first message, a third all of it and no more."""
    raise_limit()
    over = Event()
    with ThreadPoolExecutor(1) as thread:
        flood = thread.submit(partial(trio.run, _flood, address, connections, over))
        try:
            yield
        finally:
            over.set()
            flood.result()
