"""`--expose` on real daemons. The visitor from 127.0.0.2 is outside, because `--inside` lists only 127.0.0.1."""

import http.client
import shutil
import signal
from contextlib import closing
from urllib.parse import urlsplit

from bench.meshes import scratch
from tests.e2e import visited_app
from tests.e2e.cluster import cluster, wait_until

INSIDE, OUTSIDE = "127.0.0.1", "127.0.0.2"


def said(done):
    assert done.status == 0, done.err
    return " ".join((done.out + done.err).split())


def restart(node, *flags):
    node.signal_daemon(signal.SIGTERM)
    wait_until("the daemon has ended", lambda: node.pid is None)
    done = node.up(*flags)
    assert done.status == 0, done.err
    return " ".join(done.json["notices"])


def status_of(node, source, host, path="/"):
    port = int(node.addresses["ingress"].rpartition(":")[2])
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30, source_address=(source, 0))) as connection:
        connection.request("GET", path, headers={"Host": host})
        return connection.getresponse().status


def test_the_owner_is_warned_on_every_node_until_it_chooses(tmp_path):
    shutil.copy(visited_app.__file__, tmp_path / "app.py")
    (tmp_path / "app.yaml").write_text("name: admin\ncommand: python3 app.py\n")
    warning = "anyone who can connect to the ingress of n2 can reach admin;"
    with scratch() as folder, cluster(folder) as mesh:
        closed, opened = mesh.add("--domain-suffix", "apps.example.com"), mesh.add("--ingress", "0.0.0.0:0")
        mesh.settle()
        assert warning in said(closed.run("deploy", str(tmp_path)))
        assert warning in said(closed.run("domains", "add", "admin.example.com", "--app", "admin"))
        assert warning in said(closed.run("status"))
        findings = closed.run("doctor", "--json").json["findings"]
        assert [each["ok"] for each in findings if warning in each["text"]] == [True]
        mesh.wait_applied()
        assert {urlsplit(url).hostname for url in opened.client.get("/v1/apps/admin")["urls"]}.isdisjoint({"0.0.0.0"})
        assert warning in restart(opened)

        assert "anyone" not in restart(opened, "--expose", "public", "--inside", INSIDE)
        assert "anyone" not in restart(opened)
        wait_until("the other node knows", lambda: "exposure" not in closed.status())
        wait_until("the app is served", lambda: status_of(opened, INSIDE, "admin.localhost") == 200)
        ways = [("admin.localhost",), ("admin.apps.example.com",), ("node", "/apps/admin/"), ("admin.example.com",)]
        assert [status_of(opened, INSIDE, *way) for way in ways] == [200] * 4
        assert [status_of(opened, OUTSIDE, *way) for way in ways] == [404, 404, 404, 200]
        assert "anyone can reach admin, because it is public" in said(closed.run("apps", "set", "admin", "public=true"))
        wait_until("it is public", lambda: [status_of(opened, OUTSIDE, *way) for way in ways] == [200] * 4)
