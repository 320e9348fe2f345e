"""`/healthz` and `/readyz`, for supervisors and load balancers. They need no token, and reveal only the result.

A node that answers is live. It is ready from the moment that a quorum has registered this start, until it stops. A
later loss of the quorum does not change that, because its apps and files are still served.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.web.answers import document
from daemon.web.problems import MEDIA_TYPE, problem
from mesh.errors import FreecloudError, UnavailableError

if TYPE_CHECKING:
    from starlette.responses import Response

    from daemon.documents.system import Health
    from mesh.http.asgi import Scope

LIVE, READY = "/healthz", "/readyz"

JOINING = "it has not joined a mesh yet"
REGISTERING = "it has not reached a quorum since it started"
STOPPING = "it is stopping"
UNLINKED = "no trusted node is connected to it"


def is_probe(scope: Scope) -> bool:
    return scope["path"] in (LIVE, READY) and scope.get("method") in ("GET", "HEAD")


def respond(scope: Scope, not_ready: str) -> Response:
    if scope["path"] == READY and not_ready:
        return refusal(UnavailableError("this node is not ready", why=not_ready, code="not-ready"))
    answer: Health = {"status": "ok"}
    return document(answer)


def refusal(error: FreecloudError) -> Response:
    told = problem(error)
    response = document(told, told["status"])
    response.headers["Content-Type"] = MEDIA_TYPE
    return response
