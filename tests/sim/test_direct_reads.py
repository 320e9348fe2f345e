"""Direct reads take one round trip on every node, and stay linearizable under faults."""

from collections import Counter
from dataclasses import replace
from itertools import count

import pytest

from consensus.raft.messages import DIRECT_READS, Envelope, IndexReply, ReadProbe, TermReply
from consensus.replica.group_reads import DirectReads
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.network import CALM
from tests.sim.options import TABLES_FROM, draw
from tests.sim.simulation import simulate
from tests.sim.workloads.registers import write
from tests.tiers import sized

ROUND_TRIP_S = 0.04


class Mesh:
    """Voters and one observer, a round trip apart, each of which has had a quorum answer its probes."""

    def __init__(self, voters):
        calm = options(1)
        roomy = {"snapshot_every": 10_000, "snapshot_bytes": 1 << 24, "reads_max": 100, "inflight_max": 100}
        constants = replace(calm.constants, **roomy)
        self.cluster = Cluster(replace(calm, nodes=voters + 1, voters=voters, disk_delay_s=0.0002, constants=constants))
        self.cluster.bootstrap(BOOTSTRAP_S)
        self.agenda, self.network = self.cluster.world.agenda, self.cluster.world.network
        self.network.options = replace(CALM, delay_min_s=ROUND_TRIP_S / 2, delay_mean_s=1e-9)
        self.run_for(1)
        self.nodes = {f"n{number}": self.cluster.node(f"n{number}") for number in range(1, voters + 2)}
        (self.leader,) = (name for name, node in self.nodes.items() if node.agreeing.group.is_leader)
        (voting,) = set(self.nodes[self.leader].configurations())
        self.followers = sorted(voting - {self.leader})
        (self.observer,) = self.nodes.keys() - voting
        self.sent = []
        send = self.network.send

        def record(source, target, message):
            if isinstance(message, Envelope) and type(message.body) in DIRECT_READS:
                self.sent.append((source, target, message))
            send(source, target, message)

        self.network.send = record
        for name in (*self.nodes, self.leader):
            self.begin_read(name)
        self.run_for(2 * ROUND_TRIP_S)
        self.sent.clear()

    def run_for(self, seconds):
        self.agenda.run_until(self.agenda.now + seconds)

    def begin_read(self, name):
        """Return a list that will get the round trips that the read took, or None if it is refused."""
        began, newest, outcome = self.agenda.now, max(node.state.applied for node in self.nodes.values()), []

        def done(is_ready):
            assert not is_ready or self.nodes[name].state.applied >= newest
            outcome.append((self.agenda.now - began) / ROUND_TRIP_S if is_ready else None)

        self.nodes[name].agreeing.read(done, is_direct=True)
        return outcome

    def read(self, name):
        outcome = self.begin_read(name)
        if not outcome:
            self.agenda.run_until(self.agenda.now + 5, lambda: bool(outcome))
        return outcome[0]

    def keep_writing(self, name):
        node, values = self.nodes[name], count()

        def again(answer=None):
            node.propose(write(node.state, "key", str(next(values))), 5, again)

        again()

    def cut(self, some, others):
        for one in some:
            for other in others:
                self.network.cut(one, other)
                self.network.cut(other, one)


@pytest.mark.parametrize("voters", [3, 5])
def test_overlapping_and_sparse_reads_take_one_round_trip_beside_a_writer(voters):
    mesh = Mesh(voters)
    mesh.keep_writing(mesh.leader)
    before, reads = mesh.nodes[mesh.leader].state.applied, []
    for pause_s in [0.007] * 40 + [0.31] * 4:
        reads += [(name, mesh.begin_read(name)) for name in mesh.nodes]
        mesh.run_for(pause_s)
    assert mesh.nodes[mesh.leader].state.applied > before + 20
    assert [(name, trips) for name, (trips,) in reads if not 0.99 < trips < 1.2] == []


def test_only_a_quorum_is_probed_and_nothing_is_sent_without_reads():
    mesh = Mesh(5)
    for _ in range(5):
        assert mesh.read(mesh.followers[0])
    mesh.run_for(3)
    assert Counter(type(message.body) for *_, message in mesh.sent) == {ReadProbe: 10, IndexReply: 5, TermReply: 5}


def test_a_silent_voter_delays_one_read_and_is_then_left_out():
    mesh = Mesh(5)
    reader = mesh.followers[0]
    mesh.read(reader)
    mesh.cut([reader], {target for source, target, _ in mesh.sent if source == reader} - {mesh.leader})
    assert 2 < mesh.read(reader) < 4
    assert mesh.read(reader) < 1.2


def test_a_minority_with_the_leader_confirms_nothing_and_then_refuses_at_once():
    mesh = Mesh(5)
    readers = [mesh.followers[0], mesh.observer]
    mesh.cut([mesh.leader, *readers], mesh.followers[1:])
    reads = [mesh.begin_read(name) for name in readers]
    mesh.run_for(1.1)
    assert reads == [mesh.begin_read(name) for name in readers] == [[None], [None]]


@pytest.mark.parametrize(
    ("change", "counts"),
    [
        (lambda reply: reply, True),
        (lambda reply: replace(reply, body=TermReply(reply.body.number - 1)), False),
        (lambda reply: replace(reply, body=TermReply(reply.body.number + 1000)), False),
        (lambda reply: replace(reply, term=reply.term + 1), False),
        (lambda reply: replace(reply, epoch=reply.epoch + 1), False),
        (lambda reply: replace(reply, sender=replace(reply.sender, boot_nonce=b"a clone")), False),
    ],
    ids=["current", "earlier round", "unknown round", "later term", "later epoch", "unregistered boot"],
)
def test_only_a_current_reply_from_a_registered_voter_counts(change, counts):
    mesh = Mesh(3)
    for follower in mesh.followers:
        mesh.network.cut(follower, mesh.observer)
    mesh.begin_read(mesh.observer)
    outcome = mesh.begin_read(mesh.observer)
    mesh.run_for(1.5 * ROUND_TRIP_S)
    replies = [message for *_, message in mesh.sent if isinstance(message.body, TermReply)]
    mesh.nodes[mesh.observer].agreeing.receive(change(max(replies, key=lambda reply: reply.body.number)))
    assert bool(outcome) is counts


def deposed_leaders(seed):
    """Many reads while leaders are replaced without noticing it."""
    drawn = draw(seed)
    return replace(
        drawn,
        nodes=6,
        voters=5,
        faults=("clog", "partition", "link_reset"),
        fault_gap_s=1.5,
        think_s=0.03,
        clients=5,
        workloads=("registers",),
        network=replace(drawn.network, loss=0.0, delay_min_s=0.001, delay_mean_s=0.004),
        disk_delay_s=0.0002,
        constants=replace(drawn.constants, heartbeat_s=0.1, election_s_min=0.5, election_s_max=3.0),
        direct_reads=True,
    )


@pytest.mark.parametrize("seed", range(1, 1 + sized(1, full=60)))
def test_every_checker_passes_under_all_faults(seed):
    drawn = draw(seed if seed % 4 else TABLES_FROM + seed)
    workloads = tuple(sorted({*drawn.workloads, "registers"}))
    assert not simulate(replace(drawn, workloads=workloads, direct_reads=True)).failure


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(1, 21))
def test_reads_stay_linearizable_while_leaders_are_deposed(seed):
    assert not simulate(deposed_leaders(seed)).failure


@pytest.mark.nightly
def test_those_runs_catch_a_node_that_believes_the_leader_alone(monkeypatch):
    take = DirectReads._handle_reply

    def believe(self, sender, term, boot, reply):
        take(self, sender, term, boot, replace(reply, quorum=1) if isinstance(reply, IndexReply) else reply)

    monkeypatch.setattr(DirectReads, "_handle_reply", believe)
    assert any(simulate(deposed_leaders(seed), tolerant=True).checker in ("wgl", "witness") for seed in range(1, 21))
