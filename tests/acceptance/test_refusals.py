"""Whoever tries to harm a node from outside is refused, counted in `status` and told of in `freecloud events`.

What a member can try that was let in, and turned: test_hostile_member.py.
"""

from __future__ import annotations

import gzip
import io
import json
import shutil
import socket
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from daemon.api.files.shares import LINKS
from daemon.config.home import Home
from daemon.config.limits import NodeLimits
from mesh.errors import RefusedError
from mesh.peers.join import join
from mesh.security.identity import create_identity
from mesh.security.invite import decode_token
from tests.acceptance.test_authorization import ask, talk, websocket
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.insider import honest, refused, send_datagram, wait_refused
from tests.unit.mesh.nodes import soon

APP = "name: bomb\nsource: .\ncommand: x"
BOMB_BYTES = 200 << 20
MEMORY_GROWS_MAX = 48 << 20
"""Of a daemon that is sent what would take four times as much."""


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    try:
        (one,) = made.start(1)
        pid = one.pid
        yield one
        assert one.pid == pid, "the daemon that was attacked still runs"
        log = Home(one.home).daemon_log.read_text()
        assert "Traceback" not in log, log
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)


# --- by the API and the ingress ---------------------------------------------------------------------------------


def token_for(node: Daemon, scope: str) -> str:
    made = node.client.post("/v1/tokens", {"name": scope, "scopes": [scope], "life_ms": 3_600_000})
    return str(made["token"])


def rebind_a_name(node: Daemon) -> None:
    assert ask(node, "GET", "/v1/status", headers={"Host": "evil.example"}).status == 403


def ask_from_a_page(node: Daemon) -> None:
    assert ask(node, "POST", "/v1/invites", headers={"Origin": "http://evil.example"}, body=b"{}").status == 403


def ask_from_the_page_of_an_app(node: Daemon) -> None:
    """What apps serve stands under the ingress's origin, which is as foreign as any other."""
    origin = f"http://{node.addresses['ingress']}"
    answer = ask(node, "GET", "/v1/status", token=token_for(node, "read"), headers={"Origin": origin})
    assert answer.status == 403
    assert not {"set-cookie", "access-control-allow-origin"} & answer.headers.keys()


def open_a_websocket_from_a_page(node: Daemon) -> None:
    bearer = f"Bearer {token_for(node, 'read')}"
    assert b" 403 " in websocket(node, "/v1/events", Origin="http://evil.example", Authorization=bearer)


def guess_a_token(node: Daemon) -> None:
    assert ask(node, "GET", "/v1/status", token="fct_a_b_c").status == 401


def do_more_than_a_token_allows(node: Daemon) -> None:
    assert ask(node, "GET", "/v1/tokens", token=token_for(node, "read")).status == 403


def send_a_body_without_end(node: Daemon) -> None:
    body = b'{"manifest": "' + b"x" * (NodeLimits().api_body_kib << 10)
    assert ask(node, "POST", "/v1/apps/check", token=token_for(node, "deploy"), body=body).status == 413


def deploy_an_archive_that_explodes(node: Daemon) -> None:
    token, packed = token_for(node, "deploy"), io.BytesIO()
    with gzip.open(packed, "wb", compresslevel=1) as stream, tarfile.open(fileobj=stream, mode="w|") as archive:
        entry = tarfile.TarInfo("zeros")
        entry.size = BOMB_BYTES
        archive.addfile(entry, io.BytesIO(bytes(BOMB_BYTES)))
    sent = ask(node, "POST", "/v1/bundles", token=token, body=packed.getvalue())
    wanted = json.dumps({"manifest": APP, "bundle": json.loads(sent.body)["bundle"]}).encode()
    *_, last = ask(node, "POST", "/v1/apps", token=token, body=wanted).body.splitlines()
    assert json.loads(last)["problem"]["code"] == "limit.archive-ratio"


def make_up_a_link_to_a_file(node: Daemon) -> None:
    assert ask(node, "GET", f"{LINKS}photos/cat?until=1&proof=00").problem["code"] == "share.altered"


def send_a_head_without_end(node: Daemon) -> None:
    for address in (node.addresses["http"], node.addresses["ingress"]):
        host, _, port = address.rpartition(":")
        with socket.create_connection((host, int(port)), timeout=20) as raw:
            raw.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\nX: " + b"x" * 100_000)
            assert b" 431 " in raw.recv(4096).split(b"\r\n")[0]


# --- by the mesh port -------------------------------------------------------------------------------------------


def call_as_a_stranger(node: Daemon) -> None:
    with tempfile.TemporaryDirectory() as folder:
        pem = create_identity(Path(folder) / "stranger").pem_path
        assert talk(node.addresses["mesh"], "freecloud-mesh/1", pem=pem, words=b"\xff" * 4096) == b""


def join_with_another_secret(node: Daemon) -> None:
    token = decode_token(node.run("invite").out.strip())
    guessed = replace(token, secret=bytes(len(token.secret)))
    with tempfile.TemporaryDirectory() as folder:
        identity = create_identity(Path(folder) / "joiner")

        async def knock() -> None:
            await join(guessed, identity, honest(identity), deadline=soon())

        with pytest.raises(RefusedError):
            trio.run(knock)


def send_noise(node: Daemon) -> None:
    send_datagram(node, b"\xdd\xff\xff\xff\xff" * 20)


ATTACKS: tuple[tuple[Callable[[Daemon], None], str], ...] = (
    (rebind_a_name, "host"),
    (ask_from_a_page, "origin"),
    (ask_from_the_page_of_an_app, "origin"),
    (open_a_websocket_from_a_page, "origin"),
    (guess_a_token, "token"),
    (do_more_than_a_token_allows, "scope"),
    (send_a_body_without_end, "size"),
    (deploy_an_archive_that_explodes, "size"),
    (send_a_head_without_end, "http"),
    (call_as_a_stranger, "stranger"),
    (join_with_another_secret, "joiner"),
    (make_up_a_link_to_a_file, "share"),
    (send_noise, "datagram"),
)


@pytest.mark.parametrize(("attack", "kind"), ATTACKS, ids=[attack.__name__ for attack, _ in ATTACKS])
def test_an_attack_is_refused_counted_and_told(attack: Callable[[Daemon], None], kind: str, node: Daemon) -> None:
    before, memory = refused(node, kind), node.status()["node"]["memory_used_bytes"]
    attack(node)
    wait_refused(node, kind, before + 1, again=lambda: attack(node))
    assert node.status()["node"]["memory_used_bytes"] - memory < MEMORY_GROWS_MAX
