"""Gossip on links: networks without UDP, addresses that mean another machine, and relays."""

from __future__ import annotations

import pytest

from gossip.events import MemberSuspected
from gossip.members import MemberState
from gossip.routes import LINK, LOSS_TTL_S, Scope, scope_of
from mesh.transports.kinds import Transport
from tests.unit.gossip.network import Network, id_of

SEEDS = range(3)


def alarms(network: Network) -> list[str]:
    """Return every suspicion and every report of an indirect member."""
    notes = (note for node in network.nodes.values() for _, note in node.notes)
    return [note.kind for note in notes if note.kind in ("suspected", "down", "never-heard", "indirect")]


def paths_used(network: Network, sender: str, receiver: str, seconds: float) -> set[str]:
    network.paths.clear()
    network.run(seconds)
    return {path for one, other, path in network.paths if (one, other) == (sender, receiver)}


def on_a_lan(seed: int = 1) -> Network:
    network = Network("abc", seed=seed)
    network.link("abc", "abc", Transport.TCP)
    network.run(10)
    return network


def behind_proxies(seed: int = 1) -> Network:
    """Make a gateway `a` and two nodes that reach each other through it and announce the same loopback address."""
    network = Network("abc", seed=seed, addresses=dict.fromkeys("bc", "127.0.0.1:6700"))
    network.datagrams = False
    network.link_delay_s = 0.15
    network.link("a", "bc", Transport.WEBSOCKET)
    network.link("b", "c", Transport.RELAY)
    return network


@pytest.mark.parametrize("seed", SEEDS)
def test_ten_minutes_without_udp_raise_no_alarm_and_send_no_datagram(seed: int) -> None:
    network = behind_proxies(seed)
    network.run(600)
    assert network.all_alive()
    assert alarms(network) == []
    assert {path for _, _, path in network.paths} == {LINK}


@pytest.mark.parametrize("seed", SEEDS)
def test_a_death_is_detected_over_links(seed: int) -> None:
    network = behind_proxies(seed)
    network.run(20)
    network.kill("c")
    assert network.run_until(lambda: network.all_see("c", MemberState.DOWN), within=30) < 10
    network.start("c")
    network.run_until(network.all_alive, within=5)


@pytest.mark.parametrize("seed", SEEDS)
def test_tcp_links_carry_gossip_where_udp_never_passes(seed: int) -> None:
    network = Network("abcde", seed=seed)
    network.datagrams = False
    network.link("abcde", "abcde", Transport.TCP)
    network.run(150)
    assert network.all_alive()
    assert alarms(network) == []


def test_a_lan_uses_datagrams_alone() -> None:
    assert paths_used(on_a_lan(), "a", "b", 30) == {"b:1"}


@pytest.mark.parametrize("seed", SEEDS)
def test_gossip_moves_to_the_link_when_udp_stops_and_returns_a_minute_after_the_loss(seed: int) -> None:
    network = on_a_lan(seed)
    network.datagrams = False
    network.run(10)
    network.datagrams = True
    assert LINK in paths_used(network, "a", "b", 10)
    network.run(LOSS_TTL_S)
    assert paths_used(network, "a", "b", 30) == {"b:1"}
    assert alarms(network) == []


def test_an_answer_takes_the_path_of_its_packet() -> None:
    network = on_a_lan()
    network.nodes["a"].swim._members[id_of("b")].acks_datagrams = False
    network.nodes["a"].swim._members[id_of("b")].datagram_lost_at = network.now
    assert paths_used(network, "b", "a", 10) == {"a:1", LINK}
    assert paths_used(network, "b", "c", 10) == {"c:1"}


@pytest.mark.parametrize("seed", SEEDS)
def test_a_relay_that_replaces_a_failed_direct_path_is_reported_until_the_path_heals(seed: int) -> None:
    network = on_a_lan(seed)
    network.cut("a", "b")
    network.link("a", "b", Transport.RELAY)
    network.run(30)
    assert network.nodes["a"].swim.view()[id_of("b")].is_indirect
    network.heal()
    network.run_until(lambda: not network.nodes["a"].swim.view()[id_of("b")].is_indirect, within=3)
    assert not network.events_of("c", MemberSuspected)


@pytest.mark.parametrize(
    ("own", "other", "is_used"),
    [
        ("127.0.0.1:6700", "127.0.0.1:6701", True),
        ("127.0.0.1:6700", "127.0.0.1:6700", False),
        ("192.168.1.2:6700", "192.168.1.2:6700", False),
        ("192.168.1.2:6700", "192.168.1.3:6700", True),
        ("192.168.1.2:6700", "127.0.0.1:6700", False),
        ("192.168.1.2:6700", "203.0.113.7:6700", True),
        ("203.0.113.7:6700", "192.168.1.3:6700", False),
        ("203.0.113.7:6700", "localhost:6700", False),
        ("192.168.1.2:6700", "wss://example.org", False),
    ],
)
def test_datagrams_go_only_to_addresses_that_can_be_the_members(own: str, other: str, is_used: bool) -> None:
    network = Network("ab", addresses={"a": own, "b": other})
    network.link("a", "b", Transport.TCP)
    assert paths_used(network, "a", "b", 10) == ({LINK, other} if is_used else {LINK})
    assert network.all_alive()


def test_a_private_address_on_another_network_stays_unused_when_the_link_ends() -> None:
    network = Network("ab", addresses={"a": "192.168.1.2:6700", "b": "192.168.1.3:6700"})
    network.link("a", "b", Transport.RELAY)
    network.run(5)
    network.transports.clear()
    assert paths_used(network, "a", "b", 20) == set()


@pytest.mark.parametrize(
    ("address", "scope"),
    [("[::1]:1", Scope.LOOPBACK), ("[fd00::1]:1", Scope.PRIVATE), ("a.example:1", Scope.NAME), ("a:0", Scope.NONE)],
)
def test_the_scope_of_an_address(address: str, scope: Scope) -> None:
    assert scope_of(address) is scope
