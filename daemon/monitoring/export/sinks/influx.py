"""Sends metrics to InfluxDB 1, 2 or 3 in its line protocol."""

from __future__ import annotations

import gzip
import re
from collections.abc import Sequence
from itertools import accumulate
from math import isfinite
from urllib.parse import parse_qsl, quote, urlencode

from daemon.monitoring.export.items import Point, PointKind
from daemon.monitoring.export.sinks.base import Delivery, Sink, Target
from daemon.monitoring.export.sinks.http import Poster, Reply, check_http_target, token_authorization
from mesh.errors import UsageError

EXAMPLE = "http://HOST:8086/write?db=DATABASE"
FORMS = (
    f"use {EXAMPLE} for InfluxDB 1, http://HOST:8086/api/v2/write?org=ORG&bucket=BUCKET for InfluxDB 2, "
    "or http://HOST:8181/api/v3/write_lp?db=DATABASE for InfluxDB 3"
)

V1_PATH, V2_PATH, V3_PATH = "/write", "/api/v2/write", "/api/v3/write_lp"

TAG_CHARS_MAX = 1024
V3_ERRORS_MAX = 100
"""InfluxDB 3 lists no more rejected lines than this."""

HEADERS = {"Content-Type": "text/plain; charset=utf-8", "Content-Encoding": "gzip"}


def check_target(target: Target) -> None:
    """Raise `UsageError` unless the target names an InfluxDB database or bucket."""
    write_url(target)


def open_sink(target: Target, signal: str, node: str, mesh: str) -> Sink[Point]:
    return InfluxSink(target, mesh)


def write_url(target: Target) -> str:
    """Complete the URL with the path that its query implies, and with the precision of our timestamps."""
    parts = check_http_target(target, EXAMPLE)
    path, query = parts.path.rstrip("/"), dict(parse_qsl(parts.query))
    if not path.endswith((V1_PATH, V3_PATH)):
        if "bucket" not in query and "db" not in query:
            raise UsageError("the InfluxDB URL names no database or bucket", hint=FORMS)
        path = re.sub(r"(/api/v2)?(/query)?$", "", path, count=1) + (V2_PATH if "bucket" in query else V1_PATH)
    # Compatible services have a `/write` under a path of their own, and some of them have no databases.
    needed = "bucket" if path.endswith(V2_PATH) else "db" if path == V1_PATH or path.endswith(V3_PATH) else ""
    if needed and needed not in query:
        raise UsageError(f"the InfluxDB URL has no {needed}= parameter", hint=FORMS)
    query["precision"] = "millisecond" if path.endswith(V3_PATH) else "ms"
    return parts._replace(path=path, query=urlencode(query, quote_via=quote)).geturl()


class InfluxSink:
    """Writes metric samples to InfluxDB, one line each. A retry stores no duplicate, because lines have timestamps."""

    items_max = 5000

    def __init__(self, target: Target, mesh: str) -> None:
        url = write_url(target)
        scheme = "Bearer" if f"{V3_PATH}?" in url else "Token"
        self._poster = Poster(target, url=url, authorization=token_authorization(target.token, scheme))
        self._mesh = mesh

    def send(self, batch: Sequence[Point]) -> Delivery:
        lines = [line_of(point, self._mesh) for point in batch if isfinite(point.value)]
        skipped = Delivery(rejected=len(batch) - len(lines), error="InfluxDB cannot store NaN or infinite values")
        if not lines:
            return skipped if batch else Delivery()
        reply = self._poster.post(gzip.compress("".join(lines).encode(), compresslevel=1), HEADERS)
        if reply.status == 400 and re.search(rb"organization (name \S+ )?not found|orgID or org\b", reply.body):
            return Delivery(retry=tuple(range(len(batch))), is_misconfigured=True, error=self._poster.describe(reply))
        if reply.status in (400, 422):
            rejected = skipped.rejected + count_rejected(reply, len(lines))
            return Delivery(rejected=rejected, error=self._poster.describe(reply))
        delivery = self._poster.delivery(reply, len(batch))
        return skipped if skipped.rejected and not delivery.error else delivery

    def close(self) -> None:
        self._poster.close()


def line_of(point: Point, mesh: str) -> str:
    """Encode a point. Every field is a float, because a field keeps the type of its first value.

    A histogram has the fields `sum`, `count`, and a cumulative count for each bound, such as `le_0_25`.
    """
    labels = sorted({"mesh": mesh, **dict(point.labels)}.items())
    tags = "".join(f",{_escape(name)}={_escape(value)}" for name, value in labels if value)
    fields = {"value": point.value}
    if point.kind is PointKind.HISTOGRAM:
        names = [f"le_{bound:f}".rstrip("0").rstrip(".").replace(".", "_") for bound in point.bounds]
        fields = {"sum": point.value, **dict(zip([*names, "count"], accumulate(point.counts), strict=True))}
    values = ",".join(f"{name}={float(value)!r}" for name, value in fields.items())
    return f"{point.name}{tags} {values} {point.time_ns // 1_000_000}\n"


def storable_text(text: str) -> str:
    """Replace the characters that a tag cannot hold.

    The protocol has no escape for a line break, and the versions of InfluxDB read a backslash differently.
    """
    return "".join("/" if each == "\\" else each if each.isprintable() else " " for each in text[:TAG_CHARS_MAX])


def _escape(text: str) -> str:
    return re.sub(r"[,= ]", r"\\\g<0>", storable_text(text))


def count_rejected(reply: Reply, lines: int) -> int:
    """Count the lines of a refused write that were not stored. If the reply does not tell, count all of them."""
    document, text = reply.json(), reply.body.decode(errors="replace")
    errors = document.get("data") if isinstance(document, dict) else None
    if "partial write" not in text:
        rejected = lines
    elif isinstance(errors, list):
        rejected = len(errors) if len(errors) < V3_ERRORS_MAX else lines
    elif written := re.search(r"partial write error \((\d{1,9}) written\)", text):
        rejected = lines - int(written[1])
    elif dropped := re.findall(r"dropped=(\d{1,9})", text):
        rejected = int(dropped[-1]) + text.count("unable to parse")
    else:
        rejected = lines
    return rejected if 0 < rejected <= lines else lines
