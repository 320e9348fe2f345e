"""Records a tracing span for each authenticated API request whose `traceparent` header is marked as sampled.

The span is named by the route's template, so it holds no name of a bucket or an object. Requests for files and for SQL
get attributes that say so.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import trio

from daemon.api.files import buckets, objects, shares
from daemon.api.operations import FAILURE, OPERATION, Operation
from daemon.api.sql import database
from daemon.web.metering import Meter
from mesh.errors import FreecloudError
from mesh.http.asgi import Receive, Scope, Send
from mesh.http.messages import PeerGone
from mesh.tracing.context import context_of
from mesh.tracing.sampling import Sampler
from mesh.tracing.spans import AddSpans, OpenSpan
from query.errors import SqlError

_FILE_OPERATIONS: dict[object, str] = {
    objects.get_object: "read",
    objects.put_object: "write",
    objects.remove_object: "delete",
    buckets.list_objects: "list",
}


class ApiTracer:
    def __init__(self, sampler: Sampler, add_spans: AddSpans) -> None:
        self._sampler = sampler
        self._add_spans = add_spans

    async def serve(
        self, respond: Callable[[Scope, Receive, Send], Awaitable[None]], scope: Scope, receive: Receive, send: Send
    ) -> None:
        """Call `respond`, which leaves the request's `Operation` in the scope once the caller is authenticated."""
        parent = context_of(scope["headers"])
        if parent is None or not parent.is_sampled:
            await respond(scope, receive, send)
            return
        span, meter = OpenSpan(parent, "freecloud-api", "server"), Meter(receive, send)
        try:
            await respond(scope, meter.receive, meter.send)
        except Exception as error:
            if not isinstance(error, PeerGone):
                span.attributes["error.type"] = type(error).__name__
            raise
        finally:
            # Sampling comes last, so that callers without a token use none of the limit.
            if OPERATION in scope and self._sampler.sample(trio.current_time(), parent) is not None:
                _describe(span, scope, meter)
                self._add_spans([span.finish()])


def _describe(span: OpenSpan, scope: Scope, meter: Meter) -> None:
    operation: Operation[Any] = scope[OPERATION]
    is_link = scope["path"].startswith(shares.LINKS)
    span.attributes |= {
        "http.route": operation.template,
        "url.scheme": scope["scheme"],
        "http.request.body.size": meter.received_bytes,
        "http.response.body.size": meter.sent_bytes,
        "freecloud.file.operation": "read" if is_link else _FILE_OPERATIONS.get(operation.handler, ""),
    }
    if operation.handler is database.query:
        span.attributes["db.system.name"] = "postgresql"
    failure: FreecloudError | None = scope.get(FAILURE)
    if isinstance(failure, SqlError):
        span.attributes |= {"error.type": failure.sqlstate, "db.response.status_code": failure.sqlstate}
    elif failure is not None:
        span.attributes["freecloud.error.code"] = failure.stable_code
        if not 400 <= meter.status < 500:  # a stream fails after its status has been sent
            span.attributes["error.type"] = failure.stable_code
    span.describe_http(scope["method"], operation.template, meter.status)
