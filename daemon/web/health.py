"""`/healthz` and `/readyz`, for supervisors and load balancers. They need no token, and reveal only the result.

A node that answers is live. It is ready from the moment that a quorum has registered this start, until it stops. A
later loss of the quorum does not change that, because its apps and files are still served.

These responses do not use Starlette, which would add several megabytes to a hosted node at its first health check.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from daemon.web.problems import MEDIA_TYPE, problem
from mesh.errors import FreecloudError, UnavailableError
from mesh.http.asgi import Application, Receive, Scope, Send

if TYPE_CHECKING:
    from daemon.documents.system import Health

LIVE, READY = "/healthz", "/readyz"

JOINING = "it has not joined a mesh yet"
REGISTERING = "it has not reached a quorum since it started"
STOPPING = "it is stopping"
UNLINKED = "no trusted node is connected to it"


def is_probe(scope: Scope) -> bool:
    return scope["path"] in (LIVE, READY) and scope.get("method") in ("GET", "HEAD")


def respond(scope: Scope, not_ready: str) -> Application:
    if scope["path"] == READY and not_ready:
        return refusal(UnavailableError("this node is not ready", why=not_ready, code="not-ready"))
    answer: Health = {"status": "ok"}
    return json_response(answer)


def refusal(error: FreecloudError) -> Application:
    document = problem(error)
    return json_response(document, document["status"], MEDIA_TYPE)


def json_response(value: object, status: int = 200, media_type: str = "application/json") -> Application:
    body = json.dumps(value, ensure_ascii=False, allow_nan=False).encode() + b"\n"
    headers = [
        (b"cache-control", b"no-store"),
        (b"x-content-type-options", b"nosniff"),
        (b"content-length", b"%d" % len(body)),
        (b"content-type", media_type.encode()),
    ]

    async def send_response(scope: Scope, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    return send_response
