"""A TCP connection that is joined to another: on one node, over a link, and through a third node."""

import os
import socket
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from mesh.http.streams import SocketByteStream
from mesh.link.frame_rate import BURST_MAX, PER_SECOND_MAX, FramePace, FrameRate
from mesh.names import Role
from mesh.stream_copy import abort, copy_stream, join_streams, watched
from tests.unit.mesh.nodes import make_nodes, running, soon

WAYS = ("one node", "link", "third node", "tasks")


def tcp_pair():
    """Return a plain socket for the copy, and a trio stream at its other end for the test."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        outer = socket.create_connection(listener.getsockname())
        inner = listener.accept()[0]
        inner.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # as on every socket that the daemon copies
        return inner, trio.SocketStream(trio.socket.from_stdlib_socket(outer))


async def read(stream, count):
    data = b""
    while len(data) < count and (piece := await stream.receive_some(count - len(data))):
        data += piece
    return data


async def read_rest(stream):
    return b"".join([piece async for piece in stream])


async def exchange(world):
    for _ in range(3):
        await world.client.send_all(b"ask")
        assert await read(world.server, 3) == b"ask"
        await world.server.send_all(b"row")
        assert await read(world.client, 3) == b"row"


@asynccontextmanager
async def joined(folder, way, half_closed_s=600.0):
    """Yield the client's and the server's stream, with both directions waiting in their callbacks."""
    first, second, third = make_nodes(folder, 3)
    (near, client), (far, server) = tcp_pair(), tcp_pair()
    wrap = SocketByteStream if way == "tasks" else watched
    world = SimpleNamespace(client=client, server=server, far_node=second, scope=trio.CancelScope())
    world.near_ended, world.far_ended = trio.Event(), trio.Event()

    async def join(one, other, ended):
        try:
            await join_streams(one, other, half_closed_s)
        finally:
            ended.set()
            with trio.CancelScope(shield=True):
                await one.aclose()
                await other.aclose()

    async def serve(caller, header, tunnel):
        await join(tunnel, wrap(far), world.far_ended)

    async def forward(caller, header, tunnel):
        await join(tunnel, await third.peers.open_tunnel(second.id, "copy", b"", deadline=soon()), trio.Event())

    async def connect():
        if way == "one node":
            onward, world.far_ended = wrap(far), world.near_ended
        else:
            through = third if way == "third node" else second
            onward = await first.peers.open_tunnel(through.id, "copy", b"", deadline=soon())
        with world.scope:
            await join(wrap(near), onward, world.near_ended)

    second.server.register_tunnel("copy", Role.TRUSTED, serve)
    third.server.register_tunnel("copy", Role.TRUSTED, forward)
    async with running([first, second, third]) as nursery, client, server:
        nursery.start_soon(connect)
        with trio.fail_after(60):
            await exchange(world)
            yield world


async def both_end(world):
    await world.near_ended.wait()
    await world.far_ended.wait()


@pytest.mark.parametrize("way", WAYS)
async def test_each_side_may_go_on_after_the_others_half_close(tmp_path, way):
    async with joined(tmp_path, way) as world:
        await world.client.send_all(b"last")
        await world.client.send_eof()
        assert await read_rest(world.server) == b"last"
        await world.server.send_all(b"answer")
        await world.server.send_eof()
        assert await read_rest(world.client) == b"answer"
        await both_end(world)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("by_client", [False, True])
async def test_a_reset_arrives_as_a_reset_after_the_last_bytes(tmp_path, way, by_client):
    async with joined(tmp_path, way) as world:
        leaving, staying = (world.client, world.server) if by_client else (world.server, world.client)
        await leaving.send_all(b"error")
        abort(leaving)
        await leaving.aclose()
        assert await read(staying, 5) == b"error"
        with pytest.raises(trio.BrokenResourceError):
            await staying.receive_some()
        await both_end(world)


async def test_a_reset_that_a_write_notices_does_not_arrive_as_eof(tmp_path):
    async with joined(tmp_path, "one node") as world:
        await trio.testing.wait_all_tasks_blocked()
        os.write(world.client.socket.fileno(), b"ask")  # the reactor gets this event first, and writes to the server
        abort(world.server)
        world.server.socket.close()
        with pytest.raises(trio.BrokenResourceError):
            await world.client.receive_some()


@pytest.mark.parametrize("way", ["link", "third node"])
async def test_a_lost_link_resets_both_sides(tmp_path, way):
    async with joined(tmp_path, way) as world:
        world.far_node.stop()
        for stream in (world.client, world.server):
            with pytest.raises(trio.BrokenResourceError):
                await stream.receive_some()


@pytest.mark.parametrize("way", WAYS)
async def test_a_cancelled_copy_resets_both_sides(tmp_path, way):
    async with joined(tmp_path, way) as world:
        world.scope.cancel()
        for stream in (world.client, world.server):
            with pytest.raises(trio.BrokenResourceError):
                await stream.receive_some()


@pytest.mark.parametrize("way", WAYS)
async def test_only_a_half_closed_connection_has_an_idle_limit(tmp_path, way):
    async with joined(tmp_path, way, half_closed_s=0.4) as world:
        await trio.sleep(0.6)
        await exchange(world)
        await world.client.send_eof()
        for _ in range(6):  # longer than the limit, but never silent for that long
            await trio.sleep(0.1)
            await world.server.send_all(b".")
            assert await read(world.client, 1) == b"."
        with pytest.raises(trio.BrokenResourceError):
            await world.client.receive_some()
        await both_end(world)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("piece_bytes", [5_000, 1 << 20])
async def test_a_slow_reader_holds_the_writer_back_and_gets_everything(tmp_path, way, piece_bytes):
    data, sent = os.urandom(1 << 20) * 24, trio.Event()

    async def write(stream):
        for at in range(0, len(data), piece_bytes):
            await stream.send_all(data[at : at + piece_bytes])
        await stream.send_eof()
        sent.set()

    async with joined(tmp_path, way) as world, trio.open_nursery() as nursery:
        nursery.start_soon(write, world.server)
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert not sent.is_set()
        assert await read_rest(world.client) == data


async def test_small_pieces_pass_without_the_task_unless_they_are_held():
    (near, client), (far, server) = tcp_pair(), tcp_pair()
    source, sink, by_task, is_held = watched(near), watched(far), [], False

    async def send(piece):
        by_task.append(piece)
        await sink.send_all(piece)

    async with client, server, trio.open_nursery() as nursery:
        nursery.start_soon(lambda: copy_stream(source, sink, may_pass=lambda: not is_held, send=send))
        for piece in (b"first", b"quick", b"again", b"held!", b"freed"):
            is_held = piece == b"held!"
            await trio.testing.wait_all_tasks_blocked()
            await client.send_all(piece)
            assert await read(server, 5) == piece
        await client.send_eof()
    source.close()
    sink.close()
    assert by_task == [b"first", b"held!"]


async def test_sockets_that_are_ready_together_are_all_read_before_the_first_check():
    pairs, steps = [(tcp_pair(), tcp_pair()) for _ in range(3)], []

    def may_pass():
        steps.append("check")
        return True

    async def copy(near, far):
        with closing(watched(near)) as source, closing(watched(far)) as sink:
            await copy_stream(source, sink, may_pass=may_pass, on_received=lambda: steps.append("read"))

    async with trio.open_nursery() as nursery:
        for (near, _), (far, _) in pairs:
            nursery.start_soon(copy, near, far)
        for _ in range(2):  # the task copies the first piece
            await trio.testing.wait_all_tasks_blocked()
            steps.clear()
            for (_, client), _ in pairs:
                os.write(client.socket.fileno(), b"row")
            assert [await read(server, 3) for _, (_, server) in pairs] == [b"row"] * 3
        for (_, client), (_, server) in pairs:
            await client.aclose()
            await server.aclose()
    assert steps == ["read"] * 3 + ["check"] * 3


def test_paced_frames_stay_within_the_peers_limit():
    pace, limit, now = FramePace(), FrameRate(0.0), 0.0
    for _ in range(10 * BURST_MAX):
        now += pace.reserve(now, 1)
        limit.consume(now, 1)
    assert now == pytest.approx(10 * BURST_MAX / (PER_SECOND_MAX / 2), rel=0.05)


async def test_tiny_writes_on_an_untrusted_node_wait_and_then_share_a_frame(tmp_path, monkeypatch):
    monkeypatch.setattr(FramePace, "EVERY_S", 1.0)
    trusted, untrusted = make_nodes(tmp_path, 2)
    far, app = tcp_pair()

    async def serve(caller, header, tunnel):
        with closing(watched(far)) as stream:
            await copy_stream(stream, tunnel)

    untrusted.server.register_tunnel("copy", Role.TRUSTED, serve)
    async with running([trusted, untrusted]), app:
        for node in (trusted, untrusted):
            node.knows(trusted.member(), untrusted.member(trusted=False))
        await app.send_all(b".")
        tunnel = await trusted.peers.open_tunnel(untrusted.id, "copy", b"", deadline=soon(), allow_untrusted=True)
        for _ in range(9):
            await trio.testing.wait_all_tasks_blocked()
            await app.send_all(b".")
        await app.send_eof()
        frames = []
        while frame := await tunnel.receive_some(100):
            frames.append(frame)
        assert b"".join(frames) == b"." * 10
        assert len(frames) <= 4
        assert trusted.peers.any_link_to(untrusted.id).frame_pace is None


async def test_a_tunnel_that_is_closed_in_order_does_not_reset_the_server(tmp_path):
    first, second = make_nodes(tmp_path, 2)
    far, server = tcp_pair()

    async def serve(caller, header, tunnel):
        with closing(watched(far)) as stream:
            await join_streams(tunnel, stream)

    second.server.register_tunnel("copy", Role.TRUSTED, serve)
    async with running([first, second]), server:
        tunnel = await first.peers.open_tunnel(second.id, "copy", b"", deadline=soon())
        await trio.testing.wait_all_tasks_blocked()
        await tunnel.send_all(b"last")
        await tunnel.aclose()
        assert await read_rest(server) == b"last"
