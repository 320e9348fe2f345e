"""Five nodes, each in its own network namespace, under every kind of network partition.

`bench/partitions.py` has the long faults (SIGSTOP for 30 s, a minute of flapping), and the 5 s limit to converge.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.meshes import manifest_with
from consensus.ledger.leader_duties import OUT_AFTER_S
from gossip.profiles import LAN
from gossip.suspicion_handler import PAUSE_EVENT_S_MIN
from scheduler.planning.model import EXCLUSIVE_WAIT_S
from tests.e2e.cluster import wait_until
from tests.e2e.namespaces import NetworkCluster, Resident, missing
from tests.e2e.partitions import (
    WHEREAMI,
    agree,
    holder,
    kinds,
    leads,
    lives,
    mesh_with_apps,
    overlaps,
    placed,
    quorum,
    state,
    story,
)

MISSING = missing()
pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(MISSING), reason=f"cuts in network namespaces: {MISSING}")]

HOUR_S = 3600
UNLED_S = 9.5
"""After eight seconds without a leader the shim of an exclusive app would have ended it."""

MOVES_S = 10.0 + OUT_AFTER_S + 2 * EXCLUSIVE_WAIT_S + 5.0
"""Until what is exclusive runs elsewhere: its node is down after 10 s at most, then out, then its shim has surely
ended it, and it starts. 27 s were seen; the wait stands there twice because another leader would begin it anew."""

EVERY_PATH_BYTES = 1280
"""What IPv6 asks of every path; the hole in the test swallows all that is larger."""


@pytest.fixture(scope="module")
def lasting() -> Iterator[NetworkCluster]:
    with mesh_with_apps() as made:
        yield made


@pytest.fixture
def mesh(lasting: NetworkCluster) -> Iterator[NetworkCluster]:
    """Whole before each cut; after each one it heals by itself, and no two witnesses ever lived at once."""
    nodes = lasting.nodes
    wait_until("all agree", lambda: agree(nodes))
    yield lasting
    lasting.heal()
    wait_until("all agree again", lambda: agree(nodes))
    assert not overlaps(lives(nodes[0])), overlaps(lives(nodes[0]))


def test_of_three_against_two_the_three_go_on_and_the_two_say_so(mesh: NetworkCluster) -> None:
    leader = mesh.leader()
    witness = holder(mesh, leader)
    other = witness if witness is not leader else mesh.rest(leader)[0]
    minority, majority = [leader, other], mesh.rest(leader, other)
    mesh.cut(minority, majority)
    wait_until("the three have a leader of their own", lambda: leads(majority))
    done = majority[0].run("deploy", "--manifest", str(WHEREAMI))
    assert done.status == 0, done.err
    for node in minority:
        says_that_it_is_a_minority(node, minority, majority)
    wait_until("the three see the two down", lambda: {state(majority[0], node) for node in minority} == {"down"})
    accusation = next(line for line in reversed(story(majority[0], other)) if line["kind"] == "suspected")
    assert accusation["by"] in {node.name for node in majority}
    assert "no reply to a ping" in accusation["text"]
    assert kinds(majority[0], other)[-1] == "down"
    wait_until("one of the three runs what is exclusive", lambda: is_healthy(mesh, majority), limit_s=MOVES_S)
    wait_until("the two see the three down", lambda: {state(leader, node) for node in majority} == {"down"})
    assert story(leader, majority[0])[-1]["by"] in {node.name for node in minority}
    mesh.heal()
    wait_until("all agree", lambda: agree(mesh.nodes))
    assert last_verdict(majority[0], other) == "alive"
    assert last_verdict(leader, majority[0]) == "alive"


def last_verdict(seer: Resident, node: Resident) -> str:
    """The last change of state in a node's story. Lines about its links can follow at any time."""
    about_links = {"link-closed", "datagrams-lost", "indirect", "direct"}
    return [kind for kind in kinds(seer, node) if kind not in about_links][-1]


def says_that_it_is_a_minority(node: Resident, minority: list[Resident], majority: list[Resident]) -> None:
    wait_until("it knows whom it reaches", lambda: len(quorum(node)["reached"]) == len(minority))
    done = node.run("nodes", "label", node.name, "cut=yes")
    assert done.status == 5, done
    reached = ", ".join(sorted(each.name for each in minority))
    silent = ", ".join(sorted(each.name for each in majority))
    assert f"2 of 5 voters reached ({reached}; no response from {silent}), 3 needed" in done.err
    told = quorum(node)
    assert not told["has_quorum"]
    assert told["age_s"] > 1.0
    for words in (("nodes", "list"), ("apps", "show", "whereami")):
        done = node.run(*words)
        assert done.status == 0, done.err
        assert "no quorum: this information is" in done.err
    text = node.run("status").out
    assert f"NO: 2 of 5 voters reached ({reached})" in text
    assert "this information is" in text
    for _ in range(3):
        assert node.get("whereami", "/where")[0] == 200


def is_healthy(mesh: NetworkCluster, nodes: list[Resident]) -> bool:
    told = nodes[0].client.get("/v1/apps/witness")
    if told["healthy"] == 1:
        return holder(mesh, nodes[0]) in nodes
    raise AssertionError(" / ".join(nodes[0].client.get("/v1/apps/witness/why")["lines"]))


@pytest.mark.nightly
def test_a_node_that_its_leader_does_not_hear_takes_part_by_way_of_the_others(mesh: NetworkCluster) -> None:
    leader = mesh.leader()
    mute = next(node for node in mesh.rest(leader) if node is not holder(mesh, leader))
    nothing_moves_though_nothing_passes(mesh, leader, mute, one_way=True)


@pytest.mark.nightly
def test_two_that_do_not_hear_each_other_and_are_heard_by_all_lose_nothing(mesh: NetworkCluster) -> None:
    """The leader, and the node that runs what is exclusive: it has to go on, in the same process."""
    leader = mesh.leader()
    witness = holder(mesh, leader)
    nothing_moves_though_nothing_passes(mesh, leader, witness if witness is not leader else mesh.rest(leader)[0])


def nothing_moves_though_nothing_passes(
    mesh: NetworkCluster, leader: Resident, far: Resident, *, one_way: bool = False
) -> None:
    third = mesh.rest(leader, far)[0]
    before = {app: placed(third, app) for app in ("whereami", "witness")}
    process = lives(third)[-1][3]
    term = quorum(third)["term"]
    began = time.monotonic()
    if one_way:
        mesh.deafen(leader, far)
    else:
        mesh.cut([leader], [far])
    wait_until("both tell that others alone reach the other", lambda: both_tell(leader, far))
    done = far.run("nodes", "label", far.name, "cut=some")
    assert done.status == 0, done.err
    everything_crosses(leader, far)
    time.sleep(max(0.0, began + UNLED_S - time.monotonic()))  # the fault's own length
    assert quorum(far)["has_quorum"]
    assert quorum(far)["age_s"] < 5.0
    assert {state(third, node) for node in mesh.nodes} == {"alive"}
    assert {app: placed(third, app) for app in before} == before
    assert lives(third)[-1][3] == process
    assert quorum(third)["term"] == term
    for node in mesh.nodes:
        assert node.get("whereami", "/where")[0] == 200
        wait_until(f"{node.name} serves what only one other runs", lambda node=node: node.get("witness")[0] == 200)
    mesh.heal()
    wait_until("both answer each other again", lambda: kinds(leader, far)[-1] == kinds(far, leader)[-1] == "direct")


def everything_crosses(leader: Resident, far: Resident) -> None:
    """A link through a third node stands for the one that is cut, whatever is asked over it."""
    for asked, there in ((leader, far), (far, leader)):
        for replica in (replica for replica, name, _ in placed(asked, "whereami") if name == there.name):
            words = ("--replica", replica, "whereami")
            done = asked.run("apps", "exec", *words, "--", "sh", "-c", "echo $FREECLOUD_REPLICA")
            assert (done.status, done.out.strip()) == (0, replica), done
            done = asked.run("apps", "logs", *words)
            assert done.status == 0, done


def both_tell(one: Resident, other: Resident) -> bool:
    return "indirect" in (kinds(one, other)[-1], kinds(other, one)[-1]) and all(
        any(not seen["direct"] for seen in node.status()["sees"]) for node in (one, other)
    )


@pytest.mark.nightly
def test_a_flapping_node_moves_nothing(mesh: NetworkCluster) -> None:
    leader = mesh.leader()
    flapping = next(node for node in mesh.rest(leader) if node is not holder(mesh, leader))
    before = {app: placed(leader, app) for app in ("whereami", "witness")}
    told = len(story(leader, flapping))
    for _ in range(5):
        mesh.cut([flapping], mesh.rest(flapping))
        time.sleep(1.0)  # the fault's own rhythm, not a wait for anything
        mesh.heal()
        time.sleep(1.0)
        assert leader.get("whereami", "/where")[0] == 200
    wait_until("all agree", lambda: agree(mesh.nodes))
    assert {app: placed(leader, app) for app in before} == before
    assert "down" not in kinds(leader, flapping, since=told)


@pytest.mark.nightly
def test_a_path_that_swallows_large_packets_passes_a_release(mesh: NetworkCluster, tmp_path: Path) -> None:
    node = mesh.rest(mesh.leader())[0]
    told = {other.name: len(story(other, node)) for other in mesh.rest(node)}
    blob = os.urandom(150_000).hex()
    manifest = manifest_with(tmp_path, "large", {"replicas": 4}, {"blob.txt": blob})
    mesh.black_hole(node, EVERY_PATH_BYTES)
    done = node.run("deploy", "--manifest", str(manifest))
    assert done.status == 0, done.err
    assert done.err.count("again") == 0
    assert all("down" not in kinds(other, node, since=told[other.name]) for other in mesh.rest(node))
    wait_until("all have a leader", lambda: all(quorum(each)["has_quorum"] for each in mesh.nodes))
    done = mesh.leader().run("apps", "remove", "large")
    assert done.status == 0, done.err


@pytest.mark.nightly
def test_a_daemon_that_stood_still_finds_back_and_says_what_it_was(mesh: NetworkCluster) -> None:
    leader = mesh.leader()
    still = next(node for node in mesh.rest(leader) if node is not holder(mesh, leader))
    pid = still.pid
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    long_enough = time.monotonic() + PAUSE_EVENT_S_MIN + 2 * LAN.probe_interval_s  # it may have been asleep
    try:
        wait_until("the others see it down", lambda: state(leader, still) == "down")
        wait_until("it is worth telling", lambda: time.monotonic() > long_enough)
        assert leader.get("whereami", "/where")[0] == 200
        accusation = next(line for line in reversed(story(leader, still)) if line["kind"] == "suspected")
        assert "no reply over TCP either" in accusation["text"]
    finally:
        os.kill(pid, signal.SIGCONT)
    wait_until("all agree", lambda: agree(mesh.nodes))
    assert last_verdict(leader, still) == "alive"
    assert "stood-still" in kinds(still, still)
    assert "node.stood-still" in events(still)


@pytest.mark.nightly
def test_clocks_that_are_an_hour_off_change_nothing(mesh: NetworkCluster) -> None:
    ahead, behind = mesh.nodes[:2]
    if ahead.clock is None or behind.clock is None:
        pytest.skip("stepped clocks: faketime is not installed (tests/system-packages.sh)")
    leader = mesh.leader()
    before = {app: placed(leader, app) for app in ("whereami", "witness")}
    told = {node.name: len(story(leader, node)) for node in mesh.nodes}
    term = quorum(leader)["term"]
    for sign in (1, -1):
        ahead.step_clock(sign * HOUR_S)
        behind.step_clock(-sign * HOUR_S)
        for node in (ahead, behind):
            done = node.run("nodes", "label", node.name, f"step={sign}")
            assert done.status == 0, done.err
            assert node.get("whereami", "/where")[0] == 200
        time.sleep(2.0)  # the fault's own length: two probe rounds, some elections
        wait_until("all agree", lambda: agree(mesh.nodes))
        assert all(events(node).count("clock.stepped") >= 1 for node in (ahead, behind))
    for node in (ahead, behind):
        node.step_clock(0)
    wait_until("all agree", lambda: agree(mesh.nodes))
    assert {app: placed(leader, app) for app in before} == before
    assert quorum(leader)["term"] == term, {node.name: events(node)[-10:] for node in mesh.nodes}
    for node in mesh.rest(leader):
        assert not {"suspected", "down"} & set(kinds(leader, node, since=told[node.name]))


def events(node: Resident) -> list[str]:
    return [event["kind"] for event in node.client.lines("GET", "/v1/events", query={"follow": 0}, timeout=10.0)]


@pytest.mark.nightly
def test_at_the_far_end_of_a_chain_the_ledger_is_changed(mesh: NetworkCluster) -> None:
    """Only neighbours hear each other; whoever leads, every node is three links from it at most."""
    leader = mesh.leader()
    first, *others = mesh.rest(leader)
    chain = [first, leader, *others]
    for place, node in enumerate(chain[:-2]):
        mesh.cut([node], chain[place + 2 :])
    for node in (chain[-1], chain[0]):
        wait_until("a change", lambda node=node: node.run("nodes", "label", node.name, "cut=chain").status == 0)
