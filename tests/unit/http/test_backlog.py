"""A queue of new connections that is longer than its clients' patience is cut short; a burst is waited out."""

from __future__ import annotations

import socket
import time
from contextlib import ExitStack

import pytest
import trio
import trio.testing

from mesh.http.backlog import ABANDONED_MIN, OVERLOAD_S, Backlog
from mesh.http.limits import HttpLimits
from mesh.http.server import HttpServer
from tests.unit.http.test_admission import GET, answer, heard


def test_nobody_is_shed_for_waiting_as_long_as_hardly_anybody_leaves() -> None:
    backlog = Backlog(0.25)
    for now in range(0, 100, 10):
        assert not any(backlog.is_stale(now, 5.0, is_abandoned=True) for _ in range(ABANDONED_MIN - 1))
        assert not any(backlog.is_stale(now, 5.0, is_abandoned=False) for _ in range(1000))


def test_who_leaves_at_once_proves_nothing() -> None:
    backlog = Backlog(0.25)
    assert not any(backlog.is_stale(0.0, 0.01, is_abandoned=True) for _ in range(1000))
    assert not backlog.is_stale(0.0, 5.0, is_abandoned=False)


def test_shedding_lasts_while_clients_leave_and_ends_by_itself() -> None:
    backlog = Backlog(0.25)
    assert [backlog.is_stale(0.0, 1.0, is_abandoned=True) for _ in range(ABANDONED_MIN)][-1]
    assert not backlog.is_stale(0.5, 1.0, is_abandoned=False), "they may have left at one stroke"
    for now in range(1, 60):
        assert backlog.is_stale(now, 0.3, is_abandoned=True)
        assert backlog.is_stale(now + 0.5, 0.3, is_abandoned=False)
        assert not backlog.is_stale(now, 0.2, is_abandoned=False)
    assert not backlog.is_stale(59 + OVERLOAD_S, 5.0, is_abandoned=False)


@pytest.mark.real_time
@pytest.mark.parametrize("leaving", [0, 2 * ABANDONED_MIN])
async def test_a_crowd_that_has_left_is_shed_and_who_waits_behind_it_is_served(leaving: int) -> None:
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listeners[0].socket.getsockname()
    server = HttpServer(answer, HttpLimits(backlog_s=1.0))
    with ExitStack() as sockets, trio.fail_after(20):

        def ask() -> socket.socket:
            sock = sockets.enter_context(socket.create_connection(address))
            sock.sendall(GET)
            return sock

        for _ in range(leaving):
            ask().close()
        patient = ask()
        await trio.sleep(1.1)  # the fault's own length, by the kernel's clock
        patient.sendall(b"\r\n")  # which makes it no younger
        async with trio.open_nursery() as nursery:
            await nursery.start(server.run, listeners)
            assert (await heard(trio.SocketStream(trio.socket.from_stdlib_socket(patient)))).endswith(b"hello")
            assert (await heard(trio.SocketStream(trio.socket.from_stdlib_socket(ask())))).endswith(b"hello")
            nursery.cancel_scope.cancel()
    assert dict(server.statistics().refused).get("limit.backlog", 0) == (leaving and leaving - ABANDONED_MIN + 1)


@pytest.mark.real_time
async def test_once_the_queue_was_empty_the_next_burst_is_waited_out_again() -> None:
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listeners[0].socket.getsockname()
    server = HttpServer(answer, HttpLimits(backlog_s=0.05))
    for _ in range(2 * ABANDONED_MIN):
        with socket.create_connection(address) as leaving:
            leaving.sendall(GET)
    await trio.sleep(0.1)  # the fault's own length, by the kernel's clock
    with trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            await nursery.start(server.run, listeners)
            await trio.testing.wait_all_tasks_blocked()
            assert dict(server.statistics().refused)["limit.backlog"] > 0
            patient = socket.create_connection(address)
            patient.sendall(GET)
            time.sleep(0.1)
            assert (await heard(trio.SocketStream(trio.socket.from_stdlib_socket(patient)))).endswith(b"hello")
            nursery.cancel_scope.cancel()
