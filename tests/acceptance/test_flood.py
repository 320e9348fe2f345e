"""Floods of connections that no limit by address stops: from this very machine, or from very many."""

from __future__ import annotations

import shutil
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.half_open import half_open
from tests.e2e.insider import refused

pytestmark = pytest.mark.nightly

DESCRIPTORS = 256
HALF_OPEN = 1000
MEMORY_GROWS_MAX = 16 << 20
EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "whereami" / "app.yaml"


@pytest.fixture
def node() -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    try:
        one = Daemon("n1", folder / "n1", prefix=("sh", "-c", f'ulimit -n {DESCRIPTORS}; exec "$@"', "sh"))
        made.nodes.append(one)
        started = one.up()
        assert started.status == 0, started.err
        yield one
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.parametrize("listener", ["ingress", "http"])
def test_a_node_whose_edge_is_flooded_decides_and_deploys_and_serves_again_after(node: Daemon, listener: str) -> None:
    host, _, port = node.addresses[listener].rpartition(":")
    with ExitStack() as flood:
        for _ in range(2 * DESCRIPTORS):
            flood.enter_context(socket.create_connection((host, int(port)), timeout=10))
        for words in (["nodes", "label", "n1", "edge=full"], ["deploy", "--manifest", str(EXAMPLE)]):
            done = node.run(*words)
            assert done.status == 0, done.err
    wait_until("it serves", lambda: node.get("whereami")[0] == 200)


def test_under_a_thousand_half_open_connections_a_member_comes_back_and_a_node_joins() -> None:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as mesh:
            first, second = mesh.start(2)
            pid, memory = first.pid, first.status()["node"]["memory_used_bytes"]
            # Both, or the one that is spared would let the joiner in, and be dialled by the other.
            with half_open(first.addresses["mesh"], HALF_OPEN), half_open(second.addresses["mesh"], HALF_OPEN // 5):
                wait_until("they come again", lambda: refused(first, "stranger") > 2 * HALF_OPEN)
                second.kill_daemon()
                done = second.up()
                assert done.status == 0, done.err
                done = second.run("nodes", "label", second.name, "mesh=flooded")
                assert done.status == 0, done.err
                mesh.add()
                wait_until("all see all", lambda: all(mesh.alive(one) == 3 for one in mesh.nodes))
                so_far = refused(first, "stranger")
                wait_until("the flood goes on", lambda: refused(first, "stranger") > so_far + HALF_OPEN)
                assert first.status()["node"]["memory_used_bytes"] - memory < MEMORY_GROWS_MAX
            assert first.pid == pid
    finally:
        shutil.rmtree(folder, ignore_errors=True)
