"""Nodes that form a mesh from one join secret, and the health checks that their supervisors use."""

from __future__ import annotations

import http.client
import json
import secrets
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until


class Peers:
    """Three nodes that always start in the foreground with the same command."""

    def __init__(self, mesh: Cluster) -> None:
        self.mesh = mesh
        self.secret = secrets.token_hex(32)
        with ExitStack() as stack:
            ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(6)]
        self.addresses = [f"localhost:{port}" for port in ports[:3]]
        self.api_ports = ports[3:]
        self.nodes = [Daemon(f"n{number}", mesh.folder / f"n{number}") for number in range(3)]
        self.processes: dict[int, subprocess.Popen[str]] = {}

    def start(self, *numbers: int, secret: str = "") -> None:
        for number in numbers:
            node, address = self.nodes[number], self.addresses[number]
            node.environment["FREECLOUD_JOIN_SECRET"] = secret or self.secret
            self.processes[number] = node.begin(
                *("up", "--name", node.name, "--peers", ",".join(self.addresses), "--advertise", address),
                *("--listen", address.partition(":")[2], "--http", str(self.api_ports[number])),
                *("--ingress", "0", "--sql", "0", "--s3", "0"),
            )

    def stop(self, *numbers: int) -> str:
        """Stop these nodes, and return their logs."""
        for number in numbers:
            self.processes[number].send_signal(signal.SIGTERM)
        return "".join("".join(self.processes.pop(number).communicate(timeout=60)) for number in numbers)

    def probe(self, number: int, path: str) -> tuple[int, Any]:
        connection = http.client.HTTPConnection("127.0.0.1", self.api_ports[number], timeout=10)
        try:
            connection.request("GET", path, headers={"Host": "a-load-balancer"})
            response = connection.getresponse()
            return response.status, json.loads(response.read())
        except OSError:
            return 0, None
        finally:
            connection.close()

    def wait_for(self, path: str, *numbers: int) -> None:
        wait_until(f"{path} passes", lambda: all(self.probe(number, path)[0] == 200 for number in numbers), 90)

    def wait_for_reason(self, number: int, text: str) -> None:
        wait_until(f"the node reports {text!r}", lambda: text in self.nodes[number].run("status").err, 60)

    def mesh_id(self) -> str:
        self.wait_for("/readyz", 0, 1, 2)
        (only,) = {node.status()["mesh"]["id"] for node in self.nodes}
        return str(only)


@pytest.fixture
def peers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Peers]:
    with cluster(tmp_path_factory.mktemp("peers")) as mesh:
        made = Peers(mesh)
        try:
            yield made
        finally:
            print(made.stop(*made.processes))
            mesh.nodes += made.nodes


def test_three_nodes_form_one_mesh_and_report_their_health(peers: Peers) -> None:
    peers.start(0, 1)
    peers.wait_for("/healthz", 0, 1)
    status, problem = peers.probe(0, "/readyz")
    assert (status, problem["code"]) == (503, "not-ready")
    assert "localhost" not in json.dumps([problem, peers.probe(0, "/v1/status")])
    peers.wait_for_reason(0, f"cannot connect to {peers.addresses[2]}")

    peers.start(2)
    peers.mesh_id()
    assert peers.probe(1, "/readyz") == (200, {"status": "ok"})
    assert peers.probe(1, "/v1/status")[0] in (401, 403)
    assert peers.nodes[2].run("health", "--ready").out == "ready\n"
    for name in ("environ", "cmdline"):
        assert peers.secret.encode() not in Path(f"/proc/{peers.nodes[0].pid}/{name}").read_bytes()
    assert peers.secret not in peers.stop(0, 1, 2)


@pytest.mark.nightly
@pytest.mark.deadline(400)
def test_a_first_node_that_lost_its_disk_never_creates_a_second_mesh(peers: Peers) -> None:
    peers.start(0, 1, 2)
    mesh_id = peers.mesh_id()
    wait_until("all vote", lambda: all(len(node.status()["quorum"]["voters"]) == 3 for node in peers.nodes), 90)
    peers.stop(0, 1, 2)
    shutil.rmtree(peers.nodes[0].home)

    peers.start(0)
    peers.wait_for_reason(0, "waiting for every peer to answer")
    peers.start(1)
    peers.wait_for("/healthz", 1)
    peers.wait_for_reason(0, "quorum")
    assert (peers.probe(0, "/readyz")[0], peers.probe(1, "/readyz")[0]) == (503, 503)
    assert peers.nodes[1].run("health", "--ready").status == 5

    peers.start(2)
    assert peers.mesh_id() == mesh_id
    assert peers.nodes[0].status()["node"]["name"] == "n0-2"
    wait_until("the lost node is removed", lambda: peers.nodes[1].run("nodes", "remove", "n0").status == 0, 90, 1)


@pytest.mark.nightly
@pytest.mark.deadline(400)
def test_a_node_needs_the_secret_only_to_join(peers: Peers) -> None:
    other = secrets.token_hex(32)
    peers.start(0, 1)
    peers.start(2, secret=other)
    peers.wait_for_reason(0, "the join secrets differ")
    peers.wait_for_reason(2, "the join secrets differ")
    peers.stop(2)
    peers.start(2)
    mesh_id = peers.mesh_id()

    peers.stop(2)
    peers.start(2, secret=other)
    assert peers.mesh_id() == mesh_id


@pytest.mark.nightly
def test_an_untrusted_node_is_ready_while_it_has_a_link(tmp_path_factory: pytest.TempPathFactory) -> None:
    with cluster(tmp_path_factory.mktemp("health")) as mesh:
        (trusted,) = mesh.start(1)
        untrusted = Daemon("u", mesh.folder / "u")
        mesh.nodes.append(untrusted)
        assert untrusted.join(trusted.run("invite", "--untrusted").out.strip()).status == 0
        wait_until("it is ready", lambda: untrusted.run("health", "--ready").status == 0)
        trusted.kill_daemon()
        wait_until("it is not ready", lambda: "no trusted node" in untrusted.run("health", "--ready").err)
        assert untrusted.run("health").out == "live\n"
        assert trusted.run("health").status == 5
        refused = Daemon("x", mesh.folder / "x").up("--peers", "localhost:9")
        assert (refused.status, "needs a join secret" in refused.err) == (2, True)
