"""Stores a mark as a flow that returns it at an HTTP endpoint."""

from __future__ import annotations

from contextlib import contextmanager

from tests.e2e.cluster import wait_until

WEBSOCKET = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
}


def sign_in(http, user, password):
    form = {"client_id": "node-red-admin", "grant_type": "password", "scope": "*"}
    return http.post("/auth/token", data=form | {"username": user, "password": password})


@contextmanager
def editor(login):
    with login.http() as http:
        token = sign_in(http, login.user, login.password).raise_for_status().json()["access_token"]
        http.headers["Authorization"] = f"Bearer {token}"
        yield http


def add_flow(http, mark):
    """Add a flow that serves the mark at /marks/MARK, and accepts WebSockets at /sockets/MARK. Return its id."""
    nodes = [
        {"id": f"{mark}-in", "type": "http in", "url": f"/marks/{mark}", "method": "get", "wires": [[f"{mark}-text"]]},
        {"id": f"{mark}-text", "type": "template", "field": "payload", "template": mark, "wires": [[f"{mark}-out"]]},
        {"id": f"{mark}-out", "type": "http response", "wires": []},
    ]
    configs = [{"id": f"{mark}-socket", "type": "websocket-listener", "path": f"/sockets/{mark}"}]
    return http.post("/flow", json={"label": mark, "nodes": nodes, "configs": configs}).raise_for_status().json()["id"]


def write(login, mark):
    with editor(login) as http:
        add_flow(http, mark)


def read(login, mark):
    with editor(login) as http:
        assert mark in [node.get("label") for node in http.get("/flows").raise_for_status().json()]
    with login.http(auth=(login.user, login.password)) as http:
        wait_until("the flow has started", lambda: http.get(f"/marks/{mark}").text == mark)


def check_safe(login):
    with editor(login) as http:
        assert http.get("/settings").raise_for_status().json()["editorTheme"]["palette"]["catalogues"] == []
        flow = add_flow(http, "private")
        read(login, "private")
        for auth in (None, (login.user, "wrong")):
            with login.http(auth=auth) as stranger:
                for path in ("/flows", "/settings", "/marks/private"):
                    assert stranger.get(path).status_code == 401, path
                assert stranger.post("/flows", json=[]).status_code == 401
                assert stranger.get("/sockets/private", headers=WEBSOCKET).status_code == 401
        with login.http() as stranger:
            assert sign_in(stranger, login.user, "wrong").status_code == 403
            assert stranger.get("/comms", headers=WEBSOCKET).status_code == 101  # the editor then sends its token
        http.delete(f"/flow/{flow}").raise_for_status()
