"""An app that continues its caller's trace with the OpenTelemetry SDK, runs SQL, and writes and reads a file."""

from __future__ import annotations

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg
from opentelemetry import propagate, trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

from daemon.client import Client


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self._send(self.headers.get("traceparent", ""))

    def do_POST(self) -> None:
        """Use the API of the node that the body names."""
        api = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        caller = propagate.extract(dict(self.headers))
        with trace.get_tracer("shop").start_as_current_span("checkout", caller, trace.SpanKind.SERVER):
            carrier: dict[str, str] = {}
            propagate.inject(carrier)
            with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
                statement = f"SELECT %s AS private_column /*traceparent='{carrier['traceparent']}'*/"
                ((word,),) = database.execute(statement, ["private_value"])
            client = Client(Path(), node=api["url"], token=api["token"])
            client.call("PUT", "/v1/buckets/private-bucket/private-key", body={"word": word}, headers=carrier)
            stored = client.call("GET", "/v1/buckets/private-bucket/private-key", headers=carrier)
        self._send(stored["word"])

    def _send(self, text: str) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


if __name__ == "__main__":
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter()))
    trace.set_tracer_provider(provider)
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
