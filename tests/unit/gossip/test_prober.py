"""Whom a node pings whose links speak for others."""

from __future__ import annotations

import random
from collections import Counter
from math import inf

import pytest

from gossip.messages import Ack, Packet, Ping, Rumour, decode_packet, first_incarnation
from gossip.prober import DATAGRAM_INTERVAL_S_MAX
from gossip.profiles import LAN
from gossip.swim import Swim
from mesh.names import NodeId
from tests.unit.gossip.network import id_of, public_key, sign_as, verify
from tests.unit.gossip.statements import a_claim

START = first_incarnation(1)


class Watched:
    """Node a among b, c, d and e, who answer every ping; how long the link to each has been silent is told to it."""

    def __init__(self) -> None:
        self.now = 0.0
        self.silent_s: dict[NodeId, float] = {}
        self.pinged: Counter[NodeId] = Counter()
        self.swim = Swim(
            id_of("a"), LAN, address="a:1", boot_counter=1, boot_nonce=b"", sign=sign_as("a"), verify=verify,
            rng=random.Random(3), now=0.0, silent_s=lambda peer: self.silent_s.get(peer, inf),
        )  # fmt: skip
        self.swim.set_members(0.0, {id_of(name): public_key(name) for name in "abcde"})
        self.swim.tick(0.0)
        for name in "bcde":
            packet = Packet(START, 1, 0, Rumour(), (a_claim(name, START),))
            self.swim.receive(0.0, id_of(name), packet, source=f"{name}:1")

    def run(self, seconds: float) -> Counter[NodeId]:
        """Let so much time pass; returns how often each was pinged in it."""
        self.pinged.clear()
        end = self.now + seconds
        while self.swim.next_deadline() <= end:
            self.now = max(self.now, self.swim.next_deadline())
            self.swim.tick(self.now)
            for send in self.swim.take_output().sends:
                body = decode_packet(send.payload).body
                if isinstance(body, Ping):
                    self.pinged[send.to] += 1
                    packet = Packet(START, 1, 0, Ack(body.sequence), ())
                    self.swim.receive(self.now, send.to, packet, source=send.address)
        self.now = end
        return Counter(self.pinged)


def test_who_speaks_over_its_link_is_pinged_only_to_keep_the_way_of_datagrams() -> None:
    mesh = Watched()
    mesh.run(10)
    mesh.silent_s[id_of("b")] = 0.6
    pinged = mesh.run(120)
    assert 120 / (DATAGRAM_INTERVAL_S_MAX + 2 * 4) - 1 <= pinged[id_of("b")] <= 120 / DATAGRAM_INTERVAL_S_MAX
    assert min(pinged[id_of(name)] for name in "cde") >= 25


def test_whose_link_falls_silent_is_pinged_at_its_next_turn() -> None:
    mesh = Watched()
    mesh.run(10)
    mesh.silent_s = {id_of(name): 0.6 for name in "bcde"}
    mesh.run(30)
    mesh.silent_s[id_of("b")] = LAN.probe_interval_s
    assert mesh.run(2 * 4)[id_of("b")] >= 1


def test_who_hears_its_links_alone_is_not_deaf() -> None:
    """Else a death that one of them found would have to wait."""
    mesh = Watched()
    mesh.run(10)
    mesh.silent_s = {id_of(name): 0.6 for name in "bcde"}
    mesh.run(9)
    assert mesh.swim._suspicion_handler._isolated_until == -inf


@pytest.mark.parametrize("is_spoken_to", [False, True])
def test_who_gets_no_datagram_accuses_the_silent_if_a_link_speaks(is_spoken_to: bool) -> None:
    """Else it took itself for cut off, for a minute (seed 1003016)."""
    mesh = Watched()
    mesh.run(10)
    mesh.swim._awareness.apply_delta(+8)
    mesh.silent_s = {id_of("b"): 0.1} if is_spoken_to else {}
    while (now := mesh.swim.next_deadline()) < 45:
        mesh.swim.tick(now)
        mesh.swim.take_output()
    states = {mesh.swim.view()[id_of(name)].state.value for name in "cde"}
    assert (states != {"alive"}) == is_spoken_to


def test_who_doubts_itself_trusts_no_link() -> None:
    pinged: list[int] = []
    for doubt in (0, 3):
        mesh = Watched()
        mesh.run(10)
        mesh.silent_s = {id_of(name): 0.6 for name in "bcde"}
        mesh.swim._awareness.apply_delta(doubt)
        pinged.append(sum(mesh.run(6).values()))
    assert pinged[0] == 0
    assert pinged[1] == 3
