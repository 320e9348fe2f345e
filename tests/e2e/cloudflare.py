"""A double of Cloudflare's purge call, on loopback.

Source: https://developers.cloudflare.com/api/cache/methods/purge/
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

ZONE = "0123456789abcdef0123456789abcdef"
TOKEN = "token-for-the-double-of-cloudflare"
ITEMS_MAX = 100


class CloudflareDouble(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.api = f"http://127.0.0.1:{self.server_port}/client/v4"
        self.purged: dict[str, list[str]] = {"files": [], "hosts": [], "prefixes": []}
        self.is_throttling = False

    def answer(self, path: str, authorization: str, body: Any) -> tuple[int, str]:
        """Return the status and the error message."""
        if path != f"/client/v4/zones/{ZONE}/purge_cache":
            return 404, "Could not route to the zone"
        if authorization != f"Bearer {TOKEN}":
            return 401, f"Authentication error: {authorization}"  # the product must not show a repeated token
        if self.is_throttling:
            return 429, "Rate limit reached"
        if len(body) != 1 or not body.keys() <= self.purged.keys():
            return 400, "Give one of files, hosts and prefixes"
        ((kind, items),) = body.items()
        if not 0 < len(items) <= ITEMS_MAX or any(("://" in each) != (kind == "files") for each in items):
            return 400, f"Invalid {kind}"
        self.purged[kind] += items
        return 200, ""


class _Handler(BaseHTTPRequestHandler):
    server: CloudflareDouble

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        status, message = self.server.answer(self.path, self.headers.get("authorization", ""), body)
        errors = [{"code": 1000, "message": message}] if message else []
        document = {"success": not errors, "errors": errors, "messages": [], "result": None if errors else {"id": ZONE}}
        content = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(content)))
        if status == 429:
            self.send_header("retry-after", "1")
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *arguments: Any) -> None:  # noqa: A002
        """Keep the test's output free of request lines."""


@contextmanager
def cloudflare() -> Iterator[CloudflareDouble]:
    with CloudflareDouble() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
