"""Raft and gossip on links that a hosted node relays, where heartbeats are replayed and probes are skipped.

The Raft replicas, multiplexers and keepalive timers are the real ones, and the cluster's oracles check safety.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from functools import partial

import pytest

from consensus.raft.messages import RAFT, Envelope
from consensus.raft.outputs import Outgoing
from consensus.replica.host import HEARTBEAT_S
from consensus.replica.idle_messages import IdleMessages
from gossip.members import MemberState
from mesh.link.framing import FrameDecoder
from mesh.link.mux import Mux
from mesh.link.mux_events import CloseWanted, MuxConfig, OneWayReceived
from mesh.link.priorities import Priority
from mesh.link.repeats import REPLAYED_S_MAX
from mesh.names import NodeId
from mesh.peers.handshake import RELAYED_IDLE_S
from mesh.transports.kinds import Transport
from tests.unit.consensus.raft.cluster import Cluster, node_name, status
from tests.unit.gossip.network import Network
from tests.unit.gossip.statements import id_of

METERED = MuxConfig(idle_s=RELAYED_IDLE_S, may_repeat=True)
STEP_S, DELAY_S = 0.05, 0.02
ALL = ((1, 2), (1, 3), (2, 3))


class MeteredCluster(Cluster):
    """Three replicas. The given pairs have a metered link, which a cut silences without closing it."""

    def __init__(self, seed: int, pairs: tuple[tuple[int, int], ...] = ALL) -> None:
        self.ends: dict[tuple[NodeId, NodeId], Mux] = {}
        self.writes = 0
        self._idle: dict[NodeId, IdleMessages] = defaultdict(IdleMessages)
        self._pairs = [(node_name(one), node_name(other)) for one, other in pairs]
        super().__init__(seed)
        self.reconnect()
        self._tick()

    def reconnect(self) -> None:
        self.cuts.clear()
        for pair in self._pairs:
            for dialled, end in ((True, pair), (False, pair[::-1])):
                self.ends[end] = Mux(METERED, dialled=dialled, now=self.now)

    def _send(self, sender: NodeId, outgoing: Outgoing) -> None:
        if (mux := self.ends.get((sender, outgoing.to))) is None:
            super()._send(sender, outgoing)
            return
        idle = self._idle[sender].to_repeat(outgoing.to, outgoing.envelope)
        if idle is None or not mux.repeat(self.now, 0, RAFT.encode(idle), HEARTBEAT_S):
            mux.send_oneway(Priority.CONSENSUS, RAFT.encode(outgoing.envelope))
        if mux.has_frames():
            mux.keepalive.note_send(self.now)
        self._flush(sender, outgoing.to)

    def _tick(self) -> None:
        for (me, peer), mux in list(self.ends.items()):
            mux.tick(self.now)
            mux.tick_repeats(self.now)
            self._flush(me, peer)
        self.at(self.now + STEP_S, self._tick)

    def _flush(self, me: NodeId, peer: NodeId) -> None:
        mux = self.ends[me, peer]
        if (frames := mux.take_frames(1 << 20)) and (me, peer) not in self.cuts:
            self.writes += 1
            self.at(self.now + DELAY_S, partial(self._arrive, self.ends[peer, me], peer, me, frames))
        for event in mux.take_events():
            if isinstance(event, OneWayReceived):
                self.at(self.now, partial(self._deliver, me, RAFT.decode(event.payload, Envelope)))
            elif isinstance(event, CloseWanted):
                assert {(me, peer), (peer, me)} & self.cuts, "a working link was closed"

    def _arrive(self, mux: Mux, me: NodeId, peer: NodeId, frames: bytes) -> None:
        for frame in FrameDecoder().feed(frames):
            mux.receive(self.now, frame)
        self._flush(me, peer)

    def settled_leader(self) -> int:
        leader = self.elect()
        self.run_for(5)
        return next(number for number in (1, 2, 3) if self.node(number) is leader)


@pytest.mark.parametrize("pairs", [ALL, ALL[:1], ALL[1:]])
def test_an_idle_mesh_keeps_its_leader_and_sends_only_pings(pairs: tuple[tuple[int, int], ...]) -> None:
    cluster = MeteredCluster(1, pairs)
    leader = cluster.node(cluster.settled_leader())
    term, cluster.writes = status(leader).term, 0
    cluster.run_for(3 * RELAYED_IDLE_S + 5)
    assert cluster.writes <= 2 * 3 * len(pairs)
    assert [(status(node).term, status(node).leader) for node in cluster.nodes.values()] == [(term, leader.node_id)] * 3
    index, _ = cluster.propose("first")
    cluster.run_for(2 * DELAY_S + 0.01)
    assert status(leader).commit == index, "the first write after a quiet period takes one round trip"


@pytest.mark.parametrize(("is_used", "limit_s"), [(False, REPLAYED_S_MAX), (True, 5.0)])
def test_a_silently_cut_leader_is_replaced_and_confirms_no_read(is_used: bool, limit_s: float) -> None:
    cluster = MeteredCluster(2)
    old = cluster.node(number := cluster.settled_leader())
    cluster.read(old)
    cluster.run_for(3)
    cluster.isolate(number)
    for node in cluster.nodes.values():
        if is_used or node is old:
            cluster.read(node)
    assert cluster.run_until(lambda: cluster.ready_leader() not in (None, old), limit_s=limit_s)
    assert cluster.reads_ready == 1, "replayed replies confirm nothing"
    assert not old.leads()


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 100))])
def test_replays_keep_raft_safe_through_cuts(seed: int) -> None:
    cluster = MeteredCluster(seed, ALL[seed % 3 :])
    rng = cluster.rng
    for turn in range(30):
        if rng.random() < 0.3:
            cluster.cut(*rng.sample((1, 2, 3), 2), both=rng.random() < 0.7)
        elif rng.random() < 0.3:
            cluster.reconnect()
        if rng.random() < 0.5:
            cluster.propose(f"write {turn}", rng.choice(list(cluster.nodes.values())))
        cluster.read(rng.choice(list(cluster.nodes.values())))
        cluster.run_for(rng.choice((0.05, 0.5, 4.0)))
    cluster.reconnect()
    cluster.settled_leader()
    index, _ = cluster.propose("last")
    cluster.run_for(1)
    assert [node.applied_to for node in cluster.nodes.values()] == [index] * 3


@pytest.mark.parametrize("pairs", [("ab", "ac", "bc"), ("ab",)])
def test_gossip_skips_metered_members_until_their_link_ends(pairs: tuple[str, ...]) -> None:
    network = Network("abc")
    for one, other in itertools.combinations("abc", 2):
        network.link(one, other, Transport.RELAY if one + other in pairs else Transport.WEBSOCKET)
    network.datagrams, network.metered = False, set(map(frozenset, pairs))
    network.run(30)
    network.paths.clear()
    network.run(200)
    assert not any(one + other in pairs for one, other, _ in network.paths)
    assert all(node.swim.state_of(id_of("a")) is MemberState.ALIVE for node in list(network.nodes.values())[1:])
    network.kill("a")
    network.metered.clear()
    network.transports = {pair: kind for pair, kind in network.transports.items() if "a" not in pair}
    network.run_until(lambda: network.nodes["b"].swim.state_of(id_of("a")) is MemberState.DOWN, within=15)
