"""Declarations of API operations, each with the token scope that it requires.

The router, the OpenAPI document and the authorization tests are all derived from them. An undeclared operation is not
served.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from dataclasses import field
from importlib import import_module
from typing import Any

from starlette.requests import Request

from daemon.api.authentication.authenticator import Authenticator
from daemon.api.large_bodies import LargeBodies
from daemon.api.schemas import components, reference
from daemon.api.services import Services
from daemon.audit.entries import Entry
from daemon.documents.problem import BrokenOff, Problem
from daemon.web.answers import CONTENT, JSON, LINES, Content, Lines
from daemon.web.auth import ANONYMOUS, LINK, Principal
from daemon.web.validation import schema
from mesh.dataclass import dataclass

YES, NO = ("1", "true"), ("0", "false")
"""How a query says yes and no: as people type it, and as clients made from the OpenAPI document write it."""

ARCHIVE: dict[str, Any] = {"contentMediaType": "application/octet-stream"}
"""The schema of a body that is bytes (OpenAPI 3.1 §4.8.14.3)."""

AGE = "freecloud.age"
"""Where in the scope of a request `Call.note_age` leaves it."""


OPERATION, FAILURE = "freecloud.operation", "freecloud.failure"
"""The scope's keys for the `Operation` of an authenticated request, and for the error that ended a request."""

AUDIT = "freecloud.audit"
"""The scope's key for the request's entry in the audit log."""


@dataclass(frozen=True, slots=True)
class Call:
    """The context that an API handler receives: the request, its caller and the node's services."""

    services: Services
    principal: Principal
    request: Request
    bodies: LargeBodies
    auth: Authenticator

    def path(self, name: str) -> str:
        return str(self.request.path_params[name])

    def query(self, name: str, default: str = "") -> str:
        return str(self.request.query_params.get(name, default))

    @property
    def headers(self) -> dict[str, str]:
        """The request's fields by their names in lower case; of several the first, but all lists of entity tags. To be
        asked once: Starlette's looks through all fields for each."""
        fields = self.request.scope["headers"]
        found = {name.decode("latin-1"): value.decode("latin-1") for name, value in reversed(fields)}
        if len(found) < len(fields):
            for name in found.keys() & {"if-match", "if-none-match"}:
                found[name] = ", ".join(self.request.headers.getlist(name))
        return found

    @property
    def audit(self) -> Entry | None:
        """The request's entry in the audit log, or None if the operation changes nothing."""
        entry: Entry | None = self.request.scope.get(AUDIT)
        return entry

    def is_set(self, name: str) -> bool:
        """A yes-or-no parameter of the query; `body.check_query` has let nothing else pass."""
        return self.query(name) in YES

    def note_age(self, age_s: float) -> None:
        """The answer, or the refusal, is from a copy of this age, whatever the ledger's is; 0: it is the newest."""
        self.request.scope[AGE] = age_s

    async def refresh_bucket(self, name: str) -> None:
        """Prepare to read a bucket. Only a request with `stale` is answered from a copy that may be out of date."""
        allow_stale = bool(self.request.scope["query_string"]) and self.is_set("stale")
        self.note_age(await self.services.files.refresh_for_read(name, allow_stale=allow_stale))


type Handler[D] = Callable[[Call], Awaitable[D | Lines[D] | Content]]


@dataclass(frozen=True, slots=True)
class LazyHandler:
    """A handler whose module is imported at the first request, so that an idle node does not load its feature."""

    module: str
    name: str

    def load(self) -> Handler[Any]:
        handler: Handler[Any] = getattr(import_module(self.module), self.name)
        return handler

    def __call__(self, call: Call) -> Awaitable[Any]:
        return self.load()(call)


@dataclass(frozen=True, slots=True)
class Operation[D]:
    """One API route: an HTTP method, a path and its handler.

    Args:
        scope: The token scope required: "read", "deploy", "data" or "admin". LINK needs no token, because the URL is
            signed. ANONYMOUS needs no credential.
        answer: The schema of the response, or of each line of a streamed response.
        body: The JSON schema of the request body, ARCHIVE for raw bytes, or None for no body.
        query: The allowed query parameters, built by `schema`. Others are rejected.
        media_type: JSON, LINES for streamed JSON lines, or CONTENT for an object's bytes, which `answer` describes.
        adds: Whether it adds lasting data to the cluster state or the disk, and so is refused when space is low.
        adds_data: Like `adds`, for files, volumes, replicas or PostgreSQL databases, which may be on a data disk.
        also_json: Whether a client that accepts only JSON gets a streamed response as a single JSON document.
        is_job: Whether it is long work that a stop of the node would waste. It is listed in `jobs` while it runs.
    """

    method: str
    path: str
    scope: str
    summary: str
    handler: Handler[D]
    answer: type[D]
    body: dict[str, Any] | None = None
    media_type: str = JSON
    adds: bool = False
    query: dict[str, Any] = field(default_factory=lambda: schema())
    also_json: bool = False
    is_job: bool = False
    adds_data: bool = False

    @property
    def template(self) -> str:
        """The path as it is told; the router's own says which part may hold slashes."""
        return self.path.replace(":path}", "}")


def openapi(operations: tuple[Operation[Any], ...], version: str) -> dict[str, Any]:
    """The OpenAPI 3.1 document of these operations."""
    paths: dict[str, dict[str, Any]] = {}
    for operation in operations:
        path = operation.template
        names = [part[1:-1] for part in path.split("/") if part.startswith("{")]
        described: dict[str, Any] = {
            "summary": operation.summary,
            "operationId": operation.method.lower() + re.sub(r"[{}]", "", path).replace("/", "_"),
            "security": [] if operation.scope in (LINK, ANONYMOUS) else [{"token": [operation.scope]}],
            "parameters": [
                *({"name": name, "in": "path", "required": True, "schema": {"type": "string"}} for name in names),
                *(
                    {"name": name, "in": "query", "schema": kind}
                    for name, kind in operation.query["properties"].items()
                ),
            ],
            "responses": {
                "200": _done(operation),
                "default": {
                    "description": "An error, as RFC 9457 problem details",
                    "content": {"application/problem+json": {"schema": reference(Problem)}},
                },
            },
        }
        if operation.body is not None:
            media_type = operation.body.get("contentMediaType", "application/json")
            described["requestBody"] = {"required": True, "content": {media_type: {"schema": operation.body}}}
        paths.setdefault(path, {})[operation.method.lower()] = described
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "freecloud",
            "version": version,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": components([*(operation.answer for operation in operations), Problem, BrokenOff]),
        },
    }


def _done(operation: Operation[Any]) -> dict[str, Any]:
    """The response of an operation that did what it was asked; of a streamed one, each line."""
    shape: dict[str, Any]
    if operation.media_type == LINES:
        told, shape = "One JSON object per line", {"anyOf": [reference(operation.answer), reference(BrokenOff)]}
    elif operation.media_type == "text/plain":
        told, shape = "Text", {"type": "string"}
    elif operation.media_type == CONTENT:
        told, shape = "The content, with its stored content type", dict(ARCHIVE)
    else:
        told, shape = "Success", reference(operation.answer)
    whole = {JSON: {"schema": reference(operation.answer)}} if operation.also_json else {}
    return {"description": told, "content": whole | {operation.media_type: {"schema": shape}}}
