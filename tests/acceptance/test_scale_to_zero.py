"""Scaling to zero on real nodes: waking, holding, gateways, and the loss of the leader."""

from __future__ import annotations

import http.client
import json
import shutil
import socket
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.e2e import counting_app
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until

ONE_REPLICA = "autoscale: {min: 0, max: 1, requests: 20, cooldown: 2s}"
PATIENCE_S = 120.0


@contextmanager
def mesh_of(count: int) -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with cluster(folder / "mesh") as made:
            made.start(count)
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module")
def pair() -> Iterator[Cluster]:
    with mesh_of(2) as mesh:
        yield mesh


@dataclass
class App:
    name: str
    node: Daemon  # the one that is asked about it

    def deploy(self, lines: str, command: str = "python3 app.py") -> App:
        folder = self.node.home.parent / f"source-{self.name}"
        folder.mkdir(exist_ok=True)
        shutil.copy(counting_app.__file__, folder / "app.py")
        text = f"name: {self.name}\ncommand: {command}\nhealth: {{path: /}}\n{lines}\n"
        (folder / "app.yaml").write_text(text)
        done = self.node.run("deploy", "--manifest", str(folder / "app.yaml"))
        assert done.status == 0, done.err
        return self

    def shown(self) -> Any:
        return self.node.client.get(f"/v1/apps/{self.name}")

    def changes(self) -> list[tuple[int, int]]:
        return [(each["before"], each["after"]) for each in reversed(self.shown()["autoscaler"]["changes"])]

    def wait_zero(self) -> None:
        """Wait until no replica is assigned. The last one may still be running."""
        wait_until("it is at zero", lambda: (seen := self.shown())["idle"] and not seen["placed"], PATIENCE_S)

    def runs_on(self, nodes: list[Daemon]) -> bool:
        """Check for a replica's directory, which stays until its process has ended."""
        return any(any((node.home / "apps").glob(f"{self.name}-*")) for node in nodes)

    def send(self, node: Daemon, path: str = "/0", body: bytes | None = b"x") -> http.client.HTTPConnection:
        """Send a request without waiting for its response. It is a POST, which the ingress never sends twice."""
        port = int(node.addresses["ingress"].rpartition(":")[2])
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
        connection.request("POST" if body else "GET", f"/apps/{self.name}{path}", body)
        return connection


def answer_of(connection: http.client.HTTPConnection) -> tuple[int, Any]:
    with closing(connection):
        response = connection.getresponse()
        return response.status, json.loads(response.read())


def check_one_wake(app: App, nodes: list[Daemon], count: int) -> None:
    """Send requests at zero. A stream on each node keeps the app awake, however slowly this machine sends them."""
    app.wait_zero()
    # While a replica stops, it still serves the nodes whose routes lag.
    wait_until("the last replica has ended", lambda: not app.runs_on(nodes), PATIENCE_S)
    before = len(app.changes())
    streams = [app.send(node, "/stream", None) for node in nodes]
    answers = [answer_of(each) for each in [app.send(nodes[at % len(nodes)], "/0.05") for at in range(count)]]
    assert [status for status, _ in answers] == [200] * count, [seen for status, seen in answers if status != 200]
    assert sorted(seen["number"] for _, seen in answers) == list(range(1, count + 1))
    assert app.changes()[before:] == [(0, 1)] and app.runs_on(nodes)
    for stream in streams:
        stream.close()


def test_fifty_requests_cause_one_wake_and_the_app_returns_to_zero(pair: Cluster) -> None:
    app = App("web", pair.nodes[0]).deploy(ONE_REPLICA)
    check_one_wake(app, pair.nodes, 50)
    wait_until("it is idle again", lambda: app.shown()["idle"], PATIENCE_S)
    assert app.changes() == [(1, 0), (0, 1), (1, 0)]


@pytest.mark.nightly
def test_an_open_stream_keeps_the_app_awake(pair: Cluster) -> None:
    app = App("stream", pair.nodes[0]).deploy(ONE_REPLICA)
    app.wait_zero()
    with closing(app.send(pair.nodes[1], "/stream", None)) as stream:
        assert stream.getresponse().status == 200
        time.sleep(10)  # five cooldowns
        assert app.changes() == [(1, 0), (0, 1)]
    app.wait_zero()


@pytest.mark.nightly
def test_requests_that_race_with_the_scale_down_succeed(pair: Cluster) -> None:
    app = App("race", pair.nodes[0]).deploy(ONE_REPLICA)
    for at, delay_s in enumerate((0.0, 0.0, 0.05, 0.2, 0.5, 1.0, 1.5, 2.0)):
        wait_until("it scales down", lambda: app.shown()["idle"], poll_s=0.005)
        time.sleep(delay_s)
        status, seen = answer_of(app.send(pair.nodes[at % 2], body=bytes(200_000 if at % 3 else 1)))
        assert (status, seen.get("size")) == (200, 200_000 if at % 3 else 1), seen


@pytest.mark.nightly
def test_an_app_that_fails_to_start_says_so(pair: Cluster) -> None:
    command = """sh -c 'test "$FREECLOUD_REPLICA" = broken-1 && exec python3 app.py'"""
    app = App("broken", pair.nodes[0]).deploy(ONE_REPLICA, command)
    app.wait_zero()
    status, problem = answer_of(app.send(pair.nodes[1]))
    assert (status, problem["code"], problem["title"]) == (503, "ingress.start-failed", "broken failed to start")
    app.wait_zero()


@pytest.mark.nightly
def test_an_untrusted_gateway_wakes_an_app_and_keeps_its_own_replica_awake() -> None:
    with mesh_of(1) as mesh, socket.create_server(("127.0.0.1", 0)) as unused:
        port, gateway = unused.getsockname()[1], Daemon("gateway", mesh.folder / "gateway")
        unused.close()
        mesh.nodes.append(gateway)
        token = mesh.nodes[0].run("invite", "--untrusted", "--label", "place=far").out.strip()
        joined = gateway.join(token, "--ingress", f"127.0.0.1:{port}", "--public-url", f"http://127.0.0.1:{port}")
        assert joined.status == 0, joined.err
        lines = f"{ONE_REPLICA.replace('2s', '5s')}\npublic: true\nuntrusted: true\nconstraints: {{place: far}}"
        app = App("web", mesh.nodes[0]).deploy(lines)
        check_one_wake(app, [gateway], 300)
        before = app.changes()
        for _ in range(60):  # the gateway serves these itself
            assert answer_of(app.send(gateway, "/0.25"))[0] == 200
        assert app.changes() == before
        app.wait_zero()


@pytest.mark.nightly
def test_a_wake_survives_the_leaders_death_and_fails_clearly_without_a_quorum() -> None:
    with mesh_of(3) as mesh:
        mesh.wait_voters()
        app = App("web", mesh.nodes[0]).deploy(ONE_REPLICA)
        app.wait_zero()
        leader = mesh.leader()
        app.node, other = (node for node in mesh.nodes if node is not leader)
        leader.destroy()
        check_one_wake(app, [app.node, other], 50)
        app.wait_zero()
        other.destroy()
        status, problem = answer_of(app.send(app.node))
        assert (status, problem["code"]) == (503, "ingress.no-quorum")


class Load:
    """Clients that each send one GET after the other, and retry nothing."""

    def __init__(self, app: App, nodes: list[Daemon]) -> None:
        self.results: Counter[str] = Counter()
        self._app, self._nodes, self._stop = app, nodes, threading.Event()
        self._pool = ThreadPoolExecutor(200)
        self._clients: list[Any] = []

    def add(self, clients: int) -> None:
        self._clients += [self._pool.submit(self._run, self._nodes[at % len(self._nodes)]) for at in range(clients)]

    def close(self) -> None:
        self._stop.set()
        for client in self._clients:
            self.results += client.result()
        self._pool.shutdown()

    def _run(self, node: Daemon) -> Counter[str]:
        results: Counter[str] = Counter()
        while not self._stop.is_set():
            status, seen = answer_of(self._app.send(node, "/0.5", None))
            results["served" if status == 200 else str(seen)] += 1
        return results


@pytest.mark.nightly
def test_a_replica_that_is_scaled_away_finishes_slow_requests(pair: Cluster) -> None:
    app = App("slow", pair.nodes[0]).deploy("autoscale: {min: 1, max: 2, requests: 20, cooldown: 2s}")
    with closing(Load(app, pair.nodes)) as load:
        load.add(60)
        wait_until("it has grown", lambda: app.shown()["healthy"] == 2, PATIENCE_S)
        time.sleep(2)  # both nodes have the new route
    slow = [app.send(pair.nodes[0], "/25") for _ in range(8)]
    wait_until("it shrinks", lambda: app.shown()["replicas"] == 1)
    answers = [answer_of(each) for each in slow]
    assert [status for status, _ in answers] == [200] * 8
    assert len({seen["node"] for _, seen in answers}) == 2


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_no_request_fails_from_one_to_the_maximum_to_zero_with_the_leader_killed() -> None:
    with mesh_of(3) as mesh:
        mesh.wait_voters()
        leader = mesh.leader()
        others = [node for node in mesh.nodes if node is not leader]
        app = App("web", others[0]).deploy("autoscale: {min: 0, max: 6, requests: 10, cooldown: 10s}")
        with closing(Load(app, others)) as load:
            load.add(8)
            time.sleep(5)
            assert app.shown()["replicas"] == 1
            load.add(112)
            wait_until("it grows", lambda: app.shown()["replicas"] > 1, PATIENCE_S)
            leader.destroy()
            wait_until("it is at its maximum", lambda: app.shown()["healthy"] == 6, PATIENCE_S)
        assert list(load.results) == ["served"], load.results
        with closing(Load(app, others)) as load:
            load.add(4)
            wait_until("it has shrunk", lambda: len(app.shown()["placed"]) == 1, PATIENCE_S)
        assert list(load.results) == ["served"], load.results
        app.wait_zero()
