"""Small meshes whose nodes leave and come back: those that stay decide, and who comes back takes part."""

from __future__ import annotations

import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from daemon.config.home import Home
from mesh.errors import FreecloudError
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "whereami" / "app.yaml"


@pytest.fixture
def two() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    try:
        made.start(2)
        wait_until("both vote", lambda: all(len(voters_of(node)) == 2 for node in made.nodes))
        yield made
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)


def row_of(name: str, node: Daemon) -> dict[str, Any]:
    row: dict[str, Any] = node.client.get(f"/v1/nodes/{name}")
    return row


def voters_of(node: Daemon) -> list[str]:
    voters: list[str] = node.status()["quorum"]["voters"]
    return voters


@pytest.mark.parametrize("is_leader", [False, True], ids=["the-follower", "the-leader"])
def test_one_of_two_is_removed_and_the_other_decides_alone(two: Cluster, is_leader: bool) -> None:
    leader = two.leader()
    (follower,) = (node for node in two.nodes if node is not leader)
    gone, stays = (leader, follower) if is_leader else (follower, leader)
    itself = gone.run("nodes", "remove", gone.name)
    assert (itself.status, "on another node" in itself.err) == (4, True), itself
    done = stays.run("nodes", "remove", gone.name)
    assert done.status == 0, done.err
    assert voters_of(stays) == [stays.name]
    written = stays.run("nodes", "label", stays.name, "left=alone")
    assert written.status == 0, written.err
    wait_until("the removed one has ended", lambda: gone.pid is None)


@pytest.mark.nightly
def test_the_only_voter_is_removed_and_who_has_just_started_takes_its_place(two: Cluster) -> None:
    """While one of two is drained the other votes alone; removed at once, it would take the ledger along."""
    first, second = two.nodes
    assert first.run("nodes", "drain", "n1").status == 0
    assert first.run("down").status == 0
    wait_until("the other votes alone", lambda: voters_of(second) == ["n2"])
    assert second.run("nodes", "drain", "n2").status == 0
    assert first.up().status == 0
    assert first.run("nodes", "drain", "n1", "--off").status == 0
    done = first.run("nodes", "remove", "n2")
    assert done.status == 0, done.err
    assert voters_of(first) == ["n1"]
    assert first.run("nodes", "label", "n1", "left=alone").status == 0


@pytest.mark.nightly
def test_two_that_are_removed_at_the_same_moment_leave_a_mesh_that_decides() -> None:
    """Each removal alone leaves a majority of three; both together would leave one voter that waits for two. So the
    second is refused; or it comes when the first is done, and its node gives up its vote before it goes."""
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as mesh:
        mesh.start(3)
        leader = mesh.leader()
        wait_until("three vote", lambda: len(voters_of(leader)) == 3)
        others = [node for node in mesh.nodes if node is not leader]
        at_once = threading.Barrier(2)

        def remove(name: str) -> bool:
            at_once.wait()
            try:
                leader.client.delete(f"/v1/nodes/{name}")
            except FreecloudError:
                return False
            return True

        with ThreadPoolExecutor(2) as both:
            removed = sum(both.map(remove, [node.name for node in others]))
        assert removed >= 1
        # A removal that is refused at its last step leaves its node draining.
        staying = sum(not row["draining"] for row in leader.client.get("/v1/nodes")["nodes"])
        assert staying <= 3 - removed
        wait_until("those vote who have stayed", lambda: len(voters_of(leader)) == staying)
        assert leader.run("nodes", "label", leader.name, "still=deciding").status == 0


@pytest.mark.nightly
@pytest.mark.parametrize("is_leader", [False, True], ids=["the-follower", "the-leader"])
def test_one_of_two_is_drained_and_stopped_at_once_and_the_other_decides_alone(two: Cluster, is_leader: bool) -> None:
    leader = two.leader()
    (follower,) = (node for node in two.nodes if node is not leader)
    gone, stays = (leader, follower) if is_leader else (follower, leader)
    assert gone.run("nodes", "drain", gone.name).status == 0
    assert gone.run("down", "--now").status == 0
    written = stays.run("nodes", "label", stays.name, "left=alone")
    assert written.status == 0, written.err


@pytest.mark.nightly
def test_the_last_one_to_stop_waits_for_nobody_to_take_its_apps(two: Cluster) -> None:
    first, second = two.nodes
    assert first.run("deploy", "--manifest", str(EXAMPLE)).status == 0
    moved = second.run("down")
    assert (moved.status, "moving apps" in moved.err) == (0, True), moved
    last = first.run("down")
    assert (last.status, "moving apps" in last.err) == (0, False), last
    assert first.up().status == second.up().status == 0
    wait_until("its apps are back", lambda: first.get("whereami")[0] == 200)


@pytest.mark.nightly
def test_who_is_told_to_stop_and_then_not_to_goes_on_as_it_was(two: Cluster, tmp_path: Path) -> None:
    first, second = two.nodes
    assert first.run("nodes", "label", "n2", "disk=ssd").status == 0
    shutil.copytree(EXAMPLE.parent, tmp_path, dirs_exist_ok=True)
    manifest = tmp_path / "app.yaml"
    manifest.write_text(f"{manifest.read_text().replace('replicas: 3', 'replicas: 1')}constraints: {{disk: ssd}}\n")
    assert first.run("deploy", "--manifest", str(manifest)).status == 0
    stopping = second.begin("down")
    assert stopping.stderr is not None
    for line in stopping.stderr:  # its app can go nowhere else
        if "still on this node" in line:
            break
    wait_until("it is draining", lambda: row_of("n2", first)["state"] == "draining")
    stopping.send_signal(signal.SIGINT)
    _, said = stopping.communicate(timeout=30)
    assert (stopping.returncode, said) == (130, "interrupted: the node keeps running\n")
    wait_until("it is in service", lambda: row_of("n2", first)["state"] == "alive")
    assert second.get("whereami")[0] == 200
    wait_until("it has forgotten the drain", lambda: not Home(second.home).drained.exists())


@pytest.mark.nightly
def test_who_was_stopped_is_back_in_service_and_is_what_its_owner_says_now(two: Cluster) -> None:
    first, second = two.nodes
    assert second.run("down").status == 0
    assert second.up("--zone", "attic", "--label", "disk=ssd").status == 0
    wait_until("it is in service", lambda: row_of("n2", first)["state"] == "alive")
    row = row_of("n2", first)
    assert (row["zone"], row["labels"]) == ("attic", {"disk": "ssd"})
    assert first.run("nodes", "drain", "n2").status == 0
    assert second.run("down").status == 0
    assert second.up().status == 0
    wait_until("it is heard", lambda: row_of("n2", first)["state"] in ("alive", "draining"))
    row = row_of("n2", first)
    assert (row["state"], row["zone"]) == ("draining", "attic"), "who was drained by hand stays so"


@pytest.mark.nightly
def test_the_second_of_two_that_starts_alone_shows_what_it_knows(two: Cluster) -> None:
    second = two.nodes[1]
    for node in two.nodes:
        node.destroy()
    assert second.up().status == 0
    shown = second.run("status")
    assert (shown.status, "no leader seen yet" in shown.out) == (0, True), shown
    assert second.status()["quorum"]["age_s"] is None


@pytest.mark.nightly
def test_two_that_have_both_moved_find_each_other_when_one_is_told_where_the_other_is(two: Cluster) -> None:
    """As after a new router. What they remember of each other leads nowhere."""
    first, second = two.nodes
    for node in two.nodes:
        node.destroy()
    assert first.up("--listen", "127.0.0.1:0").status == 0
    assert second.up("--listen", "127.0.0.1:0").status == 0
    assert not second.status()["quorum"]["has_quorum"]
    told = first.run("nodes", "reach", "n2", second.addresses["mesh"])
    assert told.status == 0, told.err
    wait_until("both agree again", lambda: all(node.status()["quorum"]["has_quorum"] for node in two.nodes))
    wait_until("the ledger knows", lambda: row_of("n2", first)["addresses"]["mesh"] == second.addresses["mesh"])
