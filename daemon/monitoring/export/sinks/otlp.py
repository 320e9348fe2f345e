"""The destination kind `otlp`: spans, metrics and logs by OTLP over HTTP. The SDK is imported when a sink opens."""

from __future__ import annotations

import os
import re
from typing import Any

from daemon.monitoring.export.sinks.base import Sink, Target
from daemon.monitoring.export.sinks.http import Poster, check_http_target, token_authorization
from mesh.errors import UsageError

EXAMPLE = "http://HOST:4318"
GRPC_PORT = 4317


def check_target(target: Target) -> None:
    """Raise `UsageError` unless the target can be an OTLP/HTTP endpoint."""
    if check_http_target(target, EXAMPLE).port == GRPC_PORT:
        why = f"port {GRPC_PORT} is for OTLP over gRPC, and freecloud sends OTLP over HTTP"
        raise UsageError("invalid OTLP URL", why=why, hint=f"example: {EXAMPLE}")


def signal_url(target: Target, signal: str) -> str:
    """Append a signal's path to the base URL. A URL that ends in any signal's path is taken for its base."""
    parts = check_http_target(target, EXAMPLE)
    base = re.sub(r"/v1/(traces|metrics|logs)$", "", parts.path.rstrip("/"))
    return parts._replace(path=f"{base}/v1/{signal}").geturl()


def open_sink(target: Target, signal: str, node: str, mesh: str) -> Sink[Any]:
    """Open a sink for "traces", "metrics" or "logs".

    This removes the `OTEL_*` variables from the process. They are meant for other programs and their collectors, and
    the SDK would load the plugins that they name.
    """
    for name in [name for name in os.environ if name.startswith("OTEL_")]:
        os.environ.pop(name, None)
    from daemon.monitoring.export.sinks.otlp_exporter import OtlpSink

    poster = Poster(target, url=signal_url(target, signal), authorization=token_authorization(target.token, "Bearer"))
    return OtlpSink(poster, signal, node, mesh)
