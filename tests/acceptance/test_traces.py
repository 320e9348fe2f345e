"""One trace across the ingress, an app, SQL and files, on two machines. The collector is a double on a third."""

from __future__ import annotations

import http.client
import json
import secrets
import shutil
import sysconfig
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from daemon.client import Client
from mesh.errors import RefusedError
from tests.e2e import namespaces
from tests.e2e.cluster import WAIT_S, wait_until
from tests.e2e.namespaces import Resident, network_cluster
from tests.e2e.otlp import OtlpDouble, ReceivedSpan

ROOT = Path(__file__).resolve().parents[2]
MISSING = namespaces.missing()
API_PORT = 6780
CALLER = "00f067aa0ba902b7"

LIBRARIES = (
    *("opentelemetry*", "google", "requests", "urllib3", "idna", "certifi", "charset_normalizer"),
    *("psycopg", "psycopg_binary", "psycopg_binary.libs", "typing_extensions.py"),
)
CLIENT = (
    "daemon/__init__.py",
    "daemon/client.py",
    "daemon/sending.py",
    "mesh/__init__.py",
    "mesh/errors.py",
    "mesh/levels.py",
)


@dataclass
class Mesh:
    front: Resident  # takes the requests, and has the API that the app calls
    back: Resident  # runs the app
    collector: OtlpDouble

    def trace(self, trace_id: str, count: int) -> list[ReceivedSpan]:
        wait_until(f"{count} spans have arrived", lambda: len(self.collector.trace(trace_id)) >= count)
        return self.collector.trace(trace_id)

    def request(self, port: int, method: str, path: str, headers: dict[str, str], body: Any = None) -> tuple[int, str]:
        connection = http.client.HTTPConnection("127.0.0.1", port)
        connection.sock = self.front.host.connect(port, WAIT_S)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()


def write_app(folder: Path, collector_url: str) -> Path:
    """Write the app with copies of its libraries, because the test's network has no package index."""
    source, installed = folder / "src", Path(sysconfig.get_path("purelib"))
    for name in CLIENT:
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, source / name)
    for path in (path for pattern in LIBRARIES for path in installed.glob(pattern)):
        if path.is_dir():
            shutil.copytree(path, source / path.name, ignore=shutil.ignore_patterns("__pycache__", "*.pyi"))
        else:
            shutil.copy(path, source)
    shutil.copy(ROOT / "tests/e2e/traced_app.py", source / "app.py")
    manifest = {
        "name": "shop",
        "source": "./src",
        "command": "python app.py",
        "database": True,
        "constraints": {"runs": "apps"},
        "env": {"OTEL_EXPORTER_OTLP_ENDPOINT": collector_url, "OTEL_SERVICE_NAME": "shop"},
    }
    (folder / "app.yaml").write_text(json.dumps(manifest))
    return folder / "app.yaml"


def traceparent(trace_id: str, flags: str = "01") -> str:
    return f"00-{trace_id}-{CALLER}-{flags}"


def has_tracer(mesh: Mesh, node: Resident) -> bool:
    """Send a traced request to the node's API, and check whether the span of any such request has arrived."""
    trace_id = node.name.encode().hex().ljust(32, "0")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TRACEPARENT", traceparent(trace_id))
        node.status()
    return bool(mesh.collector.trace(trace_id))


@pytest.fixture(scope="module")
def mesh() -> Iterator[Mesh]:
    if MISSING:
        pytest.skip(MISSING)
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with network_cluster(folder) as cluster:
            front = cluster.add("--http", f"{namespaces.SUBNET}1:{API_PORT}")
            back = cluster.add("--label", "runs=apps")
            host = cluster.strangers(1)[0].host
            with host.namespace.call(lambda: OtlpDouble(host.address)) as collector:
                deployed = front.run("deploy", "--manifest", str(write_app(folder / "app", collector.url)))
                assert deployed.status == 0, deployed.err
                destination = {"kind": "otlp", "url": collector.url, "signals": ["traces"], "sample_rate": 1}
                front.client.post("/v1/telemetry", destination | {"skip_test": True})
                made = Mesh(front, back, collector)
                wait_until("both nodes trace", lambda: has_tracer(made, front) & has_tracer(made, back))
                yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def test_one_trace_connects_the_ingress_the_app_sql_and_files(mesh: Mesh) -> None:
    front, trace_id = mesh.front, secrets.token_hex(16)
    front.client.call("PUT", "/v1/buckets/private-bucket")
    token = front.run("auth", "tokens", "create", "shop", "--scope", "data").out.strip()
    wait_until("the app answers", lambda: front.get("shop")[0] == 200)
    answer = mesh.request(
        int(front.addresses["ingress"].rpartition(":")[2]),
        "POST",
        "/private-path?private-query",
        {"Host": "shop.localhost", "traceparent": traceparent(trace_id), "X-Private": "private-header"},
        {"url": f"https://{front.host.address}:{API_PORT}", "token": token},
    )
    assert answer == (200, "private_value"), front.run("apps", "logs", "shop").out

    spans = mesh.trace(trace_id, 6)
    names = {CALLER: "caller"} | {span.span_id: span.name for span in spans}
    assert {(names[span.parent_id], span.name, span.service, span.resource.get("host.name")) for span in spans} == {
        ("caller", "POST shop", "freecloud-ingress", "n1"),
        ("POST shop", "POST", "freecloud-ingress", "n1"),
        ("POST", "checkout", "shop", None),
        ("checkout", "SELECT freecloud", "freecloud-sql", "n2"),
        ("checkout", "PUT /v1/buckets/{bucket}/{key}", "freecloud-api", "n1"),
        ("checkout", "GET /v1/buckets/{bucket}/{key}", "freecloud-api", "n1"),
    }
    files = [span.attributes for span in spans if span.service == "freecloud-api"]
    assert [each["freecloud.file.operation"] for each in files] == ["write", "read"]
    assert files[0]["http.request.body.size"] == files[1]["http.response.body.size"] > 0
    assert not any(span.is_error for span in spans)
    assert "private" not in repr(spans).lower()


@pytest.mark.nightly
def test_a_share_link_is_traced_only_with_its_proof(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    client, trace_id = mesh.front.client, secrets.token_hex(16)
    client.call("PUT", "/v1/buckets/private-links")
    client.call("PUT", "/v1/buckets/private-links/key", body={})
    url = client.post("/v1/shares", {"bucket": "private-links", "key": "key", "life_ms": 3_600_000})["url"]
    link = url[url.index("/v1/") :]
    monkeypatch.setenv("TRACEPARENT", traceparent(trace_id))
    with pytest.raises(RefusedError):
        client.get(link.replace("/key?", "/other?"))
    assert client.get(link) == {}
    (span,) = mesh.trace(trace_id, 1)
    assert (span.attributes["http.response.status_code"], span.attributes["freecloud.file.operation"]) == (200, "read")
    assert "private" not in repr(span)


def test_the_ingress_starts_traces_at_the_destinations_rate(mesh: Mesh) -> None:
    wait_until("the app answers", lambda: mesh.back.get("shop")[0] == 200)

    def roots() -> list[str]:
        spans = list(mesh.collector.spans)
        return [span.name for span in spans if not span.parent_id and span.resource.get("host.name") == "n2"]

    wait_until("the request's span has arrived, as a root", lambda: "GET shop" in roots())


def test_the_api_traces_sql_and_only_sampled_requests_of_known_callers(
    mesh: Mesh, monkeypatch: pytest.MonkeyPatch
) -> None:
    front, trace_id = mesh.front, secrets.token_hex(16)
    monkeypatch.setenv("TRACEPARENT", traceparent(trace_id, "00"))
    assert front.run("apps", "list").status == 0
    monkeypatch.setenv("TRACEPARENT", traceparent(trace_id))
    token = front.run("auth", "tokens", "create", "unknown", "--scope", "read").out.strip()
    stranger = Client(Path(), node=f"https://{front.host.address}:{API_PORT}", token=token.replace("fct_", "fct_0"))
    with pytest.raises(RefusedError):
        front.host.namespace.call(lambda: stranger.get("/v1/nodes"))
    with pytest.raises(RefusedError, match="does not exist"):
        list(front.client.lines("POST", "/v1/db/query", body={"sql": "SELECT 1 FROM nowhere"}))

    def sql_spans() -> list[ReceivedSpan]:
        return [span for span in mesh.collector.trace(trace_id) if "db.system.name" in span.attributes]

    (span,) = wait_until("the query's span has arrived", sql_spans)
    assert (span.name, span.is_error, span.attributes["error.type"]) == ("POST /v1/db/query", True, "42P01")
    routes = {span.attributes["http.route"] for span in mesh.collector.trace(trace_id)}
    assert not routes & {"/v1/apps", "/v1/nodes"}


def test_apps_get_no_traceparent_after_the_destination_is_removed(mesh: Mesh) -> None:
    wait_until("the app gets a traceparent", lambda: mesh.back.get("shop")[2].startswith(b"00-"))
    removed = mesh.front.run("telemetry", "rm", "otlp")
    assert removed.status == 0, removed.err
    wait_until("the app gets none", lambda: mesh.back.get("shop")[::2] == (200, b""))
