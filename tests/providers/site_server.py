"""The HTTPS server with which the double of a static host serves one site."""

from __future__ import annotations

import http.client
import secrets
import ssl
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

from tests.e2e.cluster import WAIT_S
from tests.providers.double import Cloud, Response


class SiteServer:
    """Listens on this process's loopback. `respond` gets the path as it was sent, without the query.

    If `login` is set, it answers every request, as for a site that is not public.
    """

    def __init__(self, cloud: Cloud, respond: Callable[[str], Response]) -> None:
        pem = cloud.containers.folder / f"site-{secrets.token_hex(8)}.pem"
        pem.write_bytes(cloud.containers.authority.issue("127.0.0.1"))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pem)

        self.login: Response | None = None
        site = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                response = site.login or respond(urlsplit(self.path).path)
                self.send_response(response.status)
                for name, value in {**response.headers, "Content-Length": str(len(response.data))}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.data)

            def log_message(self, *arguments: Any) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.host = f"127.0.0.1:{self._server.server_address[1]}"
        threading.Thread(target=self._server.serve_forever, args=(0.005,), daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()


def fetch(cloud: Cloud, url: str) -> tuple[int, str]:
    """Return the status of a site's page, with its text or the target of its redirect."""
    parts, context = urlsplit(url), ssl.create_default_context(cafile=cloud.containers.authority.path)
    connection = http.client.HTTPSConnection(parts.netloc, context=context, timeout=WAIT_S)
    try:
        connection.request("GET", parts.path or "/")
        response = connection.getresponse()
        return response.status, response.getheader("Location") or response.read().decode()
    finally:
        connection.close()
