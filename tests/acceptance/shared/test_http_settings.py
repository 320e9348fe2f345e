"""An app's `sticky` and `http` keys on three nodes, and the deploy's request to its front page."""

from __future__ import annotations

import http.client
import json

import pytest

from tests.e2e.cluster import wait_until
from tests.e2e.sample_app import app, worked  # noqa: F401 - a fixture

PROGRAM = """
import http.server, os, time

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/sleep/"):
            print("sleeping", flush=True)
            time.sleep(float(self.path[7:]))
        if os.environ["MODE"] == "broken":
            os.environ["MISSING_KEY"]
        body = os.environ["FREECLOUD_REPLICA"].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def request(node, app_name, path="/", body=None, **headers):
    """Return the status, the cookie that was set and the body."""
    connection = http.client.HTTPConnection(node.addresses["ingress"], timeout=60)
    try:
        connection.request("POST" if body else "GET", f"/apps/{app_name}{path}", body, headers)
        response = connection.getresponse()
        return response.status, response.getheader("Set-Cookie", "").partition(";")[0], response.read().decode()
    finally:
        connection.close()


def test_a_visitor_stays_on_one_replica_through_every_node_until_it_stops(mesh, app, tmp_path):  # noqa: F811
    (tmp_path / "src" / "app.py").write_text(PROGRAM)
    done = app.deploy("fine", replicas=2, sticky=True, http={"timeout": "2s", "max_body": "1Ki"})
    assert (done.status, "returns" in done.err) == (0, False), done.err
    cookies = {}

    def reaches_both(node):
        status, cookie, replica = request(node, app.name)
        if status == 200:
            cookies.setdefault(node.name, {})[replica] = cookie
        return len(cookies.get(node.name, ())) == 2

    for node in mesh.nodes:
        wait_until("both replicas answer", lambda node=node: reaches_both(node))
    for replica, cookie in cookies["n1"].items():
        assert {request(node, app.name, Cookie=cookie) for node in mesh.nodes * 5} == {(200, "", replica)}

    status, _, problem = request(app.third, app.name, body=b"x" * 1025)
    assert (status, json.loads(problem)["hint"]) == (413, "raise `http.max_body` in app.yaml")
    status, _, problem = request(app.third, app.name, "/sleep/30")
    assert (status, json.loads(problem)["hint"]) == (504, "the limit is 2 s; raise `http.timeout` in app.yaml")

    worked(app.apps("scale", "--replicas", "1"))
    (left,) = (each["id"] for each in app.until_settled(1, 1))
    (gone,) = cookies["n1"].keys() - {left}
    assert request(app.other, app.name, Cookie=cookies["n1"][gone]) == (200, cookies["n1"][left], left)


@pytest.mark.nightly
def test_a_deploy_warns_of_a_front_page_that_fails_and_still_succeeds(mesh, app, tmp_path):  # noqa: F811
    (tmp_path / "src" / "app.py").write_text(PROGRAM)
    before = app.one.client.get("/v1/ingress")["requests"]
    done = app.deploy("broken", health={"interval": "500ms"})
    url = worked(done).split()[-2]
    assert f"warning: {url} returns 502; the last error in `freecloud apps logs {app.name}` is: " in done.err
    assert "KeyError: 'MISSING_KEY'" in done.err
    assert app.one.client.get("/v1/ingress")["requests"] == before


@pytest.mark.nightly
def test_a_release_whose_front_page_fails_never_replaces_one_that_works(mesh, app, tmp_path):  # noqa: F811
    (tmp_path / "src" / "app.py").write_text(PROGRAM)
    health = {"interval": "500ms"}
    worked(app.deploy("fine", health=health))
    (old,) = (each["id"] for each in app.until_settled(1, 1))
    app.until_answered(old)
    answers = set()
    with app.one.begin("deploy", "--manifest", app.manifest("broken", health=health)) as deploy:

        def is_held_back():
            answers.add(app.ask())
            return any("the front page gets no valid response" in each["detail"] for each in app.placed())

        wait_until("the new replica fails its check", is_held_back)
        deploy.kill()
    done = app.apps("set", "rollout.deadline=2s")
    assert (done.status, "rolled back to release 1" in done.err) == (1, True), done.err
    assert answers | {app.ask()} == {(200, old)}

    assert "returns 502" in app.apps("set", "env.MODE=broken", "--no-page-check").err
    app.until_settled(1, 4)
    worked(app.apps("set", "env.OTHER=1"))  # the front page of release 4 fails too


DEBUGGED = """
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(500 if self.path == "/fail" else 200)
        self.end_headers()
        self.wfile.write(b"<p>hunter2</p><title>Starlette Debugger</title>")

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def test_a_debug_page_is_withheld_and_every_node_warns_of_it(mesh, app, tmp_path):  # noqa: F811
    (tmp_path / "src" / "app.py").write_text(DEBUGGED)
    worked(app.deploy("fine", public=True))
    wait_until("an inside visitor gets the page", lambda: "hunter2" in request(app.third, app.name, "/fail")[2])
    status, _, body = request(app.third, app.name, "/fail", Via="1.1 some-cdn")
    assert (status, json.loads(body)["code"]) == (500, "ingress.withheld")
    assert "withheld" in worked(app.apps("logs", "--requests"))
    for node in (app.third, app.one):
        wait_until("a warning", lambda node=node: "remove `debug=True`" in str(node.status()["warnings"]))
