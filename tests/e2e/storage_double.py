"""The HTTP server under the doubles of outside storage. A test can pause, throttle or fill it, or script responses."""

from __future__ import annotations

import json
import socket
import ssl
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self
from urllib.parse import parse_qsl, urlsplit

BUCKET = "copies"


@dataclass(frozen=True)
class Request:
    method: str
    path: str  # as it was sent
    raw_query: str
    headers: dict[str, str]  # by lower-case name
    body: bytes

    @property
    def query(self) -> dict[str, str]:
        return dict(parse_qsl(self.raw_query, keep_blank_values=True))


@dataclass(frozen=True)
class Response:
    status: int  # 0 closes the connection without a response
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


def json_response(status: int, document: object, headers: dict[str, str] | None = None) -> Response:
    return Response(status, json.dumps(document).encode(), {"Content-Type": "application/json", **(headers or {})})


class StorageDouble:
    """Serves one bucket inside a `with` block, and fails at its end if a client broke the API's rules."""

    kind: str
    settings: dict[str, str]
    credential: dict[str, str]

    def __init__(self, host: str = "127.0.0.1", port: int = 0) -> None:
        self.objects: dict[str, bytes] = {}
        self.paused = False
        self.throttle_s: int | None = None
        """While set, every request is told to wait this long."""
        self.capacity: int | None = None
        """Writes that would bring the objects above this many bytes are refused."""
        self.revoked = False
        self.is_public = False
        """Whether anyone may read objects below `public_url`."""
        self.page_entries = 1000
        self.in_transit: Callable[[bytes], bytes] = lambda content: content
        """Applied to the content of each upload, before the service checks it."""
        self.script: deque[Response] = deque()
        """The responses to the next requests, which are not processed."""
        self.requests: list[tuple[str, str]] = []  # method and path
        self.violations: list[str] = []
        self.connections: list[socket.socket] = []
        self._lock = threading.Lock()
        self._server = ThreadingHTTPServer((host, port), _handler(self))
        self.url = f"http://{host}:{self._server.server_port}"

    def use_tls(self, context: ssl.SSLContext) -> None:
        """Serve HTTPS. Call this before the `with` block."""
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.url = self.url.replace("http:", "https:")

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self.drop_connections()
        self._server.server_close()
        assert not self.violations

    def drop_connections(self) -> None:
        for connection in list(self.connections):
            with suppress(OSError):  # the client has closed it
                connection.shutdown(socket.SHUT_RDWR)

    def respond(self, request: Request) -> Response:
        """Process a request. A failed assertion counts as a violation."""
        raise NotImplementedError

    def receive(self, request: Request) -> Response:
        with self._lock:
            self.requests.append((request.method, request.path))
            try:
                return self.script.popleft() if self.script else self.respond(request)
            except (AssertionError, LookupError, ValueError) as error:
                self.violations.append(f"{request.method} {request.path}: {error!r}")
                return Response(400, repr(error).encode())

    def has_room(self, key: str, content: bytes) -> bool:
        others = sum(len(each) for name, each in dict(self.objects).items() if name != key)
        return self.capacity is None or others + len(content) <= self.capacity

    def page(self, prefix: str, after: str, limit: int) -> tuple[dict[str, bytes], bool]:
        """Return the next objects in the order of their keys, and whether more follow."""
        found = sorted(each for each in dict(self.objects).items() if each[0].startswith(prefix) and each[0] > after)
        limit = min(limit, self.page_entries)
        return dict(found[:limit]), len(found) > limit


def _handler(double: StorageDouble) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle(self) -> None:
            double.connections.append(self.connection)
            with suppress(OSError):  # the client was stopped
                super().handle()

        def serve(self) -> None:
            headers, url = {name.lower(): value for name, value in self.headers.items()}, urlsplit(self.path)
            length, response = int(headers.get("content-length", 0)), Response(0)
            if len(body := self.rfile.read(length)) == length:
                response = double.receive(Request(self.command, url.path, url.query, headers, body))
            if not response.status:
                self.close_connection = True
                return
            self.send_response_only(response.status)
            defaults = {"Date": self.date_time_string(), "Content-Length": str(len(response.body))}
            for name, value in (defaults | response.headers).items():
                self.send_header(name, value)
            self.end_headers()
            if self.command != "HEAD":
                self.wfile.write(response.body)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve  # noqa: N815

        def log_message(self, *_: object) -> None:
            """Keep the tests' output free of access logs."""

    return Handler
