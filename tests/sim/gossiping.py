"""The gossip half of a simulated node: the real `Swim` and `DatagramCipher`, with the world for a socket.

What `gossip/service.py` does with trio is done here with the agenda, act for act: open, decode, receive; tick; send,
probe over the link, carry on a push-pull conversation.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from functools import lru_cache
from math import inf

from nacl.exceptions import BadSignatureError
from nacl.signing import VerifyKey

from gossip.anti_entropy import PushPullInitiator
from gossip.encryption import DatagramCipher, KeyRing
from gossip.events import RecordChanged
from gossip.messages import PushPull, PushPullReply, StreamAnswer, StreamProbe, decode_packet
from gossip.outbox import Exchange, Output, ProbeByStream, Send
from gossip.profiles import LAN, WAN, Profile
from gossip.record import NodeRecord
from gossip.swim import Swim
from mesh.errors import ExhaustedError, FailedError, ProtocolError, UpgradeNeeded
from mesh.names import NodeId
from tests.sim.checkers.gossip_signatures import Said
from tests.sim.checkers.openings import Openings
from tests.sim.gossip_witness import GossipWitness
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.options import Options
from tests.sim.rpc import Rpc
from tests.sim.world import World

CALL_S = 3.0
LINK_CHECK_S = 5.0
"""How often it is looked whether a link is missing that a small mesh wants."""


@lru_cache(maxsize=65_536)
def verify(public_key: bytes, domain: bytes, message: bytes, signature: bytes) -> bool:
    """Ed25519, remembered: the same claim is checked by everyone."""
    try:
        VerifyKey(public_key).verify(domain + message, signature)
    except BadSignatureError, ValueError:  # a malformed key is a no, as in mesh.identity
        return False
    return True


def profile_of(options: Options, node: str) -> Profile:
    """Return the seed's constants as a profile, or the product's own for a patient node."""
    if node in options.patient_nodes:
        return WAN
    constants = options.constants
    return Profile(
        name="sim",
        probe_interval_s=constants.probe_interval_s,
        probe_timeout_s=min(constants.probe_timeout_s, constants.probe_interval_s / 2),
        urgent_round_s=constants.probe_interval_s * 0.75,
        suspicion_factor=LAN.suspicion_factor,
        suspicion_max_factor=LAN.suspicion_max_factor,
        gossip_interval_s=LAN.gossip_interval_s,
        gossip_fanout=LAN.gossip_fanout,
        push_pull_interval_s=constants.push_pull_interval_s,
        lost_probe_interval_s=constants.probe_interval_s * 2,
        unknown_down_s=LAN.unknown_down_s,
        gauge_interval_s=LAN.gauge_interval_s,
        awareness_start=LAN.awareness_start,
    )


def address_of(world: World, name: str) -> str:
    """Where datagrams reach this node now."""
    return f"{world.network.address_of(name)}:6700"


class Gossiping:
    """One life's membership protocol.

    Args:
        names: Of every node id that may occur, for the addresses and the trace.
        boot_counter, boot_nonce: Of this start.
        said: Takes note of what is signed.
    """

    machine = Swim

    def __init__(
        self,
        world: World,
        host: Host,
        rpc: Rpc,
        names: Mapping[NodeId, str],
        boot_counter: int,
        boot_nonce: bytes,
        said: Said,
    ) -> None:
        self._world, self._host, self._rpc, self._names = world, host, rpc, names
        self._linked: dict[str, float] = {}  # when each peer with a link was last heard over it
        me = node_id(host.name)
        self.swim = self.machine(
            me,
            profile_of(world.options, host.name),
            address=address_of(world, host.name),
            boot_counter=boot_counter,
            boot_nonce=boot_nonce,
            sign=said.signer(host.name),
            verify=verify,
            rng=random.Random(f"{world.options.seed}:swim:{host.name}:{host.lives}"),
            now=host.clock.monotonic(),
            silent_s=self._silent_s,
        )
        self._seal = DatagramCipher(
            KeyRing(()), me=me, boot_counter=boot_counter, boot_nonce=boot_nonce, is_member=self.swim.is_member
        )
        self._openings = Openings(host.name, self._seal)
        self._witness = GossipWitness(world, host, self.swim, profile_of(world.options, host.name), names, said)
        self.due = self.swim.next_deadline()  # as of the last `perform`
        self.changed: Callable[[], None] = lambda: None  # called at every event
        self.answers: Callable[[PushPull, PushPullReply], PushPullReply] | None = None  # instead of the honest ones
        self._told: Callable[[], None] | None = None
        self._is_still = False
        self._links_at = host.clock.monotonic() + LINK_CHECK_S * host.rng.random()
        rpc.register("gossip.stream-probe", self._serve_probe)
        rpc.register("gossip.push-pull", self._serve_push_pull)

    def set_members(self, keys: Mapping[NodeId, bytes]) -> None:
        """Only these exist, as the ledger says."""
        now = self._host.clock.monotonic()
        self.swim.set_members(now, keys)
        self._seal.keep_only(frozenset(keys))
        self._witness.keep_only(frozenset(keys))
        for known in sorted(keys):
            if known in self._names:
                self.swim.set_addresses(now, known, (f"{self._names[known]}:6700",))
        self.perform()

    def set_starts(self, starts: Mapping[NodeId, tuple[int, bytes]]) -> None:
        """The start of each member that the ledger names."""
        self._seal.set_boots(starts)

    def set_keyring(self, ring: KeyRing) -> None:
        """The mesh's keys as they are shared with this node."""
        self._seal.set_ring(self._host.clock.monotonic(), ring)

    def publish(self, record: NodeRecord) -> None:
        """What this node says of itself now; of one that is too large the last one stands."""
        try:
            self.swim.publish(self._host.clock.monotonic(), record)
        except ExhaustedError as error:
            self._world.note(self._host.name, "record", error.stable_code)
        self.perform()

    def receive(self, datagram: bytes) -> None:
        """A datagram came out of the socket."""
        if self._is_still:
            return
        now = self._host.clock.monotonic()
        try:
            sender, payload = self._openings.open(now, datagram)
            packet = decode_packet(payload)
        except ProtocolError, UpgradeNeeded:
            return
        self.swim.receive(now, sender, packet, source=address_of(self._world, self._names[sender]))
        self.perform()

    def link_used(self, peer: str) -> None:
        """Something came over the link with this peer; the first thing says that there is one."""
        is_new = peer not in self._linked
        now = self._linked[peer] = self._host.clock.monotonic()
        if is_new:
            self.swim.peer_link_opened(now, node_id(peer))
            self.perform()

    def _silent_s(self, peer: NodeId) -> float:
        return self._host.clock.monotonic() - self._linked.get(self._names.get(peer, ""), -inf)

    def link_closed(self, peer: str) -> None:
        self._linked.pop(peer, None)
        self.swim.peer_link_closed(self._host.clock.monotonic(), node_id(peer))
        self.perform()

    def part(self, until_ms: int | None, told: Callable[[], None]) -> None:
        """Say goodbye, or be away until then by this node's clock; `told` is called once others have heard it."""
        now, wall_ms = self._host.clock.monotonic(), self._host.clock.wall_ms()
        self.swim.set_wall_clock(now, wall_ms)
        if until_ms is None:
            self.swim.leave(now)
        else:
            self.swim.announce_away(now, until_ms)
        self._told = told
        self.perform()

    def tell_stories(self) -> None:
        """What `nodes why` would show of everyone, against what `nodes` shows."""
        self._witness.check_stories()

    def wake(self) -> None:
        now = self._host.clock.monotonic()
        self.swim.set_wall_clock(now, self._host.clock.wall_ms())
        if now >= self._links_at:
            self._links_at = now + LINK_CHECK_S * (0.5 + self._host.rng.random())
            self.swim.request_links(now, [node_id(peer) for peer in self._linked])
        self.swim.tick(now)
        self.perform(at_a_timer=True)

    def states(self) -> dict[str, str]:
        """Each other node's state as this one sees it, by name; members without a machine are left out."""
        me = node_id(self._host.name)
        return {
            self._names[view.node_id]: view.state.value
            for view in self.swim.view().values()
            if view.node_id != me and view.node_id in self._names
        }

    def keep_still(self) -> None:
        """Claim nothing for the time being."""
        self._is_still, self.due = True, inf

    def speak(self) -> None:
        """This start is the one that counts."""
        if self._is_still:
            self._is_still = False
            self.perform()

    def perform(self, *, at_a_timer: bool = False) -> None:
        """Carry out what the machine wants; what it says at a timer is its own finding, not what it heard."""
        if self._is_still:
            self.due = inf
            return
        output: Output = self.swim.take_output()
        for send in output.sends:
            self._send(send)
        for probe in output.stream_probes:
            self._probe(probe)
        for exchange in output.exchanges:
            self._converse(exchange)
        if output.notes or output.events:
            self._witness.see(output, at_a_timer=at_a_timer)
        for event in output.events:
            self.changed()
            if isinstance(event, RecordChanged):
                self._call_at(event.node_id)
        if self._told is not None and self.swim.is_status_broadcast:
            told, self._told = self._told, None
            self._world.later(self._host, 0.0, told)
        self.due = self.swim.next_deadline()

    def _call_at(self, subject: NodeId) -> None:
        """Its record says where it is."""
        record = self.swim.view()[subject].record
        if record is not None:
            self.swim.set_addresses(self._host.clock.monotonic(), subject, record.mesh_addresses)

    def _send(self, send: Send) -> None:
        now = self._host.clock.monotonic()
        try:
            datagram = self._seal.encrypt(now, send.payload)
        except FailedError:  # no key yet: the ledger brings one
            self.swim.send_failed(now, send.to)
            return
        self._launch(send.address.partition(":")[0], datagram)

    def send_datagram(self, address: str, payload: bytes) -> None:
        """Seal whatever this is, and send it there: what a member could do that is not as it should be."""
        try:
            self._launch(address, self._seal.encrypt(self._host.clock.monotonic(), payload))
        except FailedError:
            return

    def _launch(self, address: str, datagram: bytes) -> None:
        target = self._world.network.node_at(address)
        if target in self._world.hosts:
            self._world.network.send(self._host.name, target, datagram)

    def _probe(self, probe: ProbeByStream) -> None:
        def answered(response: object | None) -> None:
            alive = isinstance(response, StreamAnswer)
            self.swim.receive_stream_result(self._host.clock.monotonic(), probe.sequence, alive=alive)
            self.perform()

        timeout_s = max(0.0, probe.deadline - self._host.clock.monotonic())
        if probe.target in self._names:
            request = StreamProbe(probe.sequence)
            self._rpc.call(self._names[probe.target], "gossip.stream-probe", request, timeout_s, answered)
        else:
            answered(None)

    def _serve_probe(self, source: str, request: object, answer: object) -> None:
        assert isinstance(request, StreamProbe) and callable(answer)
        if self._is_still:
            return
        answer(StreamAnswer(request.sequence, self.swim.incarnation))

    def _converse(self, exchange: Exchange) -> None:
        conversation = self.swim.begin_exchange(self._host.clock.monotonic(), exchange)
        self._ask_next(exchange.peer, conversation)

    def ask(self, peer: NodeId, request: PushPull, answered: Callable[[object | None], None]) -> None:
        """One call of a push-pull, whatever it is."""
        self._rpc.call(self._names[peer], "gossip.push-pull", request, CALL_S, answered)

    def _ask_next(self, peer: NodeId, conversation: PushPullInitiator) -> None:
        now = self._host.clock.monotonic()
        request = conversation.request
        if request is None or peer not in self._names:
            self.swim.exchange_finished(now, peer, complete=request is None)
            return

        def answered(reply: object | None) -> None:
            when = self._host.clock.monotonic()
            if isinstance(reply, PushPullReply):
                try:
                    self.swim.receive_reply(when, conversation, reply)
                except ProtocolError:
                    self.swim.exchange_finished(when, peer, complete=False)
                else:
                    self._ask_next(peer, conversation)
            else:
                self.swim.exchange_finished(when, peer, complete=False)
            self.perform()

        self.ask(peer, request, answered)

    def _serve_push_pull(self, source: str, request: object, answer: object) -> None:
        assert isinstance(request, PushPull) and callable(answer)
        if self._is_still:
            return
        reply = self.swim.handle_push_pull(self._host.clock.monotonic(), request)
        answer(reply if self.answers is None else self.answers(request, reply))
        self.perform()
