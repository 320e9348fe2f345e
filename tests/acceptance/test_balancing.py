"""On real nodes, replicas move to a node that joins, and requests move away from a replica under pressure."""

from __future__ import annotations

import http.client
import shutil
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.steady import APP, GETS, copy_with, healthy_on, run
from tests.e2e.steady_client import SteadyClient

HUNGRY_MANIFEST = """\
name: hungry
command: python3 app.py
replicas: 2
resources: {cpu: CPU, memory: 256Mi}
health: {path: /, interval: 1s, timeout: 10s, healthy_after: 1}
"""

HUNGRY = """\
import os, subprocess, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

kept = []

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("X-Replica", os.environ["FREECLOUD_REPLICA"])
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self):
        if self.path == "/memory":
            kept.append(b"x" * (222 << 20))
        else:
            kept.append(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
        self.do_GET()

ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            for name in ("n1", "n2"):
                (folder / name).mkdir(mode=0o711)
                (folder / name / "freecloud.toml").write_text("[limits]\nrebalance_after_s = 1\n")
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def scores(node: Daemon, app: str) -> list[dict[str, Any]]:
    return list(node.client.get(f"/v1/apps/{app}/why")["scores"])


def test_a_replica_moves_to_a_node_that_joins_without_a_failed_request(mesh: Cluster, tmp_path: Path) -> None:
    first = mesh.add("--zone", "east")
    run(first, "deploy", "--manifest", copy_with(tmp_path, replicas=2))
    with SteadyClient(APP, [first], 30.0, GETS) as client:
        mesh.add("--zone", "west")
        wait_until("a replica on each node", lambda: sorted(healthy_on(first)) == ["n1", "n2"], limit_s=120)
        client.go_on(45)
        failed = [str(shot) for shot in client.stop() if not shot.served]
    assert not failed, "\n".join(failed)
    expected = {"n1": 1.0, "n2": 1.5}
    wait_until("both scores", lambda: {one["node"]: one["zone_factor"] for one in scores(first, APP)} == expected)
    distances = {one["node"]: one["distance_factor"] for one in scores(first, APP)}
    assert distances["n1"] == 1 < distances["n2"]
    why = run(first, "apps", "why", APP)
    assert "on n1 to spread the replicas over nodes" in why
    assert "SCORE" in why and "PRESSURE" in why


def press(node: Daemon, folder: Path, resource: str, cpu: str) -> str:
    """Deploy two replicas, make one use a lot of a resource, and return its id."""
    (folder / "app.yaml").write_text(HUNGRY_MANIFEST.replace("CPU", cpu))
    (folder / "app.py").write_text(HUNGRY)
    run(node, "deploy", "--manifest", str(folder / "app.yaml"))
    host, _, port = node.addresses["ingress"].rpartition(":")
    with closing(http.client.HTTPConnection(host, int(port), timeout=30)) as connection:
        connection.request("POST", f"/apps/hungry/{resource}")
        return connection.getresponse().headers["X-Replica"]


def knows_pressure(node: Daemon, replica_id: str, field: str) -> bool:
    return any(one["id"] == replica_id and one[field] and one["pressure_factor"] > 1 for one in scores(node, "hungry"))


@pytest.mark.nightly
def test_a_replica_that_is_short_of_memory_gets_fewer_requests(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.start(2)
    pressed = press(first, tmp_path, "memory", cpu="1")

    def gets_fewer(node: Daemon) -> bool:
        counts = Counter(node.get("hungry")[1]["x-replica"] for _ in range(200))
        return 0 < counts[pressed] < 65

    for node in (first, second):
        wait_until("the pressure is known", partial(knows_pressure, node, pressed, "memory_percent"), limit_s=120)
        wait_until(f"{node.name} sends it fewer requests", partial(gets_fewer, node), limit_s=120)
    assert "(memory 9" in run(second, "apps", "why", "hungry")


@pytest.mark.nightly
def test_every_node_hears_of_a_replica_that_uses_up_its_cpu_share(mesh: Cluster, tmp_path: Path) -> None:
    """The request shares are not checked: how far it exceeds its share depends on the machine's other work."""
    nodes = mesh.start(2)
    pressed = press(nodes[0], tmp_path, "cpu", cpu="0.05")
    for node in nodes:
        wait_until("the pressure is known", partial(knows_pressure, node, pressed, "cpu_percent"), limit_s=120)
