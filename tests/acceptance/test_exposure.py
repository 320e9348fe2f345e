"""`--expose` on real daemons. On loopback, 127.0.0.2 is outside, because `--inside` lists only 127.0.0.1."""

import http.client
import re
import shutil
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from bench.meshes import scratch
from tests.e2e import visited_app
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.internet import internet, missing
from tests.e2e.ports import deploy_echo

EXAMPLE = Path(__file__).parents[2] / "examples" / "whereami"
PORTS = {"ingress": 6781, "http": 6780, "sql": 6754, "s3": 6790}
INSIDE, OUTSIDE = "127.0.0.1", "127.0.0.2"


def said(done):
    assert done.status == 0, done.err
    return " ".join((done.out + done.err).split())


def status_of(node, source, host, path="/"):
    port = int(node.addresses["ingress"].rpartition(":")[2])
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30, source_address=(source, 0))) as connection:
        connection.request("GET", path, headers={"Host": host})
        return connection.getresponse().status


def test_private_apps_are_hidden_by_default_and_every_node_says_who_reaches_them(tmp_path):
    shutil.copy(visited_app.__file__, tmp_path / "app.py")
    (tmp_path / "app.yaml").write_text("name: admin\ncommand: python3 app.py\n")
    with scratch() as folder, cluster(folder) as mesh:
        closed = mesh.add("--domain-suffix", "apps.example.com")
        opened = mesh.add("--ingress", "0.0.0.0:0", "--inside", INSIDE, "--ingress-names", "node")
        mesh.settle()
        assert "run `freecloud apps set admin public=true`" in said(closed.run("deploy", str(tmp_path)))
        added = closed.run("domains", "add", "admin.example.com", "--app", "admin")
        assert "anyone can reach admin at admin.example.com;" in said(added)
        mesh.wait_applied()
        assert {urlsplit(url).hostname for url in opened.client.get("/v1/apps/admin")["urls"]}.isdisjoint({"0.0.0.0"})
        wait_until("the app is served", lambda: status_of(opened, INSIDE, "admin.localhost") == 200)
        ways = [("admin.localhost",), ("admin.apps.example.com",), ("node", "/apps/admin/"), ("admin.example.com",)]
        assert [status_of(opened, INSIDE, *way) for way in ways] == [200] * 4
        assert [status_of(opened, OUTSIDE, *way) for way in ways] == [404, 404, 404, 200]
        assert status_of(opened, INSIDE, "elsewhere.example.net", "/apps/admin/") == 404
        said(opened.run("domains", "add", "admin.home.arpa", "--app", "admin"))
        wait_until("the home name is served", lambda: status_of(opened, INSIDE, "admin.home.arpa") == 200)
        assert status_of(opened, OUTSIDE, "admin.home.arpa") == 404
        assert "because it has `public: false`" in said(opened.run("apps", "set", "admin", "public=false"))
        assert [status_of(opened, source, "admin.example.com") for source in (INSIDE, OUTSIDE)] == [200, 404]
        assert "anyone can reach admin, because it is public" in said(closed.run("apps", "set", "admin", "public=true"))
        wait_until("it is public", lambda: [status_of(opened, OUTSIDE, *way) for way in ways] == [200] * 4)


@pytest.mark.root
@pytest.mark.nightly
@pytest.mark.skipif(bool(missing()), reason=missing())
@pytest.mark.parametrize("wildcard", ["0.0.0.0", "[::]"])
def test_a_server_with_a_public_address_prints_urls_that_open_and_hides_private_apps(tmp_path, wildcard):
    with scratch() as folder, internet(folder) as net:
        server, visitor = net.node(net.machine("open"), "a"), net.machine("cone")
        address = server.machine.address
        flags = [f"--{name}={wildcard}:{port}" for name, port in PORTS.items()]
        said(server.up("--listen", f"{address}:6700", *flags))
        public_url = f"http://{address}:6781/apps/whereami/"

        def echoes():
            with suppress(ConnectionError), visitor.connect(address, 7001) as connection:
                connection.sendall(b"a")
                return connection.recv(1) == b"a"
            return False

        text = said(server.run("deploy", str(EXAMPLE)))
        assert "only inside visitors" in text and "http://127.0.0.1:6781/apps/whereami/" in text
        assert server.machine.fetch("http://127.0.0.1:6781/apps/whereami/")[0] == 200
        assert visitor.fetch(public_url)[0] == 404
        assert public_url in said(server.run("apps", "set", "whereami", "public=true"))
        assert visitor.fetch(public_url)[0] == 200

        assert "only for inside visitors" in said(deploy_echo(server, tmp_path, "echo", "publish: 7001"))
        assert not echoes()
        said(deploy_echo(server, tmp_path, "echo", "publish: 7001\npublic: true"))
        wait_until("the port is public", echoes)

        for command in ("apps list", "apps show whereami", "nodes list", "dashboard --print", "db url --tcp", "status"):
            assert not re.search(r"[/@](0\.0\.0\.0|\[::\])", said(server.run(*command.split(), "--json"))), command
