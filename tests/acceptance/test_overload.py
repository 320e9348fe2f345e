"""What is slow, hangs, or was asked for far too much holds up nobody for long, and nothing by hand is needed after."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.cpu_throttle import starved
from tests.e2e.crash_points import Kept
from tests.e2e.mounts import PowerDisk
from tests.e2e.steady_client import SteadyClient, Wish

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing]

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "whereami" / "app.yaml"
APP = "whereami"
FRONT = Wish(path="/")
DISK_BYTES = 600 << 20
CALM, FLOOD = 20.0, 1000.0
"""Requests a second: what is asked all day, and far more than this machine can answer with a client beside it."""

ALIKE = 40


@pytest.fixture
def folder() -> Iterator[Path]:
    made = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made.chmod(0o711)
    yield made
    shutil.rmtree(made, ignore_errors=True)


def voters(mesh: Cluster) -> None:
    wait_until("three vote", lambda: len(mesh.nodes[0].status()["quorum"]["voters"]) == 3)


def another_leads(asked: Daemon, before: Daemon) -> None:
    """And decides: a leader with nothing to write has no need of its disk, and stays."""
    kept = Kept()

    def decides() -> bool:
        kept.add(asked)
        return asked.status()["quorum"]["leader"] not in (None, before.name)

    wait_until("another leads", decides)


def test_a_leader_that_gets_a_tenth_of_its_processor_is_replaced(folder: Path) -> None:
    with cluster(folder) as mesh:
        mesh.start(3)
        voters(mesh)
        leader = mesh.leader()
        other = next(node for node in mesh.nodes if node is not leader)
        pid = leader.pid
        assert pid is not None
        with starved(pid):
            another_leads(other, leader)
        wait_until("it follows", lambda: leader.status()["quorum"]["leader"] == mesh.leader().name)


@pytest.mark.root
def test_a_leader_whose_disk_hangs_is_replaced_and_comes_back(folder: Path) -> None:
    if not PowerDisk.works():
        pytest.skip("needs root, loop devices and mkfs.ext4")
    disk = PowerDisk(folder / "n1")
    disk.make(DISK_BYTES)
    try:
        with cluster(folder) as mesh:
            leader, other, _ = mesh.start(3)
            voters(mesh)
            assert mesh.leader() is leader
            disk.freeze()
            try:
                another_leads(other, leader)
            finally:
                disk.thaw()
            wait_until("it follows", lambda: leader.status()["quorum"]["leader"] == mesh.leader().name)
            Kept().add(leader)
    finally:
        disk.remove()


def test_after_a_flood_and_the_death_of_every_daemon_all_is_served_as_before(folder: Path) -> None:
    with cluster(folder) as mesh:
        nodes = mesh.start(3)
        assert nodes[0].run("deploy", "--manifest", str(EXAMPLE)).status == 0
        with SteadyClient(APP, nodes, FLOOD, [FRONT]) as flood:
            flood.go_on(2000)
            accounts = [node.client.get("/v1/ingress") for node in nodes]
            for node in nodes:
                node.kill_daemon()
        requests, retries = (sum(account[field] for account in accounts) for field in ("requests", "retries"))
        assert requests >= 1000 and retries <= requests / 5
        for node in nodes:
            done = node.up()
            assert done.status == 0, done.err
        with SteadyClient(APP, nodes, CALM, [FRONT]) as client:
            client.reach(ALIKE)
            wait_until("as before", lambda: all(shot.served for shot in client.shots[-ALIKE:]))
        Kept().add(nodes[0])
