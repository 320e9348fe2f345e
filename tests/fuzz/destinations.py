"""The URLs of telemetry destinations, and the bodies of their responses."""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import urlsplit

from daemon.monitoring.export.sinks import elastic, influx, otlp
from daemon.monitoring.export.sinks.base import Target
from daemon.monitoring.export.sinks.http import Poster, Reply
from mesh.errors import UsageError

EXAMPLES = (
    b"http://me:p%40ss@host:8086/write?db=mesh&u=me",
    b"https://[::1]:9200/prefix/%3Capps-%7Bnow%2Fd%7D%3E/_bulk?pipeline=p",
    b"https://host/otlp/v1/traces#part",
    b"http://host/?bucket=b",
    b"http://host/write",
    b"http://host/Apps",
    b'{"items":[{"create":{"status":"201"}}]}',
    b'{"error":"partial write"}',
    b'{"error":"partial write: field type conflict dropped=2"}',
    b'{"items":[{"create":{"status":201}},{"create":{"status":400,"error":{"type":"t","reason":"r"}}}]}',
    b'{"error":"partial write of line protocol occurred","data":[{"line_number":1}]}',
    b'{"message":"partial write error (2 written): unable to parse dropped=1"}',
)
WORDS = (b"//", b"@", b":", b"[", b"]", b"%", b"?bucket=b", b"/api/v3/write_lp", b"null", b"{}", b"[]", b'"error":')


def parse(raw: bytes) -> None:
    """Check that a completed URL names the same server, and that any body yields a count and one printable line."""
    target = Target(raw.decode(errors="replace"))
    for complete in (influx.write_url, elastic.bulk_url, lambda each: otlp.signal_url(each, "logs")):
        with suppress(UsageError):
            url = complete(target)
            assert urlsplit(url).netloc == urlsplit(target.url).netloc
            assert Poster(target, url=url).server
    reply = Reply(400, raw)
    assert 1 <= influx.count_rejected(reply, 10) <= 10
    assert all(isinstance(status, int) for status, _ in elastic.results_of(reply))
    assert Poster(Target("http://host")).describe(reply).isprintable()
