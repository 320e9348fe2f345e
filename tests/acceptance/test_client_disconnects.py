"""A client that disconnects during a request leaves no traceback in the log, and no work running but deploys."""

from __future__ import annotations

import json
import os
import shutil
import socket
import struct
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from bench.meshes import scratch
from daemon.apps.source.pack import pack
from daemon.config.home import Home
from daemon.startup.features import OPERATIONS
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.leftovers import processes_of
from tests.e2e.managed_postgres import connect, postgres_cluster, wait_for_copies
from tests.e2e.receivers import webhook_double
from tests.e2e.s3 import create_key, s3_client
from tests.providers.double import NO_PROVIDERS

pytestmark = pytest.mark.nightly

MANIFEST = "name: listener\nsource: ./src\ncommand: python3 -m http.server $PORT\n"
MARK = "begun-for-one-who-hung-up"
CDN = {"urls": ["http://127.0.0.1:9/site"]}
CLOSE_WAIT = "08"  # as /proc/net/tcp has it
RESET = struct.pack("ii", 1, 0)
"""SO_LINGER of no time at all: closing is a reset, as when the caller's machine vanishes and comes back."""


@dataclass(frozen=True, slots=True)
class Call:
    """A request, and what of its answer is read before the caller is gone."""

    method: str
    path: str
    body: str = ""
    until: str = ""
    fields: str = ""
    missing: int = 0  # bytes of the body that are announced and never sent
    is_local: bool = False  # served only on the unix socket


def lasting(bundle: str) -> list[Call]:
    """Every operation that lasts for as long as its caller listens, or sends."""
    deploy = json.dumps({"manifest": MANIFEST, "bundle": bundle})
    command = json.dumps({"command": ["sh", "-c", "echo begun; sleep 1000; :", MARK]})
    upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {}==\r\n"
    return [
        Call("GET", "/v1/events?follow=1", until='"kind"'),
        Call("GET", "/v1/events", until=" 101 ", fields=upgrade.format("x" * 22)),
        Call("GET", "/v1/apps/listener/logs?follow=1", until="started"),
        Call("GET", "/v1/apps/listener/requests?follow=1", until='"request"'),
        Call("GET", "/v1/nodes/n1/leaving", until='"empty"'),
        Call("GET", "/v1/files/check", until='"done"'),
        Call("GET", "/v1/backup/state?section=apps", until='"kind"', is_local=True),
        Call("POST", "/v1/apps/listener/exec", command, until="begun"),
        Call("POST", "/v1/apps/listener/restart", until="restart"),
        Call("POST", "/v1/apps/listener/start", until="not stopped"),
        Call("POST", "/v1/apps/listener/settings", '{"set": {"env.MODE": "live"}}', until="the source"),
        Call("POST", "/v1/apps", deploy, until="the source"),
        Call("POST", "/v1/apps", deploy, until="created release"),
        Call("POST", "/v1/bundles", "the beginning", missing=1000),
        Call("POST", "/v1/db/query", '{"sql": "SELECT generate_series(1, 1000000000)"}', until='"rows"'),
        Call("POST", "/v1/uploads/{bucket}/complete?key=a&id=b", '{"parts_etag": ""}', until="problem"),
        Call("POST", "/v1/old-copies/{bucket}/restore", '{"path": "absent"}', until="problem"),
        Call("POST", "/v1/old-copies/{bucket}/purge", '{"path": "absent"}'),
        Call("POST", "/v1/renames/{bucket}", '{"key": "a", "to": "b"}', until="problem"),
        # This mesh has no Git server, project or table, so these cover only a caller that leaves before an error.
        Call("POST", "/v1/git/deploys", '{"url": "https://127.0.0.1:9/absent.git"}'),
        Call("POST", "/v1/projects", json.dumps({"bundle": bundle, "name": "absent"})),
        Call("POST", "/v1/installations", json.dumps({"bundle": bundle})),
        Call("POST", "/v1/installations/listener/update", "{}"),
        Call("GET", "/v1/projects/listener/logs?follow=1"),
        Call("POST", "/v1/projects/listener/rollback", "{}"),
        *(Call("POST", f"/v1/apps/absent/{action}", '{"name": "copy"}') for action in ("clone", "rename")),
        *(Call("POST", f"/v1/apps/absent/{action}", "{}") for action in ("checkpoints", "restore")),
        *(Call("POST", f"/v1/projects/listener/{action}", "{}") for action in ("stop", "start", "restart")),
        Call("POST", "/v1/db/history/restore", '{"table": "absent"}'),
        Call("POST", "/v1/db/postgres/moves/{name}", '{"to": "postgres"}'),
        Call("POST", "/v1/nodes/n2/replacement", '{"accept": []}'),  # test_replace.py interrupts one that runs
        Call("POST", "/v1/takeover", '{"mesh_id": "x", "plan": "x"}'),  # and test_takeover.py one of these
        Call("POST", "/v1/disk/move", '{"directory": "/proc/absent"}', is_local=True),
        Call("POST", "/v1/telemetry/webhook/test"),
        Call("GET", "/v1/telemetry"),
        Call("PUT", "/v1/cdn/site", json.dumps(CDN)),
        Call("POST", "/v1/cdn/site/purge", "{}"),
        Call("GET", "/v1/cdn/site"),
        Call("POST", "/v1/services/lock", until="true"),  # it is held only once the previous caller's was released
        Call("POST", "/v1/daemon/stop", '{"drain": true}', until="moving apps"),
    ]


def lasting_on_postgres() -> list[Call]:
    bodies = {
        "restore": {"database": "first", "at": datetime.now(UTC).isoformat(), "name": "copy"},
        "clone": {"database": "first", "name": "clone"},
        "settings": {"settings": {"max_connections": "120"}},
        "upgrade": {},
        "recover": {},
        "switchover": {},
    }
    return [Call("POST", f"/v1/db/postgres/{name}", json.dumps(body), until="{") for name, body in bodies.items()]


@dataclass(frozen=True, slots=True)
class Served:
    """A mesh of two with an app, a telemetry destination and a bucket with a CDN, and the hash of the app's source."""

    nodes: list[Daemon]
    bundle: str


@pytest.fixture(scope="module")
def served() -> Iterator[Served]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)  # an app's own user passes through
    try:
        with cluster(folder / "mesh") as made, webhook_double() as hook:
            made.environment |= NO_PROVIDERS
            made.start(2)
            (folder / "src").mkdir()
            (folder / "src" / "index.html").write_text("here")
            (folder / "app.yaml").write_text(MANIFEST)
            done = made.nodes[0].run("deploy", "--manifest", str(folder / "app.yaml"))
            assert done.status == 0, done.err
            with (folder / "source").open("w+b") as source:
                pack(folder / "src", source, warn=print)
                source.seek(0)
                bundle = made.nodes[0].client.send_file("POST", "/v1/bundles", source)["bundle"]
            made.nodes[0].client.post("/v1/telemetry", {"kind": "webhook", "url": hook.url})
            made.nodes[0].client.call("PUT", "/v1/buckets/site")
            made.nodes[0].client.call("PUT", "/v1/cdn/site", body=CDN)
            yield Served(made.nodes, bundle)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def new_token(node: Daemon) -> str:
    token: str = node.client.post("/v1/tokens", {"name": "c", "scopes": ["admin"], "life_ms": 3_600_000})["token"]
    return token


def hang_up(node: Daemon, token: str, call: Call, *, rudely: bool) -> None:
    """Ask, read as far as was said, and be gone."""
    host, _, port = node.addresses["http"].rpartition(":")
    head = f"{call.method} {call.path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n{call.fields}"
    if call.body:
        head += f"Content-Length: {len(call.body) + call.missing}\r\n"
    with socket.socket(socket.AF_UNIX if call.is_local else socket.AF_INET) as caller:
        caller.settimeout(30)
        caller.connect(str(Home(node.home).socket) if call.is_local else (host, int(port)))
        if rudely:
            caller.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        caller.sendall(f"{head}\r\n{call.body}".encode())
        answer = b""
        while call.until.encode() not in answer:
            piece = caller.recv(4096)
            assert piece, f"{call.path} ended after {answer!r}"
            answer += piece


def half_closed(node: Daemon, listener: str = "http") -> int:
    """Connections to the API whose caller is gone and which the daemon still holds."""
    port = int(node.addresses[listener].rpartition(":")[2])
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(row[1].endswith(f":{port:04X}") and row[3] == CLOSE_WAIT for row in rows)


@pytest.mark.parametrize("rudely", [False, True], ids=["closes", "resets"])
def test_a_caller_that_hangs_up_leaves_no_traceback_and_nothing_running(served: Served, rudely: bool) -> None:
    calls = lasting(served.bundle)
    calls[:0] = [
        Call(each.method, each.path.replace("{name}", "nothing").replace("{id}", "x"), '{"no-such-field": 1}')
        for each in OPERATIONS
    ]
    wait_until("the app runs", lambda: served.nodes[1].client.get("/v1/apps/listener")["healthy"])
    served.nodes[0].get("listener")  # for its request log
    tokens = [new_token(node) for node in served.nodes]
    for call in calls:
        for node, token in zip(served.nodes, tokens, strict=True):
            hang_up(node, token, call, rudely=rudely)
    for node in served.nodes:
        node.client.post(f"/v1/nodes/{node.name}/drain", {"on": False})
    wait_until("what was begun has ended", lambda: not processes_of(Path(MARK)))
    wait_until("nobody is served any more", lambda: not any(map(half_closed, served.nodes)))
    for node in served.nodes:
        assert "Traceback" not in Home(node.home).daemon_log.read_text()


@pytest.mark.parametrize("rudely", [False, True], ids=["closes", "resets"])
def test_an_s3_client_that_hangs_up_stores_nothing_and_leaves_no_traceback(served: Served, rudely: bool) -> None:
    node, bucket = served.nodes[0], f"hung-up-{int(rudely)}"
    client = s3_client(node, create_key(node, bucket), signature_version="s3v4")
    client.put_object(Bucket=bucket, Key="large", Body=os.urandom(16 << 20))
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
    for method, operation, arguments, body in (
        ("GET", "get_object", {"Bucket": bucket, "Key": "large"}, b""),
        ("PUT", "put_object", {"Bucket": bucket, "Key": "small"}, b"the beginning"),
        ("PUT", "put_object", {"Bucket": bucket, "Key": "cut"}, bytes(3 << 20)),
        ("PUT", "upload_part", {**upload, "PartNumber": 1}, bytes(3 << 20)),
        ("POST", "complete_multipart_upload", upload, b"<CompleteMultipartUpload>"),
    ):
        url = urlsplit(client.generate_presigned_url(operation, arguments, HttpMethod=method))
        fields = f"Content-Length: {len(body) + 1000}\r\nExpect: 100-continue\r\n" if body else ""
        with socket.create_connection((url.hostname, url.port), timeout=30) as caller:
            if rudely:
                caller.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
            caller.sendall(f"{method} {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n{fields}\r\n".encode())
            assert caller.recv(4096).startswith(b"HTTP/1.1 100" if body else b"HTTP/1.1 200"), operation
            caller.sendall(body)
    wait_until("the node has closed the connections", lambda: not half_closed(node, "s3"))
    assert [each["Key"] for each in client.list_objects_v2(Bucket=bucket)["Contents"]] == ["large"]
    assert not client.list_parts(**upload).get("Parts")
    assert "Traceback" not in Home(node.home).daemon_log.read_text()


@pytest.mark.deadline(600)
def test_a_caller_that_hangs_up_on_postgresql_operations_leaves_a_working_server() -> None:
    with scratch() as folder, postgres_cluster(folder, 3) as mesh:
        node = mesh.nodes[0]
        with connect(node) as session:
            session.execute("CREATE TABLE kept AS SELECT 1")
        token = new_token(node)
        for call in lasting_on_postgres():
            hang_up(node, token, call, rudely=True)
            wait_for_copies(mesh, 3)
        wait_until("the node has closed the connections", lambda: not half_closed(node))
        read = ("db", "query", "--database", "first", "SELECT count(*) + 41 FROM kept")
        wait_until("the row is readable", lambda: "42" in node.run(*read).out)
        assert not [each.name for each in mesh.nodes if "Traceback" in Home(each.home).daemon_log.read_text()]
