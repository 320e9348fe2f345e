"""Records a tracing span for each authenticated S3 request whose `traceparent` header is marked as sampled.

Spans contain no bucket or object names.
"""

from __future__ import annotations

import trio

from daemon.web.metering import Meter
from mesh.http.asgi import Application, Receive, Scope, Send
from mesh.http.messages import PeerGone
from mesh.tracing.context import context_of
from mesh.tracing.sampling import Sampler
from mesh.tracing.spans import AddSpans, OpenSpan
from storage.s3.app import SCOPE_ERROR, SCOPE_OPERATION


async def serve_traced(
    app: Application, sampler: Sampler, add_spans: AddSpans, scope: Scope, receive: Receive, send: Send
) -> None:
    parent = context_of(scope["headers"])
    if parent is None or not parent.is_sampled:
        await app(scope, receive, send)
        return
    span, meter = OpenSpan(parent, "freecloud-s3", "server"), Meter(receive, send)
    try:
        await app(scope, meter.receive, meter.send)
    except Exception as error:
        if not isinstance(error, PeerGone):
            span.attributes["error.type"] = type(error).__name__
        raise
    finally:
        # Sampling comes last, so that callers without a key use none of the limit.
        if SCOPE_OPERATION in scope and sampler.sample(trio.current_time(), parent) is not None:
            _describe(span, scope, meter)
            add_spans([span.finish()])


def _describe(span: OpenSpan, scope: Scope, meter: Meter) -> None:
    span.attributes |= {
        "rpc.system": "aws-api",
        "rpc.service": "S3",
        "rpc.method": scope[SCOPE_OPERATION],
        "url.scheme": scope["scheme"],
        "http.request.body.size": meter.received_bytes,
        "http.response.body.size": meter.sent_bytes,
    }
    if (error := scope.get(SCOPE_ERROR)) is not None:
        span.attributes["freecloud.error.code"] = error.code
        if not 300 <= meter.status < 500:  # a stream fails after its status has been sent
            span.attributes["error.type"] = error.code
    span.describe_http(scope["method"], "", meter.status)
    span.name = f"S3.{scope[SCOPE_OPERATION]}"
