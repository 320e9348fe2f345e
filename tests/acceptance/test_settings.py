"""A limit that its owner has set holds in a real daemon: it is named to who hits it, counted, and told in an event."""

from __future__ import annotations

import json
import shutil
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from daemon.config.home import Home
from mesh.transports.tcp import split_address
from tests.acceptance.test_authorization import ask
from tests.acceptance.test_refusals import APP, token_for
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.insider import refused
from tests.unit.scheduler.test_archive import entry, tar

SETTINGS = """[limits]
http_request_line_kib = 1
http_head_kib = 2
http_fields = 20
websocket_message_kib = 1
api_body_kib = 4
bundle_mib = 2
archive_entries = 3
archive_mib = 1
handshakes_per_address = 1
handshake_s = 2
app_descriptors = 321
"""


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    for name in ("n1", "guest"):
        (folder / name).mkdir()
        (folder / name / "freecloud.toml").write_text(SETTINGS)
    try:
        with cluster(folder) as made:
            made.start(1)
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def node(mesh: Cluster) -> Daemon:
    return mesh.nodes[0]


def check_hit(node: Daemon, code: str, times: int = 1) -> None:
    assert node.status()["limits_hit"][code] == times
    events = node.client.lines("GET", "/v1/events", query={"follow": 0})
    assert code in [event["text"].split()[0] for event in events if event["kind"] == "limit.hit"]


@pytest.mark.parametrize(
    ("code", "path", "fields"),
    [("limit.request-line", 1100, []), ("limit.head", 0, [2100]), ("limit.fields", 0, [1] * 20)],
)
def test_a_head(node: Daemon, code: str, path: int, fields: list[int]) -> None:
    lines = [f"GET /{'a' * path} HTTP/1.1", "Host: localhost", *(f"X: {'x' * size}" for size in fields), "", ""]
    for listener in ("http", "ingress"):
        with socket.create_connection(split_address(node.addresses[listener]), timeout=20) as raw:
            raw.sendall("\r\n".join(lines).encode())
            with raw.makefile("rb") as answer:
                assert f'"{code}"'.encode() in answer.read()
    check_hit(node, code, 2)


@pytest.mark.parametrize(
    ("code", "path", "size"), [("limit.body", "/v1/apps/check", 4 << 10), ("limit.bundle", "/v1/bundles", 2 << 20)]
)
def test_a_body(node: Daemon, code: str, path: str, size: int) -> None:
    assert ask(node, "POST", path, token=token_for(node, "deploy"), body=bytes(size + 1)).problem["code"] == code
    check_hit(node, code)


@pytest.mark.parametrize(("code", "sizes"), [("limit.archive-entries", [1] * 4), ("limit.archive-bytes", [1 << 20, 1])])
def test_an_archive(node: Daemon, code: str, sizes: list[int]) -> None:
    token = token_for(node, "deploy")
    packed = tar(*((entry(str(number)), bytes(size)) for number, size in enumerate(sizes)))
    sent = ask(node, "POST", "/v1/bundles", token=token, body=packed)
    wanted = json.dumps({"manifest": APP, "bundle": json.loads(sent.body)["bundle"]}).encode()
    *_, last = ask(node, "POST", "/v1/apps", token=token, body=wanted).body.splitlines()
    assert json.loads(last)["problem"]["code"] == code
    check_hit(node, code)


def test_a_message_on_a_websocket(node: Daemon) -> None:
    head = (
        "GET /v1/events HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
        "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
        f"Authorization: Bearer {token_for(node, 'read')}\r\n\r\n"
    )
    with socket.create_connection(split_address(node.addresses["http"]), timeout=20) as raw:
        raw.sendall(head.encode())
        assert b" 101 " in raw.recv(4096)
        raw.sendall(b"\x82\xfe" + (1025).to_bytes(2) + bytes(4 + 1025))
        wait_until("it is counted", lambda: "limit.websocket-message" in node.status()["limits_hit"])
    check_hit(node, "limit.websocket-message")


def test_the_descriptors_of_an_app(node: Daemon, tmp_path: Path) -> None:
    command = "ulimit -n > limit; exec python3 -m http.server --bind 127.0.0.1 $PORT"
    (tmp_path / "app.yaml").write_text(f"name: web\nsource: .\ncommand: {command}\n")
    done = node.run("deploy", "--manifest", str(tmp_path / "app.yaml"))
    assert done.status == 0, done.err
    wait_until("it tells its limit", lambda: node.get("web", "/limit")[2] == b"321\n")


def test_handshakes_on_a_trusted_node_and_on_one_that_is_not(mesh: Cluster, node: Daemon) -> None:
    guest = Daemon("guest", mesh.folder / "guest")
    mesh.nodes.append(guest)
    done = guest.join(node.run("invite", "--untrusted").out.strip())
    assert done.status == 0, done.err
    with ExitStack() as stack:
        ports = [split_address(one.addresses["mesh"]) for one in (node, node, guest, guest)]
        silent = [stack.enter_context(socket.create_connection(port, 20, ("127.1.1.1", 0))) for port in ports]
        assert [raw.recv(1) for raw in silent] == [b""] * 4
    for one in (node, guest):
        assert one.status()["limits_hit"].keys() >= {"limit.handshakes-an-address", "limit.handshake-time"}
        assert refused(one, "stranger") >= 2
    check_hit(node, "limit.handshakes-an-address")
    wait_until(
        "the guest tells", lambda: "limit.handshakes-an-address was hit" in Home(guest.home).daemon_log.read_text()
    )
