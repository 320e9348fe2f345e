"""The simulation of `postgres` for meshes with a main node, in which it matters which nodes can commit.

Each node has the newest Raft configuration in its log. Quorums and the choice of the main node are the product's.
The log itself is still a single one; the simulations of Raft show that it does not fork.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.postgres_records import PAIR_LEVEL
from consensus.ledger.main_node import STEADY_S, choose_main, pair_of
from consensus.raft.messages import Configuration, configuration_of
from consensus.raft.quorum import can_continue, is_quorum
from consensus.raft.solo import without_second
from scheduler.postgres.departures import stop_pending
from scheduler.postgres.health import Health
from scheduler.replication.model import Standing
from tests.sim.postgres import World
from tests.sim.postgres_node import contains

SOLO_S = 3.0


class PairWorld(World):
    def __init__(self, seed, size=2, rules=None):
        super().__init__(seed, size, rules, level=PAIR_LEVEL)
        self.raft = configuration_of(frozenset(node.id for node in self.nodes))
        self.quorum_at = self.voters_changed_at = 0.0
        self.committed = {}  # the configuration that each node knows to be committed
        for node in self.nodes:
            node.raft = self.committed[node.id] = self.raft

    @property
    def pair(self):
        return pair_of(self.state, self.raft)

    def node(self, node_id):
        return next(node for node in self.nodes if node.id == node_id)

    def reached_by(self, node):
        return [other.id for other in self.nodes if node.reaches(other)]

    def health(self, node):
        reports = {each.id: each.report() for each in self.nodes if node.reaches(each)}
        reports = {key: replace(each, replayed=each.position) for key, each in reports.items()}  # not modelled
        return Health(self.server, self.hosts, reports, node.has_quorum, self.pair, self.state.postgres.retired)

    # --- Raft ---------------------------------------------------------------------------------------------------

    def can_lead(self, node):
        return node.raft == self.raft and is_quorum(self.raft, self.reached_by(node))

    def lead(self):
        if not self.can_lead(self.leader) or self.raft.main not in (None, self.leader.id):
            self.find_leader()
        self.has_quorum = self.can_lead(self.leader)
        if not self.has_quorum:
            return
        self.quorum_at = self.now
        for node in map(self.node, self.reached_by(self.leader)):
            if node.raft == self.raft and not self.raft.is_joint and not node.has("lagging"):
                self.committed[node.id] = self.raft
            node.raft = self.raft
        self.poll_and_plan()
        if self.chance(0.5):
            self.append(self.next_configuration(), self.leader)

    def find_leader(self):
        able = [node for node in self.nodes if self.can_lead(node)]
        if able and (best := min(able, key=lambda node: node.id != self.raft.main)) is not self.leader:
            self.elect(best)
        elif not able and self.now - self.quorum_at >= SOLO_S:
            for node in self.nodes:
                if node.is_awake and can_continue(node.raft, [node.id]):
                    self.append(without_second(node.raft, node.id), node)
                    self.elect(node)

    def append(self, configuration, *nodes):
        if configuration.voters != self.raft.voters:
            self.voters_changed_at = self.now
        self.raft = configuration
        for node in nodes:
            node.raft = configuration

    def next_configuration(self):
        raft, reached = self.raft, self.reached_by(self.leader)
        if raft.is_joint:
            return replace(raft, voters_outgoing=frozenset(), main_outgoing=None)
        expected = {node for node, host in self.hosts.items() if host.standing in (Standing.STAYING, Standing.STOPPING)}
        voters = frozenset(expected & {*raft.voters, *reached})
        holder = raft.main or (min(raft.voters) if len(raft.voters) == 1 else None)
        is_steady = voters == raft.voters and self.now - self.voters_changed_at >= STEADY_S
        main = choose_main(self.state, voters, holder, had_main=raft.main is not None, is_steady=is_steady)
        joint = Configuration(voters, raft.voters, frozenset(), main, raft.main)
        is_due = voters and (voters, main) != (raft.voters, raft.main) and is_quorum(joint, reached)
        return joint if is_due else raft

    def lease_configuration(self, node):
        if not self.rules.lease_minds_main_node:
            return replace(node.raft, main=None, main_outgoing=None)
        return node.raft if self.rules.lease_minds_uncommitted_main else self.committed[node.id]

    # --- the owner, and faults ----------------------------------------------------------------------------------

    def set_mesh(self, **settings):
        """Change the owner's choices, which PostgreSQL sees only through the Raft configuration."""
        self.state._facts.mesh = replace(self.state.mesh, **settings)

    def may_stop(self, node):
        return not stop_pending(self.health(node), node.id)

    def leave(self, node):
        """End a planned stop, in which the other node of two becomes the only voter."""
        if self.raft.main is not None and not self.raft.is_joint and len(self.reached_by(node)) > 1:
            other = self.node(min(self.raft.voters - {node.id}))
            if node.id in self.raft.voters and node.reaches(other):
                self.append(configuration_of(frozenset({other.id})), node, other)
        super().leave(node)

    def strike(self):
        super().strike()
        if self.rng.random() < 0.02:
            self.set_mesh(main_node=self.rng.choice(self.nodes).id, waits_for_both=self.rng.random() < 0.15)
        if self.raft.is_joint and self.rng.random() < 0.15:
            self.rng.choice(self.nodes).until["cut"] = self.now + 14

    def remove(self, node):
        """Drain the node instead, because a voter of two cannot be removed at once."""
        self.drain(node)

    def roll_back(self, member, length):
        """Restore a snapshot of a member's disk, which nothing in the cluster state reveals."""
        self.given_up = list(self.acknowledged)
        del self.folder_of(member).wal[length:]
        del self.acknowledged[length:]
        self.node_of(member).process = None

    def check(self):
        if not self.given_up:
            super().check()
            return
        folders = (folder for node in self.nodes for folder in node.folders.values())
        assert any(contains(each.wal, self.given_up) for each in folders), "the newer copy was overwritten or deleted"
