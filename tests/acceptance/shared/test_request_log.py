"""`apps logs --requests` on three nodes, and the redirect loop that `doctor` finds in that log."""

from __future__ import annotations

import http.client
import json
from contextlib import closing

from tests.e2e.cluster import WAIT_S, wait_until
from tests.e2e.sample_app import app, worked  # noqa: F401 - a fixture
from tests.tools.schema_check import misfits_printed

PROGRAM = """
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        wants_https = self.path == "/login" and self.headers["X-Forwarded-Proto"] != "https"
        self.send_response(301 if wants_https else 200)
        if wants_https:
            self.send_header("Location", "https://" + self.headers["Host"] + self.path)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"hi")

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def test_the_requests_of_all_nodes_are_listed_and_followed_and_a_loop_is_found(mesh, app, tmp_path):  # noqa: F811
    (tmp_path / "src" / "app.py").write_text(PROGRAM)
    worked(app.deploy("fine", replicas=1))
    first, second, third = mesh.nodes
    for node in mesh.nodes:
        path = f"/by/{node.name}?key=secret"
        wait_until("the app answers", lambda node=node, path=path: node.get(app.name, path)[0] == 200)

    text = worked(app.apps("logs", "--requests"))
    assert all(f" {node.name} 127.0.0.1 GET /by/{node.name} 200 2B " in text for node in mesh.nodes), text
    assert "secret" not in text
    printed = worked(app.apps("logs", "--requests", "--lines", "1", "--json"))
    assert not misfits_printed("apps logs --requests", printed)
    assert json.loads(printed)["request"]["path"] == "/by/n3"
    assert app.apps("logs", "--requests", "--replica", "other-1").err == "no recent requests\n"
    assert first.run("apps", "logs", "absent", "--requests").status == 3

    with first.begin("apps", "logs", app.name, "--requests", "--follow", "--lines", "1") as follower:
        try:
            assert "/by/n3" in follower.stdout.readline()
            for node, path in ((second, "/one"), (first, "/two"), (third, "/three")):
                node.get(app.name, path)
                assert f" {node.name} 127.0.0.1 GET {path} " in follower.stdout.readline()
        finally:
            follower.terminate()

    def loops():
        return [each for each in second.run("doctor", "--json").json["findings"] if "redirect loop" in each["text"]]

    assert not loops()
    worked(app.apps("set", "public=true"))  # the visitors of an undeclared proxy are outside
    mesh.wait_applied()
    with closing(http.client.HTTPConnection(second.addresses["ingress"], timeout=WAIT_S)) as proxy:
        for _ in range(20):  # as a browser does behind a proxy that ends TLS
            proxy.request("GET", "/login", headers={"Host": f"{app.name}.localhost", "X-Forwarded-Proto": "https"})
            response = proxy.getresponse()
            assert (response.status, response.read()) == (301, b"hi")
    (loop,) = loops()
    assert not loop["ok"] and app.name in loop["text"] and "`--trusted-proxies 127.0.0.1`" in loop["hint"]
