"""`publish` and `freecloud proxy`. The three nodes share one ingress host, so only one of them can open a port."""

import os
import socket
from contextlib import closing
from dataclasses import replace

import pytest

from cli.documents import Proxy
from daemon.client_websocket import open_websocket
from tests.e2e.cluster import wait_until
from tests.e2e.ports import connect, deploy_echo, exchange, is_open, proxy

PORT = 16007
ADDRESS = f"127.0.0.1:{PORT}"


@pytest.fixture(scope="module")
def deployed(mesh, tmp_path_factory):
    done = deploy_echo(mesh.nodes[0], tmp_path_factory.mktemp("echo"), "echo", f"publish: {PORT}\n")
    assert done.status == 0, done.err
    return done


@pytest.fixture(scope="module")
def other(mesh, deployed):
    """A node without the replica, once it has a route to it."""
    host = mesh.nodes[0].client.get("/v1/apps/echo")["placed"][0]["node"]
    for node in mesh.nodes:
        wait_until("the replica is known", lambda node=node: node.client.get("/v1/apps/echo")["healthy"])
    return next(node for node in mesh.nodes if node.name != host)


def remote(node, scope):
    token = node.client.post("/v1/tokens", {"name": os.urandom(4).hex(), "scopes": [scope], "life_ms": 3_600_000})
    environment = {"FREECLOUD_NODE": f"http://{node.addresses['http']}", "FREECLOUD_TOKEN": token["token"]}
    return replace(node, environment=environment), token["id"]


def test_a_published_port_leads_to_the_service_and_no_other_app_gets_it(mesh, deployed, other, tmp_path):
    assert ADDRESS in deployed.out
    assert "every inside visitor reaches echo there" in deployed.err
    assert exchange(ADDRESS, b"hello ") == b"hello bye"

    def states():
        return sorted(each["state"] for each in other.client.get("/v1/apps/echo")["published"])

    wait_until("the other nodes' failures are known", lambda: states() == ["failed", "failed", "open"])
    assert any(f"echo: cannot open port {PORT} on n" in each for each in other.status()["warnings"])
    refused = deploy_echo(other, tmp_path, "second", f"publish: {PORT}\n")
    assert (refused.status, "app echo publishes it" in refused.err) == (4, True), refused.err


def test_a_proxy_carries_more_than_its_window_and_a_half_close_to_another_node(other):
    content = os.urandom(3 << 20)
    with proxy(other, "echo", "0:7") as opened:
        assert opened.keys() == Proxy.__annotations__.keys()
        assert exchange(opened["address"], content) == content + b"bye"
    assert opened["err"] == ""


@pytest.mark.nightly
def test_a_client_that_reads_nothing_is_slowed_down_and_loses_nothing(other):
    with proxy(other, "echo", "0:") as opened, connect(opened["address"]) as connection:
        connection.settimeout(2)
        sent = 0
        with pytest.raises(TimeoutError):
            while sent < 200 << 20:
                sent += connection.send(bytes(1 << 20))
        connection.shutdown(socket.SHUT_WR)
        connection.settimeout(60)
        with connection.makefile("rb") as replies:
            assert replies.read() == bytes(sent) + b"bye"


@pytest.mark.nightly
def test_a_remote_proxy_needs_the_admin_scope_and_ends_with_its_token(other):
    assert remote(other, "deploy")[0].run("proxy", "echo").status == 4
    admin, token_id = remote(other, "admin")
    with proxy(admin, "echo", "0:7") as opened, connect(opened["address"]) as connection:
        connection.sendall(b"a")
        assert connection.recv(1) == b"a"
        other.client.delete(f"/v1/tokens/{token_id}")
        with pytest.raises(ConnectionResetError):
            connection.recv(1)
    assert "closed a connection" in opened["err"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("words", "status", "text"),
    [
        (["nothing"], 3, "app 'nothing' not found"),
        (["echo", "8"], 3, "its port is 7"),
        (["echo", f"{PORT}:7"], 1, f"port {PORT} on 127.0.0.1 is already in use"),
        (["echo", "0:7", "--bind", "192.0.2.1"], 2, "cannot listen on 192.0.2.1"),
    ],
)
def test_a_proxy_that_cannot_work_says_why(other, words, status, text):
    done = other.run("proxy", *words)
    assert (done.status, text in done.err) == (status, True), done.err


@pytest.mark.parametrize("messages", [['{"type": "ack", "bytes": 1}'], [bytes(600_000)]])
def test_a_client_that_breaks_the_protocol_gets_an_error(other, messages):
    with closing(open_websocket(other.client, "/v1/apps/echo/proxy")) as websocket:
        for message in ("{}", *messages):
            websocket.send(message)
        while "problem" not in (reply := str(websocket.receive())):
            pass
        assert '"code": "usage"' in reply


@pytest.mark.nightly
def test_a_proxy_outlives_a_restart_of_the_replica(other):
    with proxy(other, "echo", "0:7") as opened, connect(opened["address"]) as connection:
        connection.sendall(b"a")
        assert connection.recv(1) == b"a"
        assert other.run("apps", "restart", "echo").status == 0
        assert connection.recv(1) == b""
        with pytest.raises(ConnectionError):
            for _ in range(10_000):
                connection.sendall(bytes(10_000))
        assert exchange(opened["address"], b"") == b"bye"
    assert "lost the connection to a replica of echo" in opened["err"]


def test_stopping_the_app_closes_its_port_and_connections(other):
    with connect(ADDRESS) as connection:
        connection.sendall(b"a")
        assert connection.recv(1) == b"a"
        other.client.post("/v1/apps/echo/stop", {})
        wait_until("the port is closed", lambda: not is_open(ADDRESS))
    wait_until("the warnings end", lambda: not any("cannot open" in each for each in other.status()["warnings"]))
    done = other.run("proxy", "echo")
    assert (done.status, "echo has no healthy replica" in done.err) == (5, True), done.err
