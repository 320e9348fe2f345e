"""Two hundred hostile addresses at each door of a node: they meet its limit, others are served through the same door,
and nothing has to be mended after."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

import pytest

from bench.meshes import scratch
from bench.processes import pss_mib
from tests.e2e.attack_kinds import CLOSED
from tests.e2e.attacked_node import MEMORY_MIB_MAX, OTHER_APP, AttackedNode, attacked_node
from tests.e2e.attackers import ADDRESSES, APP, ATTACKS, BOTH, OVER_TLS, Attack, attacked
from tests.e2e.cluster import wait_until
from tests.e2e.pebble import needs_pebble, pebble

pytestmark = pytest.mark.nightly

ASKED = 10
SOON = {"http_head_s": 2, "http_body_idle_s": 2, "http_body_mib": 1, "websocket_ping_s": 1, "auth_failures": 2}
COUNTED_AS = {
    ("half-open", "mesh"): "limit.handshakes",
    ("half-open", "https"): "http_head_s",
    ("mute-websockets", "http"): "websocket_ping_s",
    ("mute-websockets", "ingress"): "limit.send-time",
    ("mute-websockets", "https"): "limit.send-time",
    ("giant-messages", "http"): "limit.websocket-message",
    **dict.fromkeys(product(("deaf", "crumbs", "pongs"), (*BOTH, "https")), "limit.slow-lane"),
}
"""Where attackers are told no code."""

IDLE = [attack for attack in ATTACKS if attack.kind == "idle"]


@pytest.fixture(scope="module")
def node() -> Iterator[AttackedNode]:
    # With the defaults, few would come to other limits.
    for_all = {"streams_per_token": len(ADDRESSES), "api_bodies_mib_per_second": 1024}
    with scratch() as folder, attacked_node(folder, SOON | for_all) as made:
        made.deploy(OTHER_APP)
        yield made


@pytest.fixture(scope="module")
def https_node() -> Iterator[AttackedNode]:
    with scratch() as folder, pebble(folder / "ca") as ca, attacked_node(folder / "mesh", SOON, ca) as made:
        made.deploy(OTHER_APP)
        yield made


@pytest.fixture(scope="module")
def patient_node() -> Iterator[AttackedNode]:
    """It closes no connection for its silence alone, so that ten thousand are there at once on any machine."""
    with scratch() as folder, attacked_node(folder, {"http_head_s": 600}) as made:
        yield made


def serves(node: AttackedNode, attack: Attack, pid: int | None) -> None:
    # Two hundred whole requests at once are more than one replica has places for, whoever sends them.
    app = OTHER_APP if attack.kind in ("deaf", "mute-websockets") else APP
    for _ in range(ASKED):
        node.ask(attack.door, app)
    assert pid is not None and node.daemon.pid == pid, "nobody had to start it again"
    assert pss_mib(pid) < MEMORY_MIB_MAX
    node.daemon.client.post("/v1/invites", {"uses": 1, "life_ms": 60_000})  # its ledger decides


@pytest.mark.parametrize("attack", [attack for attack in ATTACKS if attack not in IDLE], ids=str)
def test_attackers_meet_the_limit_and_others_are_served(node: AttackedNode, attack: Attack) -> None:
    meets_its_limit(node, attack)


@needs_pebble
@pytest.mark.parametrize("attack", OVER_TLS, ids=str)
def test_the_https_port_has_the_same_limits(https_node: AttackedNode, attack: Attack) -> None:
    meets_its_limit(https_node, attack)


def meets_its_limit(node: AttackedNode, attack: Attack) -> None:
    pid, before = node.daemon.pid, node.counted()
    needs_place = attack.kind.endswith("bodies")  # a replica has 64 for them, and a token 8
    meeting = 50 if needs_place else len(ADDRESSES)
    with attacked(attack, node.daemon.addresses[attack.door], node.stolen_token) as tally:
        wait_until("the attack is under way", lambda: attack.is_under_way(tally()))
        serves(node, attack, pid)
        wait_until(f"they meet {attack.at_last}", lambda: tally()[attack.at_last] >= meeting)
        assert not attack.unexpected(tally())
        metric = COUNTED_AS.get((attack.kind, attack.door), attack.at_last)
        wait_until(f"{metric} has counted them", lambda: (node.counted() - before)[metric] >= meeting)
    serves(node, attack, pid)


@pytest.mark.parametrize("attack", IDLE, ids=str)
def test_as_many_idle_connections_as_there_may_be_give_way(patient_node: AttackedNode, attack: Attack) -> None:
    node, pid = patient_node, patient_node.daemon.pid
    with attacked(attack, node.daemon.addresses[attack.door], node.stolen_token) as tally:
        wait_until("all are there", lambda: attack.is_under_way(tally()))

        def one_gave_way() -> bool:
            node.ask(attack.door)
            return tally()[CLOSED] > 0

        wait_until("the limit is reached", one_gave_way)
        serves(node, attack, pid)
        assert not attack.unexpected(tally())
    serves(node, attack, pid)
