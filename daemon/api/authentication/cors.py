"""CORS headers that let a dashboard page loaded from another node call this node's API.

`daemon.api.authentication.origins.Origins` decides which origins get them. No response allows credentials.
"""

from __future__ import annotations

from collections.abc import MutableMapping
from typing import Any

from starlette.requests import Request
from starlette.responses import Response

from mesh.http.asgi import Send

PREFLIGHT_CACHE_S = 600


def is_preflight(request: Request) -> bool:
    return request.method == "OPTIONS" and "access-control-request-method" in request.headers


def preflight(request: Request) -> Response:
    """Allow every method and the requested headers. The request that follows is authenticated like any other."""
    headers = {
        "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
        "Access-Control-Allow-Headers": request.headers.get("access-control-request-headers", "authorization"),
        "Access-Control-Allow-Private-Network": "true",
        "Access-Control-Max-Age": str(PREFLIGHT_CACHE_S),
    }
    return Response(status_code=204, headers=headers)


def allowing(origin: str, send: Send) -> Send:
    """Wrap `send` so that the origin may read the response, whether it is a result or an error."""
    added = [
        (b"access-control-allow-origin", origin.encode("latin-1")),
        (b"access-control-expose-headers", b"*"),
        (b"vary", b"Origin"),
    ]
    return with_headers(added, send)


def with_headers(added: list[tuple[bytes, bytes]], send: Send) -> Send:
    """Wrap `send` so that the response also has these headers."""

    async def send_with_headers(message: MutableMapping[str, Any]) -> None:
        if message["type"] == "http.response.start":
            message = {**message, "headers": [*message["headers"], *added]}
        await send(message)

    return send_with_headers
