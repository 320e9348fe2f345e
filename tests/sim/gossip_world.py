"""A discrete-event simulation of many gossip members, running either freecloud's protocol or plain SWIM.

A stalled ("held up") member models a CPU-starved machine, as in the paper: its timers run, but its incoming and
outgoing messages are delayed.

Source: Dadgar, Phillips and Currey, "Lifeguard: Local Health Awareness for More Accurate Failure Detection" (2018) §V.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import lru_cache
from math import inf

from gossip.encryption import ENCRYPTION_OVERHEAD_BYTES
from gossip.events import MemberDown
from gossip.members import MemberState
from gossip.messages import GOSSIP, Claim, Packet, RecordAdvert, Update, WirePacket
from gossip.outbox import Exchange
from gossip.packet_builder import PacketBuilder
from gossip.profiles import LAN, Profile
from gossip.swim import Swim
from mesh.names import NodeId

DELAY_S = (0.0002, 0.002)
EXCHANGE_S = 10.0
"""How long somebody waits for a push-pull with a member that does not answer."""

PLAIN = Profile(
    name="plain",  # memberlist's DefaultLANConfig, as far as it has the same constants
    probe_interval_s=1.0,
    probe_timeout_s=0.5,
    urgent_round_s=0.75,
    suspicion_factor=4.0,
    suspicion_max_factor=1.0,
    gossip_interval_s=0.2,
    gossip_fanout=3,
    push_pull_interval_s=30.0,
    lost_probe_interval_s=30.0,
    unknown_down_s=inf,
    gauge_interval_s=10.0,
    awareness_start=0,
    lag_s=inf,
)


class PlainPostman(PacketBuilder):
    """Does not tell the accused first (no buddy system)."""

    def _fill(self, body: object, first: tuple[bytes, ...]) -> bytes:
        others = tuple(raw for raw in first if isinstance(update_of(raw), Claim | RecordAdvert))
        return super()._fill(body, others)  # type: ignore[arg-type]


def without_lifeguard(swim: Swim) -> None:
    """Leave plain SWIM: no local health, no buddy system, nobody looks into another's suspicion, and who hears nobody
    does not doubt itself; the profile does the rest (a suspicion that nothing shortens)."""
    swim._awareness._limit = swim._awareness._score = 0
    swim._packet_builder.__class__ = PlainPostman
    swim._prober.check_suspect = lambda now, member: None  # type: ignore[method-assign]
    swim._suspicion_handler._heard_at = inf
    swim._suspicion_handler.note_contact = lambda now: None  # type: ignore[method-assign]


@lru_cache(maxsize=4096)
def update_of(raw: bytes) -> Update:
    """An update out of a packet; the same travels a thousand times."""
    update: Update = GOSSIP.decode(raw)  # type: ignore[assignment]
    return update


@dataclass(slots=True)
class Node:
    """One member: its machine, and what waits while it is held up."""

    node_id: NodeId
    swim: Swim
    up: bool = True
    held_until: float = -inf
    wake_at: float = inf
    waiting_in: list[tuple[Node, bytes]] = field(default_factory=list)
    waiting_out: list[tuple[Node, bytes]] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Death:
    """A member was taken for dead by another."""

    at: float
    seen_by: NodeId
    node_id: NodeId
    incarnation: int


class World:
    """A mesh of members that know each other.

    Args:
        plain: Without Lifeguard.
    """

    def __init__(self, count: int, seed: int, *, plain: bool) -> None:
        self.now = 0.0
        self.deaths: list[Death] = []
        self.bytes_sent = 0
        self._rng = random.Random(seed)
        self._heap: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        profile = PLAIN if plain else LAN
        self.nodes = [self._node(number, profile, plain=plain) for number in range(count)]
        self._by_id = {node.node_id: node for node in self.nodes}
        self._introduce()

    def _node(self, number: int, profile: Profile, *, plain: bool) -> Node:
        node_id = NodeId(f"n{number:025d}")
        rng = random.Random(self._rng.random())
        swim = Swim(
            node_id,
            profile,
            address=f"{number}:1",
            boot_counter=1,
            boot_nonce=bytes(8),
            sign=lambda domain, message: node_id.encode().ljust(64, b"."),  # nobody lies here, and keys would cost
            verify=lambda key, domain, message, signature: True,
            rng=rng,
            now=0.0,
        )
        if plain:
            without_lifeguard(swim)
        return Node(node_id, swim)

    def _introduce(self) -> None:
        """As after a while: everybody has heard of everybody."""
        members = {node.node_id: node.node_id.encode().ljust(32, b".") for node in self.nodes}
        for node in self.nodes:
            node.swim.set_members(0.0, members)
            node.swim._prober._early_pings.clear()
        first = self.nodes[0]
        for node in self.nodes[1:] * 2:
            self._converse(node, first, Exchange(first.node_id, ()))
        for node in self.nodes:
            node.swim.take_output()
            node.swim._dissemination._broadcasts.clear()
            node.swim.tick(0.0)
            self._carry_out(node)
        self.bytes_sent = 0

    # What happens to members.

    def kill(self, node: Node) -> None:
        node.up = False

    def hold_up(self, node: Node, seconds: float) -> None:
        """Nothing that it sends or is sent gets through for so long."""
        node.held_until = self.now + seconds
        self._at(node.held_until, lambda: self._let_go(node))

    def _let_go(self, node: Node) -> None:
        leaving, node.waiting_out = node.waiting_out, []
        for target, payload in leaving:
            self._send(node, target, payload)
        arrived, node.waiting_in = node.waiting_in, []
        for sender, payload in arrived:
            self._receive(node, sender, payload)

    # Time.

    def run(self, seconds: float) -> None:
        """Let everything due within so many seconds happen, in order."""
        end = self.now + seconds
        while self._heap and self._heap[0][0] <= end:
            self.now, _, action = heapq.heappop(self._heap)
            action()
        self.now = end

    def run_until(self, reached: Callable[[], bool], *, within: float) -> float:
        """How long it took; infinite when it did not happen."""
        began = self.now
        while not reached():
            if self.now - began > within:
                return inf
            self.run(0.01)
        return self.now - began

    def after(self, seconds: float, action: Callable[[], None]) -> None:
        """Do something later."""
        self._at(self.now + seconds, action)

    def _at(self, moment: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._heap, (moment, next(self._order), action))

    def _soon(self, action: Callable[[], None]) -> None:
        self._at(self.now + self._rng.uniform(*DELAY_S), action)

    # Members at work.

    def _wake(self, node: Node, moment: float) -> None:
        if node.wake_at == moment and node.up:
            node.wake_at = inf
            node.swim.tick(self.now)
            self._carry_out(node)

    def _carry_out(self, node: Node) -> None:
        output = node.swim.take_output()
        for event in output.events:
            if isinstance(event, MemberDown):
                self.deaths.append(Death(self.now, node.node_id, event.node_id, event.incarnation))
        for send in output.sends:
            target = self._by_id[send.to]
            if node.held_until > self.now:
                node.waiting_out.append((target, send.payload))
            else:
                self._send(node, target, send.payload)
        for probe in output.stream_probes:
            if self._passes(node, self._by_id[probe.target]):
                self._soon(lambda sequence=probe.sequence: self._stream_answer(node, sequence))  # type: ignore[misc]
        for exchange in output.exchanges:
            peer = self._by_id[exchange.peer]
            if self._passes(node, peer):
                self._soon(lambda p=peer, e=exchange: self._exchange(node, p, e))  # type: ignore[misc]
            else:
                self._at(self.now + EXCHANGE_S, lambda p=peer: self._exchange_failed(node, p))  # type: ignore[misc]
        deadline = max(self.now, node.swim.next_deadline())
        if deadline < node.wake_at:
            node.wake_at = deadline
            self._at(deadline, lambda: self._wake(node, deadline))

    def _passes(self, node: Node, peer: Node) -> bool:
        return node.up and peer.up and node.held_until <= self.now and peer.held_until <= self.now

    def _send(self, node: Node, target: Node, payload: bytes) -> None:
        self.bytes_sent += len(payload) + ENCRYPTION_OVERHEAD_BYTES
        self._soon(lambda: self._receive(target, node, payload))

    def _receive(self, node: Node, sender: Node, payload: bytes) -> None:
        if not node.up:
            return
        if node.held_until > self.now:
            node.waiting_in.append((sender, payload))
            return
        wire = GOSSIP.decode(payload, WirePacket)
        updates = tuple(map(update_of, wire.updates))
        packet = Packet(wire.incarnation, wire.record_boot, wire.record_version, wire.body, updates)
        node.swim.receive(self.now, sender.node_id, packet)
        self._carry_out(node)

    def _stream_answer(self, node: Node, sequence: int) -> None:
        node.swim.receive_stream_result(self.now, sequence, alive=True)
        self._carry_out(node)

    def _exchange(self, node: Node, peer: Node, exchange: Exchange) -> None:
        self._converse(node, peer, exchange)
        node.swim.exchange_finished(self.now, peer.node_id, complete=True)
        self._carry_out(node)
        self._carry_out(peer)

    def _exchange_failed(self, node: Node, peer: Node) -> None:
        node.swim.exchange_finished(self.now, peer.node_id, complete=False)
        self._carry_out(node)

    def _converse(self, node: Node, peer: Node, exchange: Exchange) -> None:
        conversation = node.swim.begin_exchange(self.now, exchange)
        while (request := conversation.request) is not None:
            reply = peer.swim.handle_push_pull(self.now, request)
            self.bytes_sent += len(GOSSIP.encode(request)) + len(GOSSIP.encode(reply))
            node.swim.receive_reply(self.now, conversation, reply)

    def seen_down(self, node: Node) -> int:
        """How many living members take this one for dead."""
        return sum(other.up and other.swim.state_of(node.node_id) is MemberState.DOWN for other in self.nodes)
