"""Recognizes a gRPC server, which the ingress cannot serve because it speaks HTTP/1.1 to apps."""

from __future__ import annotations

import trio

from mesh.errors import FreecloudError
from mesh.http.streams import BROKEN
from scheduler.agent.diagnosis import GRPC_PORT, HTTP2_SETTINGS
from scheduler.agent.port_choice import Answer, classify
from scheduler.ingress.routes import Target
from scheduler.ingress.upstreams import UpstreamPool
from scheduler.manifest.manifest import Manifest

PROBE_S = 2.0

FRAME_HEADER_BYTES = 9
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\x00\x00\x00" + HTTP2_SETTINGS


async def speaks_http2(pool: UpstreamPool, target: Target) -> bool:
    """Return whether a replica answers the start of an HTTP/2 connection without TLS."""
    deadline, received = trio.current_time() + PROBE_S, b""
    try:
        upstream = await pool.open(target, deadline=deadline)
        try:
            with trio.move_on_at(deadline):
                await upstream.stream.send_all(PREFACE)
                while len(received) < FRAME_HEADER_BYTES and (data := await upstream.stream.receive_some(1024)):
                    received += data
        finally:
            await upstream.aclose()
    except (FreecloudError, *BROKEN):
        return False
    return classify(received) is Answer.HTTP2


def http2_warning(manifest: Manifest) -> str:
    name = manifest.name
    problem = f"{name} speaks only HTTP/2, as a gRPC server does, and an app's URL passes on HTTP/1.1"
    if manifest.web_ports:
        return f"{problem}; clients must use its published port {manifest.web_ports[0]}"
    return (
        f"{problem}; publish its port with `freecloud apps set {name} kind=service publish={GRPC_PORT}`, which adds "
        f"no login or encryption, or reach it from another app with `uses: [{name}]`"
    )
