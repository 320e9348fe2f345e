"""Probes against real sockets."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from scheduler.agent.health import HealthProbe


async def probe(port: int, path: str, timeout_s: float, *, must_accept: bool = False) -> str | None:
    failure = await HealthProbe(port, path, "web.localhost", timeout_s).check(must_accept=must_accept)
    return failure.text if failure else None


@asynccontextmanager
async def answering(answer: bytes | None) -> AsyncIterator[int]:
    """A server that gives every connection these bytes; None: it accepts and stays silent."""

    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some(4096)
        if answer is None:
            await trio.sleep_forever()
        else:
            await stream.send_all(answer)

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(trio.serve_tcp, serve, 0)
        yield listeners[0].socket.getsockname()[1]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("answer", "wrong"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", None),
        (b"HTTP/1.0 302 Found\r\nLocation: /elsewhere\r\n\r\n", None),
        (b"HTTP/1.1 503 Busy\r\n\r\n", "GET /health returned 503"),
        (b"HTTP/1.1 404 No\r\n\r\n", "GET /health returned 404"),
        (b"SSH-2.0-OpenSSH\r\n", "the response is not valid HTTP"),
        (b"HTTP/1.1 abc\r\n", "the response is not valid HTTP"),
        (b"x" * 20_000, "the response is not valid HTTP"),
        (b"\0\0\0\x04\0\0\0\0\0", "the response is HTTP/2, and the check uses HTTP/1.1"),
        (b"", "the response is not valid HTTP"),
    ],
)
async def test_an_answer_is_judged_by_its_status_alone(answer: bytes, wrong: str | None) -> None:
    async with answering(answer) as port:
        assert await probe(port, "/health", 5.0) == wrong


async def test_without_a_path_a_connection_is_enough() -> None:
    async with answering(None) as port:
        assert await probe(port, "", 5.0) is None


async def test_a_silent_app_is_unhealthy_at_the_timeout() -> None:
    async with answering(None) as port:
        assert await probe(port, "/health", 0.05) == "no response within 0.05 s"


async def test_a_closed_port_says_so() -> None:
    async with answering(None) as port:
        pass
    assert await probe(port, "/health", 5.0) == f"cannot connect to port {port}: Connection refused"


@asynccontextmanager
async def recording(status_of: Callable[[str], int]) -> AsyncIterator[tuple[int, list[str]]]:
    """A server that keeps each request and answers with the status that the function gives for it."""
    requests: list[str] = []

    async def serve(stream: trio.SocketStream) -> None:
        requests.append((await stream.receive_some(4096)).decode())
        if requests[-1]:
            await stream.send_all(b"HTTP/1.1 %d X\r\n\r\n" % status_of(requests[-1]))

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(partial(trio.serve_tcp, host="127.0.0.1"), serve, 0)
        yield listeners[0].socket.getsockname()[1], requests
        nursery.cancel_scope.cancel()


async def test_a_check_has_the_headers_of_a_visitors_request() -> None:
    async with recording(lambda request: 200) as (port, requests):
        assert await probe(port, "/health", 5.0) is None
    (request,) = requests
    assert set(request.split("\r\n")) >= {
        "Host: web.localhost",
        "X-Forwarded-Host: web.localhost",
        "X-Forwarded-For: 127.0.0.1",
        "X-Forwarded-Proto: http",
    }


async def test_an_app_that_serves_local_requests_only_is_healthy_and_then_gets_only_those() -> None:
    async with recording(lambda request: 403 if "localhost" in request else 200) as (port, requests):
        checks = HealthProbe(port, "/health", "web.localhost", 5.0)
        assert [await checks.check(), await checks.check()] == [None, None]
    assert [f"Host: 127.0.0.1:{port}" in request for request in requests] == [False, True, True]


async def test_the_apps_other_names_are_tried_only_if_it_rejects_the_first() -> None:
    others = ("a.example.com", "b.example.com")
    async with recording(lambda request: 200 if "Host: b.example.com" in request else 400) as (port, requests):
        checks = HealthProbe(port, "/health", "web.localhost", 5.0, others)
        assert [await checks.check(), await checks.check()] == [None, None]
    assert ["b.example.com" in request for request in requests] == [False, False, False, True, True]
    async with recording(lambda request: 503) as (port, requests):
        assert await HealthProbe(port, "/health", "web.localhost", 5.0, others).check() is not None
    assert len(requests) == 2


async def test_a_rejected_host_does_not_hide_the_real_status() -> None:
    for rejected in ("Host: web.localhost", "Host: 127.0.0.1"):
        async with recording(lambda request, host=rejected: 400 if host in request else 503) as (port, _):  # type: ignore[misc]
            assert await probe(port, "/health", 5.0) == "GET /health returned 503"


async def test_a_new_replica_must_accept_the_connection_and_gets_no_request() -> None:
    with socket.create_server(("127.0.0.1", 0)) as unattended:
        port = unattended.getsockname()[1]
        assert await probe(port, "", 0.05, must_accept=True) == "the app listens but does not accept connections yet"
    async with recording(lambda request: 200) as (port, requests):
        assert await probe(port, "", 5.0, must_accept=True) is None
    assert requests == [""]
