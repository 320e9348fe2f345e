"""A first mesh of two machines, by the messages alone: what is refused says what to type instead."""

from __future__ import annotations

import re
import shutil
import signal
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e import namespaces
from tests.e2e.cluster import Done, wait_until
from tests.e2e.namespaces import NetworkCluster, network_cluster

MISSING = namespaces.missing()

REJECTS_ITS_FRONT_PAGE = """
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(400 if self.path == "/" else 200)
        self.end_headers()
        self.wfile.write(b"hello")

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


@pytest.fixture
def mesh() -> Iterator[NetworkCluster]:
    if MISSING:
        pytest.skip(MISSING)
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with network_cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def told_to_listen_at(refused: Done) -> str:
    found = re.search(r"--listen (\S+:\d+)", refused.err)
    assert found, refused.err
    return found[1]


@pytest.mark.nightly
def test_a_mesh_that_began_on_one_machine_takes_in_others_once_it_listens_to_them(mesh: NetworkCluster) -> None:
    first, second, third = mesh.strangers(3)
    assert first.up().status == 0
    invited = first.run("invite")
    assert "the token works only on this machine" in invited.err
    refused = second.join(invited.out.strip())
    assert (refused.status, "--listen" in refused.err, refused.err.count("\n")) == (5, True, 1), refused

    assert first.run("down").status == 0
    assert first.up("--listen", f"{first.host.address}:6700").status == 0
    invited = first.run("invite", "--uses", "2")
    assert invited.err == ""
    refused = second.join(invited.out.strip())
    assert refused.status == 2, refused
    assert told_to_listen_at(refused) == f"{second.host.address}:6700"
    for node in (second, third):
        joined = node.join(invited.out.strip(), "--listen", f"{node.host.address}:6700")
        assert joined.status == 0, joined.err
    wait_until("all see all", lambda: all(mesh.alive(node) == 3 for node in mesh.nodes))


def test_a_deploy_from_another_machine_prints_urls_that_work_there(mesh: NetworkCluster, tmp_path: Path) -> None:
    server, laptop = mesh.strangers(2)
    address = server.host.address
    (tmp_path / "app.py").write_text(REJECTS_ITS_FRONT_PAGE)
    (tmp_path / "app.yaml").write_text("name: site\ncommand: python3 app.py\n")
    deploy = ("deploy", str(tmp_path), "--node", f"https://{address}:6780")

    assert server.up("--http", "0.0.0.0:6780", "--ingress", "127.0.0.1:8080").status == 0
    token = server.client.post("/v1/tokens", {"name": "ci", "scopes": ["read", "deploy"], "life_ms": 3_600_000})[
        "token"
    ]
    laptop.environment = {"FREECLOUD_TOKEN": token}
    done = laptop.run(*deploy)
    assert (done.status, done.out) == (0, "site release 1 is running\n"), done.err
    assert "listens only on loopback" in done.err and "--ingress 0.0.0.0:8080" in done.err
    assert "(only on the node)" in laptop.run("apps", "list", *deploy[2:]).out

    server.signal_daemon(signal.SIGTERM)
    wait_until("the daemon has ended", lambda: server.pid is None)
    assert server.up("--http", "0.0.0.0:6780", "--ingress", "0.0.0.0:8080").status == 0
    done = laptop.run(*deploy)
    url = f"http://{address}:8080/apps/site/"
    assert (done.out.split("\n")[1:], "loopback" in done.err) == ([f"  {url}", ""], False), done.err
    assert f"{url} returns 400; if the app checks the Host header, add '{address}'" in done.err
    assert url in laptop.run("apps", "show", "site", *deploy[2:]).out
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    assert laptop.host.namespace.call(lambda: opener.open(f"{url}page", timeout=20).read()) == b"hello"
