"""Authorization on a real daemon: tokens, scopes, foreign origins, invalid bodies and nodes that are not members."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import re
import secrets
import shutil
import socket
import ssl
import stat
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from daemon.api.git.routes import HOOKS
from daemon.api.operations import Operation
from daemon.config.home import Home
from daemon.config.limits import NodeLimits
from daemon.startup.features import OPERATIONS
from daemon.web.auth import ANONYMOUS, LINK
from mesh.link.close_reason import Reason, close_reason_frame, read_close_reason
from mesh.link.framing import FrameDecoder
from mesh.security.identity import create_identity
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.providers.double import NO_PROVIDERS

HOLDS = {
    "read": {"read"},
    "deploy": {"deploy", "read"},
    "data": {"data", "read"},
    "admin": {"read", "deploy", "data", "admin"},
}
PROBLEM = "application/problem+json"

OPEN_TO_APP_TOKENS = {
    *("GET /v1/apps", "GET /v1/session", "POST /v1/bundles", "POST /v1/apps/check"),
    *("POST /v1/apps", "POST /v1/apps/detect", "POST /v1/apps/plan", "POST /v1/git/deploys"),
    "DELETE /v1/jobs/{id}",
}
"""The routes without an app in their path that a token for one app may call."""


@dataclass(frozen=True, slots=True)
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def problem(self) -> dict[str, Any]:
        """The body as a problem document, which every refusal is."""
        assert self.headers["content-type"] == PROBLEM, (self.status, self.body)
        document: dict[str, Any] = json.loads(self.body)
        assert document["status"] == self.status
        assert {"type", "title", "status", "code"} <= set(document)
        assert "Traceback" not in self.body.decode()
        return document


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    made.environment |= NO_PROVIDERS
    try:
        (first,) = made.start(1)
        pid = first.pid
        yield first
        log = Home(first.home).daemon_log.read_text()
        assert "Traceback" not in log, log
        assert first.pid == pid, "the daemon that was asked is the one that still runs"
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module")
def tokens(node: Daemon) -> dict[str, str]:
    """One token of each scope alone."""
    month = 30 * 24 * 3600 * 1000
    made = {}
    for scope in HOLDS:
        answer = node.client.post("/v1/tokens", {"name": scope, "scopes": [scope], "life_ms": month})
        made[scope] = answer["token"]
    return made


def ask(
    node: Daemon,
    method: str,
    path: str,
    *,
    token: str | None = None,
    headers: dict[str, str] | None = None,
    body: bytes | None = None,
    source: str = "127.0.0.1",
) -> Answer:
    """One request over TCP, from an address of its own where the test wants one."""
    host, _, port = node.addresses["http"].rpartition(":")
    connection = http.client.HTTPConnection(host, int(port), timeout=20, source_address=(source, 0))
    sent = dict(headers or {})
    if token is not None:
        sent["Authorization"] = f"Bearer {token}"
    try:
        connection.request(method, path, body=body, headers=sent)
        response = connection.getresponse()
        fields = {key.lower(): value for key, value in response.getheaders()}
        is_endless = (path, response.status) == ("/v1/services/lock", 200)
        return Answer(response.status, fields, response.readline() if is_endless else response.read())
    finally:
        connection.close()


def harmless(operation: Operation) -> tuple[str, bytes | None]:
    """A path and a body that get past every check of who may, and then change nothing."""
    path = re.sub(r"{\w+}", "nothing", operation.template.replace("{bucket}", "No-Bucket"))
    return path, b'{"no-such-field": 1}' if operation.method in ("POST", "PUT") else None


@pytest.mark.parametrize("number", range(len(OPERATIONS)), ids=[f"{op.method} {op.path}" for op in OPERATIONS])
def test_an_operation_is_for_those_whose_token_has_its_scope(number: int, node: Daemon, tokens: dict[str, str]) -> None:
    operation = OPERATIONS[number]
    path, body = harmless(operation)
    source = f"127.1.{number // 250}.{number % 250 + 1}"  # wrong tokens make an address wait
    nobody = ask(node, operation.method, path, body=body, source=source)
    if operation.scope == LINK:  # no token opens it, and none is asked for
        assert (nobody.status, nobody.problem["code"]) == (403, "share.altered")
        return
    if operation.path.startswith(HOOKS):  # a signature opens it, and no token
        assert (nobody.status, nobody.problem["code"]) == (403, "git.signature")
        return
    if operation.scope == ANONYMOUS:  # tests/browser/test_signin_api.py covers the proofs that these take
        assert nobody.status == (200 if path.startswith(("/v1/sign-in/nonce", "/v1/certificate-proofs/")) else 400)
        return
    assert (nobody.status, nobody.problem["code"]) == (401, "token")
    assert nobody.headers["www-authenticate"] == "Bearer"
    kind, token_id, secret, pin = tokens["admin"].split("_")
    guess = "_".join([kind, token_id, secret[:-1] + ("a" if secret[-1] != "a" else "b"), pin])
    wrong = ask(node, operation.method, path, body=body, token=guess, source=source)
    assert (wrong.status, wrong.problem["code"]) == (401, "token")
    for scope, token in tokens.items():
        if operation.path == "/v1/bundles" and operation.scope in HOLDS[scope]:
            body = b""  # any bytes are a source here; none are not
        answer = ask(node, operation.method, path, body=body, token=token, source=source)
        if (operation.path, scope) == ("/v1/vault/key", "admin"):
            assert (answer.status, answer.problem["code"]) == (403, "vault.local-only")
        elif (operation.method, scope) == ("POST", "admin") and operation.path.startswith("/v1/folders"):
            assert (answer.status, answer.problem["code"]) == (403, "folder.owner")
        elif (operation.path, scope) == ("/v1/disk/move", "admin"):
            assert (answer.status, answer.problem["code"]) == (403, "disk.owner")
        elif (operation.method, operation.path) == ("GET", "/v1/takeover") and operation.scope in HOLDS[scope]:
            assert (answer.status, answer.problem["code"]) == (403, "recover.not-needed")
        elif (
            operation.path.startswith(
                (
                    "/v1/backup/state",
                    "/v1/backup/bundles",
                    "/v1/backup/blobs",
                    "/v1/backup/apps",
                    "/v1/backup/restore",
                    "/v1/backup/manual",
                )
            )
            and (scope == "admin")
        ) or (operation.method, operation.path, scope) == ("PUT", "/v1/backup/schedule", "admin"):
            assert (answer.status, answer.problem["code"]) == (403, "backup.local-only")
        elif operation.scope in HOLDS[scope]:
            assert answer.status in (200, 400, 404), (scope, answer)
        else:
            assert (answer.status, answer.problem["code"]) == (403, "scope"), scope


def test_a_token_for_one_app_reaches_only_that_app(node: Daemon, tmp_path: Path) -> None:
    for name in ("mine", "nothing"):
        (tmp_path / "app.yaml").write_text(f"name: {name}\nruntime: static\nreplicas: 0\n")
        assert node.run("deploy", str(tmp_path)).status == 0
    token = node.client.post("/v1/tokens", {"name": "ci", "app": "mine", "life_ms": 3_600_000})["token"]
    try:
        admitted = set()
        for operation in (each for each in OPERATIONS if each.scope not in (LINK, ANONYMOUS)):
            path, body = harmless(operation)
            answer = ask(node, operation.method, path, body=b"" if path == "/v1/bundles" else body, token=token)
            if answer.status != 403 or answer.problem["code"] != "scope":
                admitted.add(f"{operation.method} {operation.path}")
        assert admitted == OPEN_TO_APP_TOKENS
        for name, status in (("mine", 200), ("nothing", 403), ("absent", 403)):
            body = json.dumps({"folder": name, "files": ["index.html"]}).encode()
            assert ask(node, "POST", "/v1/apps/detect", body=body, token=token).status == status
        listed = json.loads(ask(node, "GET", "/v1/apps", token=token).body)
        assert [each["name"] for each in listed["apps"]] == ["mine"]
        for path in ("/v1/apps", "/v1/apps/plan"):
            body = {"manifest": "name: nothing\nruntime: static"} | ({"bundle": "0" * 64} if path == "/v1/apps" else {})
            assert ask(node, "POST", path, body=json.dumps(body).encode(), token=token).status == 403
        for method, path in (("DELETE", "/v1/apps/mine"), ("POST", "/v1/apps/mine/exec"), ("GET", "/v1/openapi.json")):
            assert ask(node, method, path, token=token).status == 403
        assert ask(node, "GET", "/v1/apps/mine/releases", token=token).status == 200
    finally:
        for name in ("mine", "nothing"):
            node.client.delete(f"/v1/apps/{name}")


def test_the_document_of_the_api_needs_a_token_too(node: Daemon, tokens: dict[str, str]) -> None:
    assert ask(node, "GET", "/v1/openapi.json").status == 401
    described = json.loads(ask(node, "GET", "/v1/openapi.json", token=tokens["read"]).body)
    served = {(op.method.lower(), op.template) for op in OPERATIONS}
    assert served == {(method, path) for path, methods in described["paths"].items() for method in methods}


def test_an_unknown_path_and_a_wrong_method_are_told_to_members_only(node: Daemon, tokens: dict[str, str]) -> None:
    assert ask(node, "GET", "/v1/nothing").status == 401
    assert ask(node, "DELETE", "/v1/status").status == 401
    for path in ("/v1/nothing", "/nothing", "/v1/status/", "//v1/status", "/v1/nodes/a/b/c", "/v1/%2e%2e/v1/status"):
        answer = ask(node, "GET", path, token=tokens["admin"])
        assert (answer.status, answer.problem["kind"]) == (404, "missing"), path
    wrong = ask(node, "PATCH", "/v1/apps", token=tokens["admin"])
    assert (wrong.status, wrong.problem["code"]) == (405, "method")
    assert set(wrong.headers["allow"].split(", ")) == {"GET", "POST"}
    assert ask(node, "TRACE", "/v1/status", token=tokens["admin"]).status == 501


@pytest.mark.parametrize(
    "host",
    ["evil.example", "evil.example:6780", "127.0.0.1.evil.example", "localhost.evil.example", "10.0.0.1", "[::2]", "a"],
)
def test_a_foreign_host_is_refused_before_anything_else(host: str, node: Daemon, tokens: dict[str, str]) -> None:
    answer = ask(node, "GET", "/v1/status", token=tokens["admin"], headers={"Host": host})
    assert (answer.status, answer.problem["code"]) == (403, "host")


def test_the_node_answers_to_its_own_names(node: Daemon, tokens: dict[str, str]) -> None:
    port = node.addresses["http"].rpartition(":")[2]
    for host in (f"localhost:{port}", f"LOCALHOST:{port}", f"127.0.0.1:{port}", f"[::1]:{port}", "localhost"):
        headers = {"Host": host, "Origin": f"http://{host}"}
        assert ask(node, "GET", "/v1/status", token=tokens["read"], headers=headers).status == 200, host


@pytest.mark.parametrize("origin", ["http://evil.example", "null", "http://127.0.0.1:1", "https://127.0.0.1", "x", ""])
def test_a_foreign_page_is_refused_even_with_a_token(origin: str, node: Daemon, tokens: dict[str, str]) -> None:
    answer = ask(node, "POST", "/v1/invites", token=tokens["admin"], headers={"Origin": origin}, body=b"{}")
    assert (answer.status, answer.problem["code"]) == (403, "origin")


def test_whoever_guesses_tokens_has_to_wait_and_locks_nobody_out(node: Daemon, tokens: dict[str, str]) -> None:
    """Behind an address stand many: what another program or a page of this machine sends must not stop the owner."""
    for _ in range(15):
        assert ask(node, "GET", "/v1/status", source="127.2.0.1").status == 401
    assert ask(node, "GET", "/v1/status", token=tokens["read"], source="127.2.0.1").status == 200
    for _ in range(10):
        assert ask(node, "GET", "/v1/status", token="fct_a_b_c", source="127.2.0.2").status == 401
    throttled = ask(node, "GET", "/v1/status", token="fct_a_b_c", source="127.2.0.2")
    assert (throttled.status, throttled.problem["code"]) == (429, "limit.auth-failures")
    assert ask(node, "GET", "/v1/status", token=tokens["read"], source="127.2.0.2").status == 200


def test_a_token_that_follows_too_much_is_told_so_and_no_other(node: Daemon, tokens: dict[str, str]) -> None:
    host, _, port = node.addresses["http"].rpartition(":")
    request = (
        f"GET /v1/events?follow=1 HTTP/1.1\r\nHost: {host}:{port}\r\nAuthorization: Bearer {tokens['data']}\r\n\r\n"
    )
    with contextlib.ExitStack() as stack:
        for _ in range(64):
            follower = stack.enter_context(socket.create_connection((host, int(port)), timeout=20))
            follower.sendall(request.encode())
            assert follower.recv(4096).startswith(b"HTTP/1.1 200 ")
        refused = ask(node, "GET", "/v1/events", token=tokens["data"])
        assert (refused.status, refused.problem["code"]) == (429, "limit.streams")
        assert ask(node, "GET", "/v1/events", token=tokens["read"]).status == 200
    wait_until("there is room again", lambda: ask(node, "GET", "/v1/events", token=tokens["data"]).status == 200)


def open_websocket(node: Daemon, path: str, **headers: str) -> socket.socket:
    """A connection on which the handshake of a WebSocket was asked for."""
    host, _, port = node.addresses["http"].rpartition(":")
    fields = {
        "Host": f"{host}:{port}",
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(secrets.token_bytes(16)).decode(),
        **headers,
    }
    head = f"GET {path} HTTP/1.1\r\n" + "".join(f"{key}: {value}\r\n" for key, value in fields.items()) + "\r\n"
    connection = socket.create_connection((host, int(port)), timeout=20)
    connection.sendall(head.encode())
    return connection


def websocket(node: Daemon, path: str, **headers: str) -> bytes:
    """The status line that a WebSocket handshake gets."""
    with open_websocket(node, path, **headers) as connection:
        answer = b""
        while b"\r\n" not in answer and (piece := connection.recv(4096)):
            answer += piece
        return answer.split(b"\r\n")[0]


def test_what_a_token_follows_ends_when_it_is_revoked(node: Daemon) -> None:
    made = node.client.post("/v1/tokens", {"name": "gone", "scopes": ["read"], "life_ms": 3_600_000})
    host, _, port = node.addresses["http"].rpartition(":")
    bearer = {"Authorization": f"Bearer {made['token']}"}
    connection = http.client.HTTPConnection(host, int(port), timeout=20)
    with contextlib.closing(connection), open_websocket(node, "/v1/events", **bearer) as upgraded:
        connection.request("GET", "/v1/events?follow=1", headers=bearer)
        lines = connection.getresponse()
        assert json.loads(lines.readline())["kind"]
        assert b" 101 " in upgraded.recv(4096)
        node.client.delete(f"/v1/tokens/{made['id']}")
        for on in (True, False):
            node.client.post("/v1/nodes/n1/drain", {"on": on})
        told = [json.loads(line) for line in lines]
        assert told.pop()["problem"]["code"] == "token"
        assert not [event for event in told if event["kind"] == "member.draining"]
        frames = b"".join(iter(lambda: upgraded.recv(4096), b""))
        assert b"member.draining" not in frames
        assert (1008).to_bytes(2, "big") in frames[-125:]


def test_a_websocket_of_a_foreign_page_is_never_opened(node: Daemon, tokens: dict[str, str]) -> None:
    bearer = {"Authorization": f"Bearer {tokens['read']}"}
    assert b" 101 " in websocket(node, "/v1/events", **bearer)
    assert b" 403 " in websocket(node, "/v1/events", Origin="http://evil.example", **bearer)
    assert b" 403 " in websocket(node, "/v1/events", **{**bearer, "Host": "evil.example"})
    assert b" 403 " in websocket(node, "/v1/events")
    assert b" 403 " in websocket(node, "/v1/status", **bearer)


HUGE = 10**30
HALF = "\ud800"
APP = "name: a\nsource: .\ncommand: x"
CLOSED_DATABASE = "postgres://tenant:secret@127.0.0.1:9/postgres"
HOOK = {"kind": "webhook", "url": "http://127.0.0.1:9/hook"}
OTLP = {"kind": "otlp", "url": "http://127.0.0.1:9"}
CDN = {"urls": ["http://127.0.0.1:9"]}
PLACE = {"endpoint": "http://127.0.0.1:9", "bucket": "copies"}
REMOTE = {"name": "far", "kind": "s3", "settings": PLACE, "cap_bytes": 10**9, "dry_run": True}
BAD_BODIES: tuple[tuple[str, str, Any, int], ...] = (
    ("POST", "/v1/invites", b"{", 400),
    ("POST", "/v1/invites", b"[" * 5_000, 400),
    ("POST", "/v1/invites", b"[" * 100_000, 413),
    ("POST", "/v1/invites", b'"text"', 400),
    ("POST", "/v1/invites", b"\xff\xfe\x00", 400),
    ("POST", "/v1/invites", b'{"uses": NaN, "life_ms": 1}', 400),
    ("POST", "/v1/invites", b'{"uses": 1' + b"0" * 5000 + b', "life_ms": 1}', 400),
    ("POST", "/v1/invites", b"", 400),
    ("POST", "/v1/invites", {"uses": "1", "life_ms": 1000}, 400),
    ("POST", "/v1/invites", {"uses": True, "life_ms": 1000}, 400),
    ("POST", "/v1/invites", {"uses": 1.0, "life_ms": 1000}, 400),
    ("POST", "/v1/invites", {"uses": HUGE, "life_ms": 1000}, 400),
    ("POST", "/v1/invites", {"uses": 1, "life_ms": HUGE}, 400),
    ("POST", "/v1/invites", {"uses": -1, "life_ms": -1}, 400),
    ("POST", "/v1/invites", {"uses": 1, "life_ms": 1000, "labels": [HALF + "=1"]}, 400),
    ("POST", "/v1/invites", {"uses": 1, "life_ms": 1000, "labels": [1]}, 400),
    ("POST", "/v1/invites", {"uses": 1, "life_ms": 1000, "labels": "a=b"}, 400),
    ("POST", "/v1/invites", {"uses": 1, "life_ms": 1000, HALF: 1}, 400),
    ("POST", "/v1/invites", {"uses": None, "life_ms": 1000}, 400),
    ("POST", "/v1/nodes/n1/labels", {"labels": [f"k{number}=v" for number in range(20_000)]}, 413),
    ("POST", "/v1/nodes/n1/labels", {"labels": ["\x1b[31m=1"]}, 400),
    ("POST", "/v1/nodes/n1/drain", {"on": "yes"}, 400),
    ("POST", "/v1/nodes/nobody/drain", {"on": True}, 404),
    ("DELETE", "/v1/nodes/n1", None, 403),
    ("DELETE", "/v1/nodes/%FF%00", None, 404),
    ("GET", "/v1/nodes/n%0d%0a1", None, 404),
    ("PUT", "/v1/secrets/A", {"value": HALF}, 400),
    ("PUT", "/v1/secrets/..%2f", {"value": "x"}, 404),
    ("PUT", "/v1/secrets/..", {"value": "x"}, 400),
    ("PUT", "/v1/secrets/A", {"value": 7}, 400),
    ("PUT", "/v1/secrets/A", {"value": "x" * 70_000}, 403),
    ("POST", "/v1/tokens", {"name": "x", "scopes": ["read"], "life_ms": 10**15}, 400),
    ("POST", "/v1/tokens", {"name": "x", "scopes": ["root"], "life_ms": 1000}, 400),
    ("POST", "/v1/tokens", {"name": "x", "scopes": [], "life_ms": 1000}, 400),
    ("POST", "/v1/tokens", {"name": "\x1b[2J", "scopes": ["read"], "life_ms": 1000}, 400),
    ("DELETE", "/v1/tokens/" + "x" * 5000, None, 404),
    ("POST", "/v1/apps/check", {"manifest": HALF}, 400),
    ("POST", "/v1/apps/check", {"manifest": "a: &a [x]\nb: [*a, *a]"}, 400),
    ("POST", "/v1/apps/plan", {"manifest": "[" * 10_000}, 400),
    ("POST", "/v1/apps", {"manifest": "name: \x00", "bundle": "x"}, 400),
    ("POST", "/v1/apps", {"manifest": APP, "bundle": HALF}, 400),
    ("POST", "/v1/apps/nothing/scale", {"replicas": HUGE}, 400),
    ("POST", "/v1/apps/nothing/scale", {"replicas": 1}, 404),
    ("POST", "/v1/apps/nothing/settings", {"set": {"env.A": "1"}}, 404),
    ("POST", "/v1/apps/nothing/settings", {"set": {"replicas": 1}}, 400),
    ("POST", "/v1/apps/nothing/settings", {"set": {"env.A": HALF}}, 400),
    ("POST", "/v1/apps/nothing/settings", {}, 400),
    ("POST", "/v1/apps/nothing/settings", {"secrets": {"A": HALF}}, 400),
    ("POST", "/v1/apps/nothing/settings", {"secrets": {"A": "1"}, "remove_secrets": ["A"]}, 400),
    ("POST", "/v1/apps/nothing/settings/plan", {"remove": ["env.A"]}, 404),
    ("POST", "/v1/apps", {"manifest": APP, "bundle": "x", "commit": "\x1b[2J"}, 400),
    ("POST", "/v1/apps/nothing/rollback", {"to": -HUGE}, 400),
    ("POST", "/v1/apps/nothing/exec", {"command": "ls"}, 400),
    ("POST", "/v1/apps/nothing/exec", {"command": ["a\0b"]}, 404),
    ("GET", "/v1/apps/nothing/logs?lines=%C2%B2", None, 400),
    ("GET", "/v1/apps/nothing/logs?lines=" + "9" * 5000, None, 400),
    ("GET", "/v1/apps/nothing/logs?lines=-1", None, 400),
    ("GET", "/v1/apps/../logs", None, 404),
    ("GET", "/v1/apps/nothing/logs?replica=..%2f..%2fetc", None, 404),
    ("GET", "/v1/apps/nothing/logs?follow=1", None, 404),
    ("POST", "/v1/nodes/nobody/wake", None, 404),
    ("POST", "/v1/nodes/n1/wake", None, 400),
    ("POST", "/v1/services", {"provider": "render", "name": "x"}, 400),
    ("POST", "/v1/services", {"provider": "vercel", "name": "x", "image": "x"}, 400),
    ("POST", "/v1/services", {"provider": HALF, "name": "x", "image": "x"}, 400),
    ("POST", "/v1/services", {"provider": "render", "name": HALF, "image": "x"}, 400),
    ("POST", "/v1/services", {"provider": "render", "name": "x", "image": "\x1b[2J"}, 400),
    ("POST", "/v1/services/nothing/admit", {"id": "x", "service_id": "x", "url": "x"}, 404),
    ("PUT", "/v1/sites/render/a", {"name": "a", "previous": "", "workspace": "w"}, 400),
    ("PUT", "/v1/sites/vercel/a", {"name": "a", "previous": HALF, "workspace": "w"}, 400),
    ("PUT", "/v1/sites/vercel/a", {"name": "a", "previous": "", "workspace": "w", "url": "javascript:x"}, 400),
    ("PUT", "/v1/vault", {"version": 0, "header": "not base64"}, 400),
    ("PUT", "/v1/vault", {"version": 0, "header": "AAAA"}, 400),
    ("PUT", "/v1/vault/entries/render", {"revision": 0, "encrypted": "AAAA"}, 404),
    ("DELETE", "/v1/vault?version=-1", None, 400),
    ("DELETE", "/v1/vault/entries/render?revision=" + "9" * 30, None, 400),
    ("POST", "/v1/vault/unlock", {"key": "\u00e4"}, 400),
    ("POST", "/v1/provider-tasks", {"action": "frobnicate"}, 400),
    ("POST", "/v1/provider-tasks", {"action": "check-login"}, 400),
    ("POST", "/v1/provider-tasks", {"action": "check-login", "provider": "render"}, 403),
    ("POST", "/v1/db/instances", {"name": "x", "url": CLOSED_DATABASE, "role": "holder"}, 400),
    ("POST", "/v1/db/instances", {"name": "x", "url": CLOSED_DATABASE, "role": "holder", "size_bytes": HUGE}, 400),
    ("POST", "/v1/db/instances", {"name": "x", "url": CLOSED_DATABASE, "role": "holder", "size_bytes": -1}, 400),
    ("POST", "/v1/db/instances", {"name": HALF, "url": CLOSED_DATABASE, "role": "database"}, 400),
    ("POST", "/v1/db/instances", {"name": "x", "url": HALF, "role": "database"}, 400),
    ("POST", "/v1/db/instances", {"name": "x", "url": "postgres://[", "role": "database"}, 400),
    ("DELETE", "/v1/db/instances/%FF%00", None, 404),
    ("POST", "/v1/db/logins/password", {"role": "app_nothing"}, 404),
    ("POST", "/v1/db/import?name=a.csv&role=%00", None, 400),
    ("POST", "/v1/db/import?name=a.csv&dates=ymd", None, 400),
    ("POST", "/v1/db/import?name=a.csv&header_line=%C2%B2", None, 400),
    ("POST", "/v1/db/import?name=a.csv&table=a%3Bb", None, 400),
    ("POST", "/v1/db/import?name=empty.csv", None, 400),
    ("GET", "/v1/db/history/tables?point=%FF%00", None, 404),
    ("POST", "/v1/db/history", {"reason": "x" * 5000}, 400),
    ("POST", "/v1/db/history/restore", {"table": "a\0"}, 400),
    ("POST", "/v1/db/history/restore", {"table": "a", "point": "none"}, 404),
    ("GET", "/v1/db/shards?table=%C2%B2", None, 400),
    ("GET", "/v1/db/shards?table=" + "9" * 5000, None, 400),
    ("POST", "/v1/db/shards/pin", {"name": "eu", "holders": "n1"}, 400),
    ("POST", "/v1/db/shards/pin", {"name": "eu", "holders": ["n1"]}, 404),
    ("POST", "/v1/db/shards/forget", {}, 400),
    ("POST", "/v1/db/shards/forget", {"shards": ["17"], "lost": True}, 400),
    ("POST", "/v1/db/shards/forget", {"shards": [17]}, 400),
    ("POST", "/v1/apps/check", {"manifest": APP + "\nautoscale: {max: 2, requests: .nan}"}, 400),
    ("POST", "/v1/apps/check", {"manifest": APP + f"\nautoscale: {{max: {HUGE}, cpu: 70%}}"}, 400),
    ("POST", "/v1/telemetry", {"kind": "webhook"}, 400),
    ("POST", "/v1/telemetry", HOOK | {"kind": HALF}, 400),
    ("POST", "/v1/telemetry", HOOK | {"kind": None}, 400),
    ("POST", "/v1/telemetry", HOOK | {"url": "http://["}, 400),
    ("POST", "/v1/telemetry", HOOK | {"url": "ftp://127.0.0.1:9"}, 400),
    ("POST", "/v1/telemetry", HOOK | {"url": HOOK["url"] + HALF}, 400),
    ("POST", "/v1/telemetry", HOOK | {"name": "\x1b[2J"}, 400),
    ("POST", "/v1/telemetry", HOOK | {"token": "a\r\nb"}, 400),
    ("POST", "/v1/telemetry", HOOK | {"token": "x" * 10_000}, 429),
    ("POST", "/v1/telemetry", HOOK | {"headers": {"X-Key": 7}}, 400),
    ("POST", "/v1/telemetry", HOOK | {"headers": {HALF: "x"}}, 400),
    ("POST", "/v1/telemetry", HOOK | {"signals": []}, 400),
    ("POST", "/v1/telemetry", HOOK | {"signals": ["logs"]}, 400),
    ("POST", "/v1/telemetry", OTLP | {"sample_rate": 10**400}, 400),
    ("POST", "/v1/telemetry", OTLP | {"sample_rate": -0.5}, 400),
    ("POST", "/v1/telemetry", OTLP | {"sample_rate": True}, 400),
    ("POST", "/v1/telemetry", OTLP | {"interval_s": HUGE}, 400),
    ("POST", "/v1/telemetry/%FF%00/test", None, 404),
    ("DELETE", "/v1/telemetry/%FF%00", None, 404),
    ("PATCH", "/v1/buckets/nothing/key", None, 400),
    ("POST", "/v1/old-copies/nothing/restore", {"path": ""}, 400),
    ("POST", "/v1/old-copies/nothing/restore", {"path": "/", "since_s": -1}, 400),
    ("POST", "/v1/old-copies/nothing/purge", {"path": HALF}, 400),
    ("POST", "/v1/renames/nothing", {"key": "a"}, 400),
    ("POST", "/v1/renames/nothing", {"key": "a", "to": HALF}, 400),
    ("GET", "/v1/uploads/nothing?limit=" + "9" * 5000, None, 400),
    ("POST", "/v1/uploads/nothing", {"key": HALF, "size_bytes": 1}, 400),
    ("PUT", "/v1/uploads/nothing?key=%FF&id=%00&part=" + "9" * 5000, None, 400),
    ("POST", "/v1/uploads/nothing/complete", {"parts_etag": 1}, 400),
    ("GET", "/v1/uploads/%FF%00", None, 404),
    ("DELETE", "/v1/uploads/nothing?key=%FF%00&id=%FF%00", None, 404),
    ("POST", "/v1/s3/keys", {"name": HALF}, 400),
    ("POST", "/v1/s3/keys", {"name": "x" * 64}, 400),
    ("POST", "/v1/s3/keys", {"buckets": []}, 400),
    ("POST", "/v1/s3/keys", {"buckets": "photos"}, 400),
    ("POST", "/v1/s3/keys", {"buckets": [HALF]}, 400),
    ("POST", "/v1/s3/keys", {"buckets": [f"bucket-{number}" for number in range(101)]}, 400),
    ("POST", "/v1/s3/keys", {"buckets": ["photos"], "all_buckets": True}, 400),
    ("DELETE", "/v1/s3/keys/%FF%00", None, 404),
    ("PUT", "/v1/public/nothing", {"website": "yes"}, 400),
    ("PUT", "/v1/public/nothing", {"cache_s": HUGE}, 400),
    ("PUT", "/v1/public/nothing", {}, 404),
    ("DELETE", "/v1/public/%FF%00", None, 404),
    ("PUT", "/v1/cdn/nothing", CDN, 404),
    ("PUT", "/v1/cdn/nothing", {"urls": []}, 400),
    ("PUT", "/v1/cdn/nothing", {"urls": None}, 400),
    ("PUT", "/v1/cdn/nothing", {"urls": ["http://["]}, 400),
    ("PUT", "/v1/cdn/nothing", {"urls": ["http://127.0.0.1:9/" + HALF]}, 400),
    ("PUT", "/v1/cdn/nothing", CDN | {"addresses": ["0.0.0.0/0"]}, 400),
    ("PUT", "/v1/cdn/nothing", CDN | {"cloudflare_token": "x"}, 400),
    ("POST", "/v1/cdn/nothing/purge", {"keys": []}, 400),
    ("POST", "/v1/cdn/nothing/purge", {"keys": [HALF]}, 400),
    ("POST", "/v1/remotes", REMOTE | {"dry_run": False}, 400),
    ("POST", "/v1/remotes", REMOTE | {"name": "\x1b[2J"}, 400),
    ("POST", "/v1/remotes", REMOTE | {"kind": "ftp"}, 400),
    ("POST", "/v1/remotes", REMOTE | {"kind": HALF}, 400),
    ("POST", "/v1/remotes", REMOTE | {"cap_bytes": HUGE}, 400),
    ("POST", "/v1/remotes", REMOTE | {"cap_bytes": -1}, 400),
    ("POST", "/v1/remotes", REMOTE | {"settings": None}, 400),
    ("POST", "/v1/remotes", REMOTE | {"settings": PLACE | {"bucket": 7}}, 400),
    ("POST", "/v1/remotes", REMOTE | {"settings": PLACE | {"bucket": HALF}}, 400),
    ("POST", "/v1/remotes", REMOTE | {"settings": PLACE | {"endpoint": "http://["}}, 400),
    ("POST", "/v1/remotes", REMOTE | {"settings": PLACE | {HALF: "x"}}, 400),
    ("PUT", "/v1/remotes/nothing/cap", {"cap_bytes": 10**9}, 404),
    ("DELETE", "/v1/remotes/%FF%00", None, 404),
    ("DELETE", "/v1/remotes/nothing?keep_credential=perhaps", None, 400),
    ("GET", "/v1/alerts?all=perhaps", None, 400),
    ("POST", "/v1/recover", {"mesh_id": "x", "epoch": HUGE}, 400),
    ("POST", "/v1/daemon/stop", {"drain": "now"}, 400),
)


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    BAD_BODIES,
    ids=[f"{method} {path[:32]} {str(body)[:40]!r}" for method, path, body, _ in BAD_BODIES],
)
def test_what_cannot_be_meant_is_a_problem_document(
    method: str, path: str, body: Any, status: int, node: Daemon, tokens: dict[str, str]
) -> None:
    sent = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    answer = ask(node, method, path, token=tokens["admin"], body=sent)
    assert answer.status == status, answer
    assert answer.problem["title"]


def test_a_body_without_end_is_refused_at_the_limit(node: Daemon, tokens: dict[str, str]) -> None:
    too_much = (NodeLimits().api_body_kib << 10) + 1
    with socket.create_connection(("127.0.0.1", int(node.addresses["http"].rpartition(":")[2])), timeout=20) as raw:
        raw.sendall(
            f"POST /v1/invites HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {tokens['admin']}\r\n"
            f"Transfer-Encoding: chunked\r\n\r\n{too_much:x}\r\n".encode()
        )
        raw.sendall(b"x" * too_much + b"\r\n")
        assert b" 413 " in raw.recv(4096).split(b"\r\n")[0]


def test_the_unix_socket_is_its_owner_s_alone(node: Daemon) -> None:
    path = Home(node.home).socket
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
    for child in node.home.iterdir():
        assert not stat.S_IMODE(child.stat().st_mode) & (0o066 if child.name == "apps" else 0o077), child
    if os.getuid() != 0:
        pytest.skip("another user can be tried by root only")
    child = os.fork()  # the interpreter itself may lie where another user cannot start it
    if child == 0:
        os.setgid(65534)
        os.setuid(65534)
        with socket.socket(socket.AF_UNIX) as other:
            try:
                other.connect(str(path))
            except PermissionError:
                os._exit(13)
        os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 13


# --- the mesh port ----------------------------------------------------------------------------------------------


def own_certificate(folder: Path) -> Path:
    """The certificate and key of somebody whom no mesh knows."""
    return create_identity(folder).pem_path


def talk(address: str, alpn: str | None, *, pem: Path | None = None, words: bytes = b"") -> bytes:
    """Whatever a node says inside TLS to somebody who speaks this protocol, shows this key and says these words."""
    host, _, port = address.rpartition(":")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if alpn is not None:
        context.set_alpn_protocols([alpn])
    if pem is not None:
        context.load_cert_chain(pem)
    heard = b""
    try:
        with socket.create_connection((host, int(port)), timeout=20) as raw, context.wrap_socket(raw) as tls:
            if words:
                tls.sendall(words)
            while piece := tls.recv(65536):
                heard += piece
    except ssl.SSLError, ConnectionError:
        pass  # refused within TLS: the same as closed, but for the alert
    return heard


@pytest.mark.parametrize("alpn", [None, "freecloud-mesh/1", "freecloud-bulk/1", "http/1.1", "h2", "freecloud-mesh/9"])
@pytest.mark.parametrize("with_key", [False, True])
def test_a_stranger_with_tls_gets_no_byte_of_the_mesh(
    alpn: str | None, with_key: bool, node: Daemon, tmp_path: Path
) -> None:
    pem = own_certificate(tmp_path) if with_key else None
    assert talk(node.addresses["mesh"], alpn, pem=pem) == b""
    assert talk(node.addresses["mesh"], alpn, pem=pem, words=b"\0" * 4096) == b""


def test_a_stranger_who_asks_to_join_is_told_a_nonce_and_nothing_of_the_mesh(node: Daemon, tmp_path: Path) -> None:
    status = node.status()
    for words in (b"", b"\0\0\0\1x", b"\xff" * 4096, b"GET / HTTP/1.1\r\n\r\n"):
        pem = own_certificate(tmp_path / words[:1].hex())
        heard = talk(node.addresses["mesh"], "freecloud-join/1", pem=pem, words=words)
        assert len(heard) < 1024
        for fact in (status["mesh"]["id"], status["node"]["id"], status["node"]["name"]):
            assert fact.encode() not in heard


def test_a_node_listens_where_it_says_and_nowhere_else(node: Daemon) -> None:
    """No port for the mesh's own use, behind a secret that all nodes share: what nodes ask of each other has a link."""
    ports = {name: int(address.rpartition(":")[2]) for name, address in node.addresses.items()}
    assert node.listens() == {("udp", ports["mesh"]), *(("tcp", port) for port in ports.values())}


def test_a_stranger_without_tls_hears_nothing(node: Daemon) -> None:
    host, _, port = node.addresses["mesh"].rpartition(":")
    with socket.create_connection((host, int(port)), timeout=20) as raw:
        raw.sendall(b"GET / HTTP/1.1\r\n\r\n")
        heard = b""
        with contextlib.suppress(ConnectionError):
            while piece := raw.recv(4096):
                heard += piece
    assert not heard or heard.startswith(b"\x15\x03"), "nothing, or a TLS alert"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as gossip:
        gossip.settimeout(1.0)
        for size in (1, 100, 1200):
            gossip.sendto(secrets.token_bytes(size), (host, int(port)))
        with pytest.raises(TimeoutError):
            gossip.recv(65536)


class Heard:
    """What a program says on stderr, read beside the test, so that nobody waits for a line that never comes."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.lines: list[str] = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stderr is not None
        self.lines.extend(self._process.stderr)

    def all(self) -> str:
        """Everything, once it has ended."""
        assert self._process.wait(timeout=60) is not None
        self._reader.join(timeout=20)
        return "".join(self.lines)


def links_to(node: Daemon) -> int:
    return int(node.status()["links"])


def is_removal_only(heard: bytes) -> bool:
    """All that a removed key is told: that it was removed, in which epoch, and how far the ledger was read."""
    frame = next(FrameDecoder().feed(heard))
    word = read_close_reason(frame.payload)
    return heard == close_reason_frame(word) and (word.reason, word.epoch) == (Reason.REMOVED, 1)


def test_a_removed_node_stops_says_why_and_stays_out() -> None:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    try:
        first, second, third = made.start(3)
        gone = Daemon("gone", folder / "gone")
        command = [sys.executable, "-m", "cli.main", "join", "-", "--home", str(gone.home), "--name", "gone"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdin is not None
                process.stdin.write(made.token() + "\n")
                process.stdin.close()
                heard = Heard(process)
                others = (first, second, third)
                wait_until("it joined", lambda: gone.pid is not None and all(Cluster.alive(n) == 4 for n in others))
                wait_until("all are linked with it", lambda: all(links_to(node) == 3 for node in others))
                pem = Home(gone.home).identity
                done = first.run("nodes", "remove", "gone")
                assert done.status == 0, done.err
                # Two seconds, tenfold: what is waited for is the event.
                wait_until("its links are closed", lambda: all(links_to(n) == 2 for n in others), limit_s=20)
                said = heard.all()
            finally:
                process.kill()
        assert process.returncode == 4, said
        assert "removed from the mesh" in said.strip().splitlines()[-1]
        assert "Traceback" not in said
        again = gone.up()
        assert again.status == 4, again
        assert (again.err.count("\n"), "removed" in again.err) == (1, True), again.err
        back = gone.join(made.token())
        assert (back.status, back.err.count("\n")) == (4, 1), back
        (key,) = pem.glob("*.pem")
        for node in others:
            assert is_removal_only(talk(node.addresses["mesh"], "freecloud-mesh/1", pem=key, words=b"\0" * 64))
            assert talk(node.addresses["mesh"], "freecloud-bulk/1", pem=key, words=b"\0" * 64) == b""
            assert [row["name"] for row in node.client.get("/v1/nodes")["nodes"]] == ["n1", "n2", "n3"]
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.nightly
def test_who_was_removed_while_it_was_away_hears_of_it_from_any_member_and_remembers_it() -> None:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    try:
        first, *_, down = made.start(3)
        down.destroy()
        assert first.run("nodes", "remove", down.name).status == 0
        late = down.run("up", "--detach")
        if late.status == 0:  # on a busy machine it hears of it when it serves already
            wait_until("it ended", lambda: down.pid is None)
            log = Home(down.home).daemon_log  # it releases its home before it writes the reason
            wait_until("it says why", lambda: "removed from the mesh" in log.read_text())
        else:
            assert (late.status, "removed from the mesh" in late.err, late.err.count("\n")) == (4, True, 1), late
        made.stop()
        alone = down.run("up", "--detach")  # nobody is there to say it again
        assert (alone.status, "removed from the mesh" in alone.err, alone.err.count("\n")) == (4, True, 1), alone
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)
