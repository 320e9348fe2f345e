"""A node that runs out of descriptors before it runs out of connections serves on."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from itertools import cycle, islice

import pytest

from bench.meshes import APP, deploy, scratch
from tests.e2e.attackers import ADDRESSES
from tests.e2e.cluster import Daemon, cluster, wait_until

DESCRIPTORS = 256


@pytest.mark.nightly
def test_an_app_is_served_while_silent_connections_at_either_door_would_take_every_descriptor() -> None:
    with scratch() as folder, cluster(folder) as mesh:
        node = Daemon("n1", folder / "n1", prefix=("sh", "-c", f'ulimit -n {DESCRIPTORS}; exec "$@"', "sh"))
        mesh.nodes.append(node)
        assert node.up().status == 0
        deploy(node)
        wait_until("it serves", lambda: node.get(APP)[0] == 200)
        with ExitStack() as flood:
            for door, said in (("http", b""), ("ingress", b"G")):
                host, _, port = node.addresses[door].rpartition(":")
                for source in islice(cycle(ADDRESSES), 2 * DESCRIPTORS):
                    flood.enter_context(socket.create_connection((host, int(port)), 10, (source, 0))).sendall(said)
                assert [node.get(APP)[0] for _ in range(10)] == [200] * 10
            assert node.status()["limits_hit"]["limit.descriptors"] >= DESCRIPTORS
