"""A mesh grows from one node to five while files go in and out: nothing is lost, and nobody has to ask a third time."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from consensus.layout.table import COPIES, PARTITIONS
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.retrying_file_client import Customer, content_at

pytestmark = pytest.mark.nightly

BUCKET = "growing"
ZONES = ("attic", "basement", "cloud", "attic", "basement")
MORE = 15
"""Objects that are stored between one step and the next."""

SETTLED_S = 240.0
"""Nodes look for what is missing after 15 s, and then each time after twice as long (`storage.maintenance.repair`)."""


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def shares(node: Daemon) -> dict[str, int]:
    """How many partitions each node holds, once nothing moves."""
    status = node.client.get("/v1/files")
    return {} if status["moving"] else {holder["node"]: holder["partitions"] for holder in status["holders"]}


def stored(customers: Sequence[Customer]) -> int:
    return sum(len(customer.stored) for customer in customers)


def has_copies(nodes: Sequence[Daemon], pieces: int) -> bool:
    here = {node.name: node.client.get("/v1/files")["pieces_here"] for node in nodes}
    assert sum(here.values()) == COPIES * pieces, f"{COPIES} x {pieces} pieces, and there are {here}"
    return True


def test_a_mesh_grows_under_load(mesh: Cluster) -> None:
    nodes = [mesh.add("--zone", ZONES[0])]
    nodes[0].client.call("PUT", f"/v1/buckets/{BUCKET}")
    with ExitStack() as stack:
        customers = [stack.enter_context(Customer(number, BUCKET, nodes)) for number in range(2)]
        for count in (1, 2, 3, 5):
            while len(nodes) < count:
                nodes.append(mesh.add("--zone", ZONES[len(nodes)]))
            wait_until(f"files on {count} nodes", lambda count=count: len(shares(nodes[0])) == count)
            wanted = stored(customers) + MORE
            wait_until("more objects", lambda wanted=wanted: stored(customers) >= wanted)
    assert not [failure for customer in customers for failure in customer.failures]

    held = shares(nodes[-1])
    assert sum(held.values()) == COPIES * PARTITIONS
    assert held["n3"] == PARTITIONS, "it is alone in its zone"
    assert held["n1"] + held["n4"] == held["n2"] + held["n5"] == PARTITIONS
    pieces = sum(customer.pieces for customer in customers)
    wait_until("three copies of each piece, and no more", lambda: has_copies(nodes, pieces), SETTLED_S)
    for place, customer in enumerate(customers):
        for key, content in customer.stored.items():
            assert content_at(nodes[(len(key) + place) % len(nodes)], BUCKET, key) == content
