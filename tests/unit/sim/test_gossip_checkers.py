"""The checkers of gossip notice what they are for, and nothing else."""

from __future__ import annotations

from dataclasses import replace
from math import inf

import pytest

from gossip.encryption import DatagramCipher, GossipKey, KeyRing
from gossip.messages import CLAIM_DOMAIN, Claim, ClaimBody, NodeStatus, signed_bytes
from mesh.errors import ProtocolError
from tests.sim.checkers.gossip_order import ALIVE, DEAD, SUSPECT, GossipOrder
from tests.sim.checkers.gossip_signatures import Said
from tests.sim.checkers.openings import Forged, Openings
from tests.sim.checkers.violation import Violation
from tests.sim.identities import node_id
from tests.sim.network import CALM, Network
from tests.sim.options import draw
from tests.sim.world import World

RING = KeyRing((GossipKey(1, bytes(32)),))


def a_seal(name: str) -> DatagramCipher:
    return DatagramCipher(RING, me=node_id(name), boot_counter=1, boot_nonce=name.encode(), is_member=lambda node: True)


def test_going_back_on_a_member_is_a_violation() -> None:
    order = GossipOrder("a")
    order.told(0.0, "b", 1, SUSPECT)
    order.told(0.0, "b", 2, ALIVE)
    with pytest.raises(Violation, match="went back"):
        order.told(0.0, "b", 1, DEAD)


def test_missing_somebody_who_said_that_it_goes_is_a_violation_until_its_time() -> None:
    order = GossipOrder("a")
    order.excused("away", 1, 10.0)
    order.excused("left", 1, inf)
    order.told(10.0, "away", 1, SUSPECT)
    with pytest.raises(Violation, match="a misses left"):
        order.told(1e9, "left", 1, DEAD)
    order.told(1e9, "left", 2, SUSPECT)


def test_believing_what_was_never_signed_is_a_violation() -> None:
    said = Said()
    body = ClaimBody(node_id("n1"), 5, NodeStatus.HERE, 0, "n1:1")
    claim = Claim(body, said.signer("n1")(CLAIM_DOMAIN, signed_bytes(body)))
    said.check_claim("n2", claim)
    with pytest.raises(Violation, match="never signed"):
        said.check_claim("n2", replace(claim, body=replace(body, incarnation=6)))


def test_a_datagram_opens_once_and_what_nobody_sealed_never() -> None:
    sender, openings = a_seal("n1"), Openings("n2", a_seal("n2"))
    datagram = sender.encrypt(0.0, b"hello")
    with pytest.raises(ProtocolError):
        openings.open(0.0, Forged(datagram[:-1]))
    assert openings.open(0.0, datagram) == (node_id("n1"), b"hello")
    with pytest.raises(ProtocolError):
        openings.open(0.0, datagram)
    with pytest.raises(Violation, match="nobody sealed"):
        openings.open(0.0, Forged(sender.encrypt(0.0, b"as if it were forged")))
    forgetful = Openings("n3", a_seal("n3"))
    forgetful.open(0.0, datagram)
    forgetful._seal.keep_only(frozenset())
    with pytest.raises(Violation, match="twice"):
        forgetful.open(0.0, datagram)


def test_an_address_belongs_to_whoever_has_it_now() -> None:
    world = World(draw(1), ["n1", "n2"], lambda world, host: pytest.fail("nobody starts"))
    network: Network = world.network
    network.options = CALM
    assert network.node_at("n1") == "n1"
    network.move("n1", "n1-1")
    assert (network.node_at("n1"), network.node_at("n1-1"), network.address_of("n1")) == (None, "n1", "n1-1")
    network.move("n2", "n1")
    assert (network.node_at("n1"), network.node_at("n2")) == ("n2", None)
