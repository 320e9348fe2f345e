"""Sends log lines to Elasticsearch or OpenSearch with `_bulk`, under the field names of the Elastic Common Schema."""

from __future__ import annotations

import base64
import gzip
import json
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlencode

from daemon.monitoring.export.items import LogLine
from daemon.monitoring.export.sinks.base import Delivery, Sink, Target
from daemon.monitoring.export.sinks.http import Poster, Reply, check_http_target, token_authorization
from mesh.errors import UsageError

EXAMPLE = "https://USER:PASSWORD@HOST:9200/INDEX"

DEFAULT_INDEX = "logs-freecloud-default"
"""Elasticsearch creates a data stream for a name of this form, and OpenSearch an index."""

ECS_VERSION = "8.11.0"
TIMEOUT_S = 30.0
HEADERS = {"Content-Type": "application/x-ndjson", "Content-Encoding": "gzip"}
RESULT_FIELDS = "items.*.status,items.*.error.type,items.*.error.reason,items.*.failure_store"

ALREADY_STORED = 409
BUSY = frozenset({429, 503})
MISCONFIGURED = frozenset({401, 403, 404})
"""The index is missing or may not be written. That is no fault of the line, so it waits for the repair."""

IN_FAILURE_STORE = (400, "put in the data stream's failure store, which has the reason")
"""The result for a line that Elasticsearch refused, but reports as created because its failure store took it."""

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def check_target(target: Target) -> None:
    """Raise `UsageError` unless the target names a server and, optionally, a valid index."""
    bulk_url(target)


def open_sink(target: Target, signal: str, node: str, mesh: str) -> Sink[LogLine]:
    return ElasticSink(target, node, mesh)


def bulk_url(target: Target) -> str:
    """Return the URL to post to. The last segment of the target's path, apart from `_bulk`, is the index."""
    parts = check_http_target(target, EXAMPLE)
    prefix, _, index = re.sub(r"/_(bulk|doc)$", "", parts.path.rstrip("/")).rpartition("/")
    name = unquote(index) or DEFAULT_INDEX
    is_date_math = name.startswith("<") and name.endswith(">")
    if not is_date_math and (name != name.lower() or re.search(r'^[-_+]|^\.+$|[\\/*?"<>|,#:\s]', name)):
        why = 'it must be in lower case, must not start with - _ or +, and must not contain spaces or \\/*?"<>|,#:'
        raise UsageError("invalid index name in the URL", why=why, hint=f"example: {EXAMPLE}")
    query = urlencode({**dict(parse_qsl(parts.query)), "filter_path": RESULT_FIELDS}, quote_via=quote)
    return parts._replace(path=f"{prefix}/{quote(name, safe='')}/_bulk", query=query).geturl()


class ElasticSink:
    """Stores log lines in Elasticsearch. Each line's id becomes its document id, so a retry stores no duplicate."""

    items_max = 500

    def __init__(self, target: Target, node: str, mesh: str) -> None:
        token = target.token.strip()
        if re.fullmatch(r"[^\s:]+:\S+", token):  # an API key as `id:key`
            token = base64.b64encode(token.encode()).decode()
        authorization = token_authorization(token, "ApiKey")
        self._poster = Poster(target, url=bulk_url(target), authorization=authorization, timeout_s=TIMEOUT_S)
        self._node = node
        self._mesh = mesh

    def send(self, batch: Sequence[LogLine]) -> Delivery:
        if not batch:
            return Delivery()
        body = "".join(
            f"{_json({'create': {'_id': line.line_id}})}\n{_json(document_of(line, self._node, self._mesh))}\n"
            for line in batch
        )
        reply = self._poster.post(gzip.compress(body.encode(errors="replace"), compresslevel=1), HEADERS)
        if not reply.is_success:
            return self._poster.delivery(reply, len(batch))
        results = results_of(reply)
        if len(results) != len(batch):
            error = f"the response of {self._poster.server} is not a _bulk result, so the URL is probably wrong"
            return Delivery(retry=tuple(range(len(batch))), is_misconfigured=True, error=error)
        return self._judge(results)

    def close(self) -> None:
        self._poster.close()

    def _judge(self, results: list[tuple[int, str]]) -> Delivery:
        failed = {
            position: status
            for position, (status, _) in enumerate(results)
            if not 200 <= status < 300 and status != ALREADY_STORED
        }
        if not failed:
            return Delivery()
        retry = tuple(position for position, status in failed.items() if status in BUSY or status in MISCONFIGURED)
        status, reason = results[min(failed.keys() - retry or failed)]
        refused = f"{self._poster.server} refused {len(failed)} of {len(results)} lines"
        return Delivery(
            rejected=len(failed) - len(retry),
            retry=retry,
            is_misconfigured=not MISCONFIGURED.isdisjoint(failed.values()),
            error=f"{refused}: {status} {self._poster.quote(reason)}".rstrip(),
        )


def document_of(line: LogLine, node: str, mesh: str) -> dict[str, Any]:
    """Describe a line in ECS. `event.sequence` orders the lines of one millisecond."""
    labels = dict(line.labels)
    at = EPOCH + timedelta(microseconds=line.time_ns // 1000)
    service: dict[str, Any] = {"name": labels.pop("app", "freecloud")}
    if replica := labels.pop("replica", ""):
        service["node"] = {"name": replica}
    event = {"dataset": f"freecloud.{labels.pop('source', 'app')}", "sequence": line.time_ns}
    if kind := labels.pop("kind", ""):
        event["action"] = kind
    return {
        "@timestamp": at.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "message": line.text,
        "ecs": {"version": ECS_VERSION},
        "host": {"name": labels.pop("node", node)},
        "service": service,
        "event": event,
        "labels": {"mesh": mesh, **labels},
    }


def results_of(reply: Reply) -> list[tuple[int, str]]:
    """Return the status and the error of each item, or nothing if the body is not a bulk result."""
    results = []
    try:
        for item in reply.json()["items"]:
            [result] = item.values()
            if not isinstance(result["status"], int):
                return []
            if result.get("failure_store") == "used":
                results.append(IN_FAILURE_STORE)
                continue
            error = result.get("error") or ""
            parts = [error.get("type"), error.get("reason")] if isinstance(error, dict) else [error]
            results.append((result["status"], ": ".join(str(part) for part in parts if part)))
    except TypeError, KeyError, ValueError, AttributeError:
        return []
    return results


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
