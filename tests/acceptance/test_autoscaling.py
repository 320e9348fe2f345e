"""Autoscaling on real nodes: the CPU, memory and request signals, idle apps, deploys, and the loss of the leader."""

from __future__ import annotations

import json
import shutil
import tempfile
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until

SERVER = """
import http.server, os, threading, time

until, workers = {"/burn": 0, "/hoard": 0}, threading.Semaphore(4)

def consume():
    hoard = None
    while True:
        hoard = (hoard or b"x" * (150 << 20)) if time.monotonic() < until["/hoard"] else None
        if time.monotonic() >= until["/burn"]:
            time.sleep(0.1)

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path in until:
            until[self.path] = time.monotonic() + 5
        elif self.path == "/slow":
            with workers:
                time.sleep(0.2)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *arguments):
        pass

class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128

threading.Thread(target=consume, daemon=True).start()
Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
"""A request for /burn or /hoard makes its replica use CPU or memory for five seconds."""

PATIENCE_S = 180.0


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
def node() -> Iterator[Daemon]:
    with mesh_of(1) as mesh:
        yield mesh.nodes[0]


class App:
    def __init__(self, node: Daemon, folder: Path, name: str) -> None:
        self.node, self.name, self._folder = node, name, folder
        (folder / "server.py").write_text(SERVER)

    def deploy(self, status: int = 0, **keys: Any) -> str:
        manifest = {
            "name": self.name,
            "command": "python server.py",
            "resources": {"cpu": 0.05, "memory": "256Mi"},
            "health": {"interval": "200ms", "timeout": "10s"},
        }
        (self._folder / "app.yaml").write_text(json.dumps(manifest | keys))
        done = self.node.run("deploy", "--manifest", str(self._folder / "app.yaml"))
        assert done.status == status, done.out + done.err
        return done.out + done.err

    def apps(self, verb: str, *words: str) -> str:
        done = self.node.run("apps", verb, self.name, *words)
        assert done.status == 0, done.err
        return done.out

    def show(self) -> dict[str, Any]:
        shown: dict[str, Any] = self.node.client.get(f"/v1/apps/{self.name}")
        return shown

    def request(self, path: str) -> bool:
        return self.node.get(self.name, path, timeout=60)[0] == 200

    def has(self, replicas: int) -> bool:
        shown = self.show()
        return shown["state"] == "stable" and shown["replicas"] == shown["healthy"] == len(shown["placed"]) == replicas

    def wait_for(self, replicas: int, *, requesting: str = "") -> None:
        def reached() -> bool:
            return (not requesting or self.request(requesting)) and self.has(replicas)

        wait_until(f"{self.name} has {replicas} replicas", reached, PATIENCE_S, poll_s=0.25)

    def changes(self) -> list[tuple[int, int, str]]:
        """Return the changes, oldest first."""
        return [(each["before"], each["after"], each["reason"]) for each in self.show()["autoscaler"]["changes"]][::-1]


def test_cpu_adds_a_replica_and_an_idle_app_stops(node: Daemon, tmp_path: Path) -> None:
    app = App(node, tmp_path, "burner")
    # On a busy machine a replica gets CPU time in proportion to its request, so the target is a small part of that.
    autoscale = {"min": 0, "max": 2, "requests": 20, "cpu": "10%", "cooldown": "2s"}
    app.deploy(autoscale=autoscale, resources={"cpu": 0.25, "memory": "256Mi"})
    app.wait_for(2, requesting="/burn")
    assert any(after == 2 and reason.startswith("CPU at ") for _, after, reason in app.changes())

    app.wait_for(0)
    assert app.show()["idle"]
    assert app.changes()[-1] == (1, 0, "no requests for 2s")
    why = app.apps("why")
    assert "autoscale: 0 to 2 replicas, cooldown 2s" in why and "1 to 2: CPU at " in why
    shown = app.apps("show")
    assert "idle" in shown and "0 to 2 replicas; requests 20, cpu 10%; cooldown 2s" in shown
    events = node.client.lines("GET", "/v1/events")
    assert any(each["kind"] == "app.autoscaled" and "burner from 1 to 0" in each["text"] for each in events)

    refused = node.run("apps", "exec", "burner", "--", "true")
    assert refused.status != 0 and "scaled to zero" in refused.err and "send it a request" in refused.err
    refused = node.run("apps", "scale", "burner", "--replicas", "2")
    assert refused.status != 0 and "change `autoscale` in app.yaml" in refused.err
    assert "autoscaling is off" in app.deploy()
    assert (app.show()["autoscale"], app.show()["replicas"]) == (None, 1)


@pytest.mark.nightly
def test_memory_and_cpu_add_replicas_and_remove_them(node: Daemon, tmp_path: Path) -> None:
    app = App(node, tmp_path, "hoarder")
    app.deploy(autoscale={"max": 2, "memory": "40%", "cooldown": "2s"})
    app.wait_for(2, requesting="/hoard")
    assert app.changes()[0][2].startswith("memory at ")
    app.wait_for(1)

    app.deploy(autoscale={"max": 2, "cpu": "50%", "cooldown": "2s"}, resources={"cpu": 0.1})
    app.wait_for(2, requesting="/burn")
    app.wait_for(1)
    assert "now CPU at " in app.changes()[-1][2]
    app.apps("remove")


@pytest.mark.nightly
def test_deploys_and_rollbacks_of_an_idle_app(node: Daemon, tmp_path: Path) -> None:
    app, idle = App(node, tmp_path, "idler"), {"min": 0, "max": 2, "requests": 20, "cooldown": "2s"}
    app.deploy(replicas=3)
    assert "scaling from 3 to 2 replicas, because `autoscale.max` is 2" in app.deploy(autoscale=idle)
    app.wait_for(0)
    assert "idle" in node.run("apps", "list").out
    assert not [each for each in node.status()["warnings"] if each.startswith("idler") and "healthy" in each]

    assert "rolled back to release 2" in app.deploy(1, autoscale=idle, command="exit 3")
    app.wait_for(0)
    assert "release 4 is running" in app.deploy(autoscale=idle, release_command="true")
    app.wait_for(0)
    app.apps("rollback", "--to", "1")
    app.wait_for(3)
    app.apps("rollback", "--to", "2")
    app.wait_for(0)
    app.apps("remove")


@contextmanager
def clients(app: App, count: int, results: Counter[bool]) -> Iterator[None]:
    """Keep this many requests in flight."""
    stop = threading.Event()

    def send() -> None:
        while not stop.is_set():
            try:
                results[app.request("/slow")] += 1
            except OSError:
                results[False] += 1

    threads = [threading.Thread(target=send) for _ in range(count)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


@pytest.mark.nightly
def test_a_deploy_succeeds_while_the_app_wants_more_replicas_than_fit(tmp_path: Path) -> None:
    with mesh_of(1) as mesh:
        app = App(mesh.nodes[0], tmp_path, "filler")
        mebibytes = app.node.client.get("/v1/nodes/n1")["memory_bytes"] >> 20
        keys = {"autoscale": {"max": 10, "requests": 1}, "resources": {"memory": f"{int(0.27 * mebibytes)}Mi"}}
        app.deploy(**keys)
        results: Counter[bool] = Counter()
        with clients(app, 10, results):
            wait_until("the node is full", lambda: (seen := app.show())["replicas"] > seen["healthy"] == 3, PATIENCE_S)
            assert "release 2 is running" in app.deploy(**keys, release_command="true", rollout={"deadline": "60s"})
            wait_until("it has grown again", lambda: app.show()["healthy"] == 3, PATIENCE_S)
        assert results[False] == 0
        assert (2, "the mesh is full, and the rollout of release 2 needs room") in [each[1:] for each in app.changes()]


@pytest.mark.nightly
def test_a_tenfold_step_reaches_the_maximum_and_then_zero_although_the_leader_dies(tmp_path: Path) -> None:
    with mesh_of(3) as mesh:
        mesh.wait_voters()
        leader = mesh.leader()
        app = App(next(each for each in mesh.nodes if each is not leader), tmp_path, "stepper")
        app.deploy(autoscale={"min": 0, "max": 8, "requests": 2.5, "cooldown": "12s"})
        results: Counter[bool] = Counter()
        with clients(app, 2, results):
            wait_until("some requests were served", lambda: results[True] > 20, PATIENCE_S)
            with clients(app, 8, results):
                wait_until("the app grows", lambda: app.show()["healthy"] > 1, PATIENCE_S)
                leader.destroy()
                with clients(app, 10, results):
                    app.wait_for(8)
        app.wait_for(0)
        assert results[False] == 0
        assert [(before, after) for before, after, _ in app.changes()][-2:] == [(2, 1), (1, 0)]
