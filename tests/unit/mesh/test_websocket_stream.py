"""The WebSocket transport between the real client and the real HTTP server."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
from wsproto.frame_protocol import FrameProtocol, Opcode

from mesh.http.exchange import Exchange
from mesh.http.server import HttpServer
from mesh.transports.dial import dial_any
from mesh.transports.stream import Stream
from mesh.transports.websocket import accept_websocket
from mesh.transports.ws_framing import FRAMES_PER_ITERATION, StreamFraming
from tests.unit.mesh.stream_suite import Pair, check_stream


@asynccontextmanager
async def gateway() -> AsyncIterator[Pair]:
    accepted, arrivals = trio.open_memory_channel[Stream](1)

    async def handle(exchange: Exchange) -> None:
        await accepted.send(await accept_websocket(exchange))
        await trio.sleep_forever()

    async def pair() -> tuple[Stream, Stream]:
        return await dial_any(address), await arrivals.receive()

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = f"ws://127.0.0.1:{listeners[0].socket.getsockname()[1]}"
    async with trio.open_nursery() as nursery:
        await nursery.start(HttpServer(handle).run, listeners)
        yield pair
        nursery.cancel_scope.cancel()


async def test_a_websocket_is_a_stream_on_both_sides() -> None:
    async with gateway() as pair:

        async def swapped() -> tuple[Stream, Stream]:
            client, server = await pair()
            return server, client

        await check_stream(pair)
        await check_stream(swapped)


def test_fragments_are_joined_and_the_latest_ping_is_answered_with_the_next_send() -> None:
    client, server = StreamFraming(is_client=True), FrameProtocol(client=False, extensions=[])
    wire = server.send_data(b"one ", fin=False) + server.ping(b"a") + server.ping(b"b") + server.send_data(b"two")
    received = b""
    for byte in wire:
        client.feed(bytes([byte]))
        received += client.decode()
    assert received == b"one two"
    server.receive_bytes(client.encode(b"three") + client.encode(b""))
    sent = [(frame.opcode, frame.payload) for frame in server.received_frames()]
    assert sent == [(Opcode.PONG, b"b"), (Opcode.BINARY, b"three")]


def test_a_read_full_of_tiny_frames_is_decoded_in_turns() -> None:
    framing = StreamFraming(is_client=True)
    framing.feed(b"\x82\x01x" * 1000)
    turns = []
    while framing.has_backlog:
        turns.append(len(framing.decode()))
    assert (sum(turns), max(turns)) == (1000, FRAMES_PER_ITERATION)
