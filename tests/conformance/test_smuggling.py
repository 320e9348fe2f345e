"""No request passes the ingress that its client has hidden in another, whatever the app behind it makes of HTTP."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trio
import trio.testing

from scheduler.ingress.fast_path import FastPathRequest
from tests.conformance.http_targets import warm_up
from tests.conformance.smuggling import CASES
from tests.unit.ingress.replicas import Field, field_of, table_of, target_of

ONE = target_of("web-1")


class ByLength(BaseHTTPRequestHandler):
    """The standard library's server, which knows no chunks: what follows a head that has no length is the next one."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    seen: list[str]

    def answer(self) -> None:
        self.seen.append(self.path)
        self.rfile.read(int(self.headers.get("content-length") or 0))
        body = b"" if self.command == "HEAD" else self.path.encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.path)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = answer  # noqa: N815

    def log_message(self, *args: object) -> None:
        return


@contextmanager
def by_length() -> Iterator[tuple[int, list[str]]]:
    seen: list[str] = []
    with ThreadingHTTPServer(("127.0.0.1", 0), type("Handler", (ByLength,), {"seen": seen})) as server:
        server.daemon_threads = True
        serving = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        serving.start()
        try:
            yield server.server_address[1], seen
        finally:
            server.shutdown()
            serving.join()


async def by_chunks(stream: trio.SocketStream, seen: list[str]) -> None:
    """A server that takes lines as they come, chunks whenever the word stands somewhere, and else the last length."""
    held = b""

    async def line() -> bytes:
        nonlocal held
        while b"\n" not in held:
            piece = await stream.receive_some(65536)
            if not piece:
                raise EOFError
            held += piece
        first, _, held = held.partition(b"\n")
        return first.strip()

    async def skip(count: int) -> None:
        nonlocal held
        while len(held) < count:
            piece = await stream.receive_some(65536)
            if not piece:
                raise EOFError
            held += piece
        held = held[count:]

    try:
        while True:
            while not (request := await line()):
                continue
            path = request.split()[1].decode() if len(request.split()) > 1 else "?"
            seen.append(path)
            chunked, length = False, 0
            while field := (await line()).lower().replace(b"_", b"-"):
                name, _, value = field.partition(b":")
                chunked |= name.strip() == b"transfer-encoding" and b"chunked" in value
                if name.strip() == b"content-length":
                    length = int("".join(filter(str.isdigit, value.decode("latin-1"))) or 0)
            while chunked and (size := int(((await line()).split(b";")[0].strip() or b"0"), 16)):
                await skip(size)
                await line()
            await skip(0 if chunked else length)
            if chunked:
                await line()
            body = b"" if request.startswith(b"HEAD") else path.encode()
            await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(path), body))
    except EOFError, ValueError, trio.BrokenResourceError:
        return


@asynccontextmanager
async def before(kind: str) -> AsyncIterator[tuple[Field, list[str]]]:
    """An ingress before one such server, and the paths that this was asked for."""
    async with field_of() as field:
        field.ingress.set_routes(table_of(ONE))
        if kind == "by-length":
            with by_length() as (port, seen):
                field.upstreams.ports[ONE] = port
                yield field, seen
                await field.ingress.drain(trio.current_time())
        else:
            seen = []
            await field.raw_replica(ONE, lambda stream: by_chunks(stream, seen))
            yield field, seen


def pieces_of(request: bytes, way: str) -> list[bytes]:
    if way == "bytewise":
        return [request[at : at + 1] for at in range(len(request))]
    if way == "warm-get":  # what the shortcut takes: the head of a GET, and nothing behind it
        head, end, body = request.replace(b"POST ", b"GET ", 1).partition(b"\r\n\r\n")
        return [head + end, body]
    return [request]


@pytest.mark.nightly_except("whole$", "warm$")
@pytest.mark.parametrize("way", ["whole", "bytewise", "warm", "warm-get"])
@pytest.mark.parametrize("kind", ["by-length", "by-chunks"])
@pytest.mark.parametrize("request_bytes", CASES.values(), ids=CASES.keys())
async def test_a_hidden_request_stays_hidden(request_bytes: bytes, kind: str, way: str) -> None:
    async with before(kind) as (field, seen):
        async with await field.connect() as attacker:
            if way.startswith("warm"):
                assert await warm_up(attacker, "web.localhost") == 200
            try:
                for piece in pieces_of(request_bytes, way):
                    await attacker.send_all(piece)
                    if way.startswith("warm"):
                        await trio.testing.wait_all_tasks_blocked()
                await attacker.send_eof()
                while await attacker.receive_some(65536):
                    continue
            except trio.BrokenResourceError:
                pass  # refused before all of it was sent
        for _ in range(2):
            async with field.ask("/victim") as response:
                assert (response.status, await response.read(1000)) == (200, b"/victim")
        assert set(seen) <= {"/warm", "/first", "/victim"}, seen


async def test_a_warm_connection_leads_to_the_shortcut_and_the_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    send, sent = FastPathRequest.send, []

    def noted(taken: FastPathRequest) -> bool:
        sent.append(send(taken))
        return sent[-1]

    monkeypatch.setattr(FastPathRequest, "send", noted)
    async with before("by-chunks") as (field, _), await field.connect() as client:
        await warm_up(client, "web.localhost")
        sent.clear()
        await warm_up(client, "web.localhost")
        assert sent == [True]
        assert field.upstreams.opened == [ONE]


def test_there_are_enough() -> None:
    assert len(CASES) >= 60
