"""The limits that `test_attacks` does not reach, set low and exceeded from two hundred addresses."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from bench.meshes import scratch
from bench.processes import pss_mib
from mesh.transports.tcp import split_address
from tests.e2e.attacked_node import MEMORY_MIB_MAX, OTHER_APP, AttackedNode, attacked_node
from tests.e2e.attackers import ADDRESSES, EXCESSES, Attack, attacked
from tests.e2e.cluster import wait_until
from tests.e2e.insider import refused

LOW = {
    "connections_per_address": 2,
    "handshakes": 1024,
    "handshakes_per_address": 1,
    "handshake_s": 1,
    "http_keep_alive_s": 1,
    "http_answer_s": 5,  # it also limits the honest caller's app, which a busy machine may stall
    "websocket_idle_s": 1,
    "archive_entries": 10,
    "archive_mib": 2,
    "raft_pending_writes": 4,
}

COUNTED_AS = {
    "crowds": ("limit.connections-an-address",),
    "silence": ("limit.handshakes-an-address", "limit.handshake-time"),
    "stayers": ("http_keep_alive_s",),
    "quiet-websockets": ("websocket_idle_s",),
}
"""Where attackers are told no code."""

MEETING = 50
"""Of the attackers: some limits give the first hundred a place."""


@pytest.fixture(scope="module")
def node() -> Iterator[AttackedNode]:
    with scratch() as folder, attacked_node(folder, LOW) as made:
        made.deploy(OTHER_APP)
        yield made


@pytest.mark.nightly_except("stayers at the ingress", "followers")
@pytest.mark.parametrize("attack", EXCESSES, ids=str)
def test_a_crowd_meets_the_limit_is_counted_and_others_are_served(node: AttackedNode, attack: Attack) -> None:
    pid, before = node.daemon.pid, node.counted()
    with attacked(attack, node.daemon.addresses[attack.door], node.stolen_token) as tally:
        wait_until("the attack is under way", lambda: attack.is_under_way(tally()))
        node.ask(attack.door, OTHER_APP)
        wait_until(f"they meet {attack.at_last}", lambda: tally()[attack.at_last] >= MEETING)
        for metric in COUNTED_AS.get(attack.kind, (attack.at_last,)):
            wait_until(f"{metric} counts", lambda name=metric: (node.counted() - before)[name] >= MEETING)  # type: ignore[misc]
        node.ask(attack.door, OTHER_APP)
        assert not attack.unexpected(tally())
        assert pid is not None and node.daemon.pid == pid and pss_mib(pid) < MEMORY_MIB_MAX
    wait_until("its ledger decides", lambda: node.daemon.run("invite").status == 0)


def test_datagrams_of_any_size_from_everywhere_are_dropped_and_counted(node: AttackedNode) -> None:
    def dropped() -> int:
        return refused(node.daemon, "stranger") + refused(node.daemon, "datagram")

    def send_from_all() -> None:
        for number, source in enumerate(ADDRESSES):
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
                sock.bind((source, 0))
                sock.sendto(bytes(1201 + 300 * number), split_address(node.daemon.addresses["mesh"]))

    before = dropped()
    wait_until("they are counted", lambda: dropped() - before >= len(ADDRESSES) or send_from_all())
    node.ask("http")
