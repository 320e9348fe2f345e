"""Runs the `Swim` state machine on trio: feeds it packets, link events and time, and performs its effects.

The loop is in `mesh.loop.driver`, and this module makes no protocol decisions. TCP fallback probes and push-pull
exchanges run as separate tasks, so that a slow peer never delays a probe.
"""

from __future__ import annotations

import random
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from math import inf

import trio

from gossip.datagrams import Datagrams, DatagramStatistics
from gossip.encryption import CipherStatistics, DatagramCipher, KeyRing
from gossip.events import GossipEvent, HeardAt, History, MemberAlive, Observation
from gossip.link_packets import LINK_PACKET, send_on_link
from gossip.messages import GOSSIP, LinkPacket, PushPull, PushPullReply, StreamAnswer, StreamProbe, decode_packet
from gossip.outbox import Exchange, Output, ProbeByStream, Send
from gossip.profiles import FULL_MESH_MEMBERS_MAX, LAN, Profile
from gossip.record import NodeRecord
from gossip.routes import LINK
from gossip.stream_probe import STREAM_PROBE
from gossip.swim import Swim
from gossip.view import MemberView, SwimStatistics
from gossip.watchers import Watchers
from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError, ProtocolError, UpgradeNeeded
from mesh.loop.driver import Driver
from mesh.loop.sleep import sleep_on_grid
from mesh.names import NodeId, Role
from mesh.peers.peers import LinkClosed, LinkOpened, LinksLagged, Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.security.identity import Identity, verify_signature

PUSH_PULL = Method(
    "gossip.push-pull", PushPull, PushPullReply, GOSSIP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)

EXCHANGES_MAX = 8
"""Maximum concurrent push-pull exchanges. memberlist allows 128, each with the full state; ours are short."""

STREAM_PROBES_MAX = 64

EXCHANGE_CALL_S = 5.0
"""Timeout for one push-pull RPC. The messages are small, and a slow peer is retried later."""

LINK_CHECK_S = 5.0
"""Mean interval between checks for missing connections in a small, fully connected mesh."""


@dataclass(frozen=True, slots=True)
class GossipConfig:
    """The settings of a node's gossip service.

    Args:
        address: host:port where the other members' datagrams reach this node.
        profile: This node's intervals and timeouts. Other members may use another profile.
        exchanges_max: Maximum concurrent push-pull exchanges started by this node.
    """

    address: str
    profile: Profile = LAN
    exchanges_max: int = EXCHANGES_MAX


@dataclass(frozen=True, slots=True)
class GossipStatistics:
    swim: SwimStatistics
    cipher: CipherStatistics
    datagrams: DatagramStatistics
    undecodable: int
    exchanges: int
    exchanges_failed: int
    exchanges_deferred: int  # skipped because of `exchanges_max`
    refutations: int  # accusations that this node refuted


class _WallClockedSwim:
    """Gives SWIM the wall time before each tick, so that it detects a system suspend before declaring members dead."""

    def __init__(self, swim: Swim, clock: Callable[[], int]) -> None:
        self.next_deadline = swim.next_deadline
        self.take_output = swim.take_output
        self._swim = swim
        self._clock = clock

    def tick(self, now: float) -> None:
        self._swim.set_wall_clock(now, self._clock())
        self._swim.tick(now)


class Gossip:
    """The gossip service: tracks the liveness and metadata records of all members, and publishes this node's own.

    Construct it inside trio. `register` adds its RPC handlers, and `run` serves. All other methods may be called before
    `run`, and from any task.

    Args:
        identity: Signs this node's alive messages and records.
        boot_counter: This boot's number, already on disk.
        boot_nonce: Random bytes chosen at this boot.
        keyring: The mesh's gossip keys, newest first; empty if this node has received none yet.
        peers: The connections to other nodes.
        clock: Returns the wall time in milliseconds, for display and for planned absences.
    """

    def __init__(
        self,
        config: GossipConfig,
        identity: Identity,
        *,
        boot_counter: int,
        boot_nonce: bytes,
        keyring: KeyRing,
        peers: Peers,
        rng: random.Random,
        clock: Callable[[], int],
    ) -> None:
        self._peers = peers
        self._exchanges_max = config.exchanges_max
        self._rng = rng
        self._clock = clock
        self._me = identity.node_id
        self._swim = Swim(
            identity.node_id,
            config.profile,
            address=config.address,
            boot_counter=boot_counter,
            boot_nonce=boot_nonce,
            sign=identity.sign,
            verify=verify_signature,
            rng=rng,
            now=trio.current_time(),
            silent_s=peers.direct_silent_s,
            transport_of=peers.transport_of,
            is_metered=peers.is_metered_relay,
        )
        self._cipher = DatagramCipher(
            keyring,
            me=identity.node_id,
            boot_counter=boot_counter,
            boot_nonce=boot_nonce,
            is_member=self._swim.is_member,
        )
        self._driver: Driver[Output] = Driver(_WallClockedSwim(self._swim, clock), self._perform, allow_slack=True)
        self._history = History()
        self._watchers = Watchers()
        self._view: Mapping[NodeId, MemberView] | None = None
        self._datagrams: Datagrams | None = None
        self._nursery: trio.Nursery | None = None
        self._broadcast_done = trio.Event()
        self._stream_probes = 0
        self._exchanges = self._exchanges_done = self._exchanges_failed = 0
        self._sources: dict[NodeId, str] = {}  # the source address of each member's latest datagram
        self._undecodable = 0
        self._exchanges_deferred = self._refutations = 0

    def register(self, server: RpcServer) -> None:
        """Register the gossip RPC handlers on this node's server."""
        server.register(STREAM_PROBE, self._handle_stream_probe)
        server.register(PUSH_PULL, self._handle_push_pull)
        server.register(LINK_PACKET, self._receive_on_link)

    async def run(
        self,
        sock: socket.socket | trio.socket.SocketType,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until cancelled.

        Args:
            sock: A bound UDP socket; it is not closed here.
        """
        self._datagrams = Datagrams(sock)
        self._swim.set_wall_clock(trio.current_time(), self._clock())
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._receive, self._datagrams)
                nursery.start_soon(self._follow_links)
                nursery.start_soon(self._maintain_links)
                nursery.start_soon(self._driver.run)
                task_status.started()
        finally:
            self._nursery = None
            self._datagrams.close()

    # Queries.

    def view(self) -> Mapping[NodeId, MemberView]:
        """Return an immutable snapshot of all members, including this node."""
        if self._view is None:
            self._view = self._swim.view()
        return self._view

    def history(self, node_id: NodeId) -> tuple[Observation, ...]:
        """Return a member's failure-detection history, oldest first: accusers, probe results and confirmations."""
        return self._history.of(node_id)

    @contextmanager
    def watch(self) -> Iterator[trio.MemoryReceiveChannel[GossipEvent]]:
        """Subscribe to membership events. A subscriber that falls behind gets one `Lagged` and must reread `view`."""
        with self._watchers.watch() as channel:
            yield channel

    def statistics(self) -> GossipStatistics:
        datagrams = DatagramStatistics(0, 0, 0) if self._datagrams is None else self._datagrams.statistics()
        return GossipStatistics(
            self._swim.statistics(),
            self._cipher.statistics(),
            datagrams,
            self._undecodable,
            self._exchanges_done,
            self._exchanges_failed,
            self._exchanges_deferred,
            self._refutations,
        )

    # Inputs from the rest of the daemon.

    def publish(self, record: NodeRecord) -> None:
        """Version, sign and gossip this node's metadata record. An unchanged record is not sent again.

        Raises:
            ExhaustedError: The record is too large. The previous one stays in effect.
        """
        self._swim.publish(trio.current_time(), record)
        self._changed()

    def set_members(self, members: Mapping[NodeId, bytes]) -> None:
        """Set the members and their public keys from the cluster state. Gossip ignores all other nodes."""
        self._swim.set_members(trio.current_time(), members)
        node_ids = frozenset(members)
        self._cipher.keep_only(node_ids)
        self._history.keep_only(node_ids)
        self._sources = {node_id: source for node_id, source in self._sources.items() if node_id in node_ids}
        self._changed()

    def set_boots(self, boots: Mapping[NodeId, tuple[int, bytes]]) -> None:
        """Set the (counter, nonce) that identifies each member's current process run, to reject replayed datagrams."""
        self._cipher.set_boots(boots)

    def set_addresses(self, node_id: NodeId, addresses: tuple[str, ...]) -> None:
        """Set a member's addresses from the cluster state. The address that it gossips itself takes precedence."""
        self._swim.set_addresses(trio.current_time(), node_id, addresses)
        self._changed()

    def set_keyring(self, keyring: KeyRing) -> None:
        """Set the gossip encryption keys from the cluster state, newest first."""
        self._cipher.set_ring(trio.current_time(), keyring)

    def announce_away(self, until_ms: int) -> None:
        """Announce a planned absence until the wall time `until_ms`, during which this node is not suspected.

        Pass 0 to end it early. Use `wait_for_broadcast` to wait until the announcement has been broadcast.
        """
        now = trio.current_time()
        self._swim.set_wall_clock(now, self._clock())
        self._swim.announce_away(now, until_ms)
        self._changed()

    async def leave(self, deadline: float) -> None:
        """Announce a graceful leave, and wait until the broadcast finishes or the deadline passes."""
        self._swim.leave(trio.current_time())
        self._changed()
        await self.wait_for_broadcast(deadline)

    async def wait_for_broadcast(self, deadline: float) -> None:
        """Wait until this node's latest status (here, away or left) is fully broadcast, or the deadline passes."""
        if self._broadcast_done.is_set():
            self._broadcast_done = trio.Event()
        self._driver.wake()
        with trio.move_on_at(deadline):
            await self._broadcast_done.wait()

    def _changed(self) -> None:
        self._view = None
        self._driver.wake()

    # Network input.

    async def _receive(self, datagrams: Datagrams) -> None:
        while True:
            await datagrams.wait()
            now = trio.current_time()
            for datagram, source in datagrams.drain():
                if self._cipher.is_own(datagram):
                    continue  # another member announces an address that leads to this node
                try:
                    sender, payload = self._cipher.decrypt(now, datagram)
                    packet = decode_packet(payload)
                except ProtocolError, UpgradeNeeded:
                    self._undecodable += 1
                    continue
                if self._sources.get(sender) != source:
                    self._sources[sender] = source
                    self._watchers.publish(HeardAt(sender, source))
                self._swim.receive(now, sender, packet, source=source)
                if self._peers.direct_silent_s(sender) == inf:
                    self._peers.peer_seen(sender)  # a partial partition heals without a MemberAlive event
            self._driver.step()

    def _receive_on_link(self, caller: Caller, message: LinkPacket) -> None:
        if self._nursery is None:
            return
        try:
            packet = decode_packet(message.payload)
        except ProtocolError, UpgradeNeeded:
            self._undecodable += 1
            return
        self._swim.receive(trio.current_time(), caller.node_id, packet, source=LINK)
        self._driver.wake()

    async def _follow_links(self) -> None:
        with self._peers.watch_links() as links:
            async for event in links:
                now = trio.current_time()
                match event:
                    case LinkOpened(node_id=node_id):
                        self._note_link(now, node_id)
                    case LinkClosed(node_id=node_id, by_kernel=True):
                        self._swim.peer_link_closed(now, node_id)
                    case LinkClosed(node_id=node_id):
                        self._dial(node_id)  # a proxy may have closed the only path that gossip has
                    case LinksLagged():
                        for node_id in self._peers.linked():
                            self._note_link(now, node_id)
                self._driver.wake()

    def _note_link(self, now: float, node_id: NodeId) -> None:
        if self._peers.silent_s(node_id) < inf:
            self._swim.peer_link_opened(now, node_id, is_relayed=self._peers.is_relayed(node_id))

    def _dial(self, node_id: NodeId) -> None:
        """In a small cluster, connect to a member if not yet connected, because it may be unable to dial this node."""
        if self._swim.is_member(node_id) and self._swim.statistics().members <= FULL_MESH_MEMBERS_MAX:
            self._peers.connect_soon(node_id)

    async def _handle_stream_probe(self, caller: Caller, probe: StreamProbe) -> StreamAnswer:
        return StreamAnswer(probe.sequence, self._swim.incarnation)

    async def _handle_push_pull(self, caller: Caller, request: PushPull) -> PushPullReply:
        reply = self._swim.handle_push_pull(trio.current_time(), request)
        self._changed()
        return reply

    # Effects.

    def _perform(self, output: Output) -> None:
        assert self._datagrams is not None and self._nursery is not None, "the driver runs within run()"
        now = trio.current_time()
        self._view = None
        for send in output.sends:
            if not self._send(now, send):
                self._swim.send_failed(now, send.to)
        for probe in output.stream_probes:
            if self._stream_probes < STREAM_PROBES_MAX:
                self._stream_probes += 1
                self._nursery.start_soon(self._probe_by_stream, probe)
        for exchange in output.exchanges:
            if self._exchanges < self._exchanges_max:
                self._exchanges += 1
                self._nursery.start_soon(self._exchange, exchange)
            else:
                self._exchanges_deferred += 1
                self._swim.exchange_finished(now, exchange.peer, complete=False)
        for note in output.notes:
            self._history.add(note, self._clock())
            self._refutations += note.kind == "accused"
        for event in output.events:
            if isinstance(event, MemberAlive):
                self._peers.peer_seen(event.node_id)
                self._dial(event.node_id)
            self._watchers.publish(event)
        if self._swim.is_status_broadcast:
            self._broadcast_done.set()

    def _send(self, now: float, send: Send) -> bool:
        assert self._datagrams is not None and self._nursery is not None, "the driver runs within run()"
        if send.address == LINK:
            return send_on_link(self._peers, send.to, send.payload)
        self._datagrams.look_up(send.address, self._nursery)
        try:
            datagram = self._cipher.encrypt(now, send.payload)
        except FailedError:  # no key yet; until the cluster state provides one, gossip uses only links
            return False
        return self._datagrams.send_nowait(send.address, datagram)

    async def _probe_by_stream(self, probe: ProbeByStream) -> None:
        try:
            request = StreamProbe(probe.sequence)
            await self._peers.call(probe.target, STREAM_PROBE, request, deadline=probe.deadline)
            alive = True
        except FreecloudError:
            alive = False
        finally:
            self._stream_probes -= 1
        self._swim.receive_stream_result(trio.current_time(), probe.sequence, alive=alive)
        self._driver.wake()

    async def _exchange(self, exchange: Exchange) -> None:
        """Run one push-pull exchange with a peer, connecting to it first if necessary."""
        complete = False
        try:
            initiator = self._swim.begin_exchange(trio.current_time(), exchange)
            while initiator.request is not None:
                deadline = trio.current_time() + EXCHANGE_CALL_S
                reply = await self._peers.call(exchange.peer, PUSH_PULL, initiator.request, deadline=deadline)
                self._swim.receive_reply(trio.current_time(), initiator, reply)
                self._changed()
            complete = True
        except FreecloudError:
            complete = False
        finally:
            self._exchanges -= 1
            self._exchanges_done += complete
            self._exchanges_failed += not complete
        self._swim.exchange_finished(trio.current_time(), exchange.peer, complete=complete)
        self._changed()

    async def _maintain_links(self) -> None:
        """Periodically reopen missing peer connections, even to members that are down, have left or were never seen."""
        while True:
            for node_id in self.view():
                self._dial(node_id)
            await sleep_on_grid(LINK_CHECK_S * (0.5 + self._rng.random()))
            self._swim.request_links(trio.current_time(), self._peers.linked())
            self._driver.step()
