"""A simulation of the managed PostgreSQL server on nodes that crash, pause, lose contact, lose folders and leave.

The cluster state, the planner and `duty_of` are the product's. Raft is reduced to one committed log, of which each node
has applied a prefix; a restarted node may have less than before, and a proposal may commit long after its proposer has
died. The nodes and PostgreSQL are the doubles in `postgres_node`.
"""

from __future__ import annotations

import random
from collections import Counter
from copy import copy
from dataclasses import replace
from itertools import count
from math import inf

from consensus.ledger.features.postgres_records import (
    STAR_LEVEL,
    ChangeChain,
    CreateServer,
    ForceRecovery,
    for_postgres,
)
from consensus.ledger.features.replica_sets import Member, Step
from consensus.ledger.ledger_entries import (
    Admit,
    ChangeMember,
    Done,
    MarkSeen,
    OpenSession,
    RaiseFeatureLevel,
    RemoveMember,
)
from consensus.ledger.records import UNTIL_RESTARTED
from scheduler.postgres.planner import Planner
from scheduler.replication.model import UNKNOWN_END, Standing, hosts_of
from tests.sim.postgres_node import Node, Rules, contains
from tests.unit.consensus.test_ledger_postgres import FILES, PLATFORM
from tests.unit.consensus.test_ledger_state import Script

TICK_S = 0.5


class World:
    """The log, the leader, the acknowledged commits, a user, and faults."""

    has_quorum, pair = True, None
    node_type = Node

    def __init__(self, seed, size, rules=None, *, changes_roles=False, zones=None, level=STAR_LEVEL):
        self.changes_roles = changes_roles
        self.rng, self.rules, self.records = random.Random(seed), rules or Rules(), count()
        self.now, self.in_flight, self.is_faulty = 0.0, [], True
        self.acknowledged, self.steps = [], Counter()
        self.read_at, self.given_up = -inf, []  # the commits before a rollback of the primary's disk
        self.promotions, self.lost_folders = set(), []
        self.nodes = [self.node_type(self, number, zone) for number, zone in enumerate(zones or "z" * size, 1)]
        self.script = Script(founder=self.nodes[0].record)
        self.state, self.scripts, self.views = self.script.state, {}, []
        self.script.invite(uses=size)
        for node in self.nodes[1:]:
            self.script.say(Admit("t", node.record, ()))
        self.script.say(MarkSeen(tuple(node.id for node in self.nodes)))
        self.raise_level(level)
        self.create(self.rng.choice(self.nodes))
        self.hosts = hosts_of(self.state)
        self.elect(self.nodes[0])

    @property
    def server(self):
        return self.state.postgres.server

    def create(self, node):
        assert self.commit(CreateServer(self.new_id(), PLATFORM, FILES, Member(self.new_id(), node.id)), node.id)

    def raise_level(self, level):
        self.script.say(RaiseFeatureLevel(level))

    def end_of(self, wal):
        return 1 + len(self.promotions.intersection(wal)), len(wal)

    def new_id(self):
        return f"{self.rng.getrandbits(64):016x}"

    def chance(self, probability):
        return not self.is_faulty or self.rng.random() < probability

    def node_of(self, member):
        return next(node for node in self.nodes if node.id == member.node)

    def folder_of(self, member):
        return self.node_of(member).folders.get(member.id)

    def is_complete(self, member):
        return (folder := self.folder_of(member)) is not None and contains(folder.wal, self.acknowledged)

    def staying(self):
        return [node for node in self.nodes if self.hosts[node.id].standing is Standing.STAYING]

    def run(self, seconds):
        for _ in range(round(seconds / TICK_S)):
            self.now += TICK_S
            until = self.now if self.has_quorum else -inf
            due = [each for each in self.in_flight if each[0] <= until]
            self.in_flight = [each for each in self.in_flight if until < each[0] < inf]
            for _, change, proposer in due:
                self.commit(change, proposer)
            for node in self.rng.sample(self.nodes, len(self.nodes)):
                if node.is_awake:
                    node.tick()
                if (process := node.process) is not None and not node.has("frozen"):
                    node.work(process)
            self.lead()
            self.check()
            if self.is_faulty:
                self.strike()

    # --- checks -------------------------------------------------------------------------------------------------

    def acknowledge(self, wal, length):
        known = len(self.acknowledged)
        assert contains(wal, self.acknowledged, min(length, known)), "an acknowledged commit was lost"
        self.acknowledged += wal[known:length]

    def read(self, wal):
        assert contains(wal, self.acknowledged), "a primary answered with old rows"
        self.read_at = self.now

    def check(self):
        primary = self.server.primary
        assert self.folder_of(primary) is None or self.is_complete(primary), "an acknowledged commit was lost"
        if self.acknowledged and not self.is_complete(primary):
            folders = (folder for node in self.nodes for folder in node.folders.values())
            assert any(contains(each.wal, self.acknowledged) for each in folders), "the only good copy was deleted"

    def check_two_others(self, folder):
        """Check that two other copies have a folder's acknowledged commits. The product cannot foresee lost disks."""
        length = sum(mine == known for mine, known in zip(folder.wal, self.acknowledged, strict=False))
        others = [each for node in self.nodes for each in node.folders.values() if each is not folder]
        holders = [each for each in others + self.lost_folders if contains(each.wal, self.acknowledged, length)]
        assert len(holders) >= 2, "a rewind left an acknowledged commit on one disk"
        self.steps["rewind"] += 1

    # --- the log and the leader ---------------------------------------------------------------------------------

    def send(self, change, proposer):
        delay_s = self.rng.choice([0, 0, 0, 0, 0, 1, 3, 15, inf]) if self.is_faulty else 0
        self.in_flight.append((self.now + delay_s, change, proposer))

    def commit(self, change, proposer):
        """Apply a change in its proposer's own session, and return whether it was accepted."""
        if self.views and self.hosts[proposer].standing is Standing.GONE:
            return False
        if proposer not in self.scripts:
            script = self.scripts[proposer] = copy(self.script)
            script.session, script.sequence = b"", 0
            script.session = bytes.fromhex(script.say(OpenSession(), proposer=proposer).detail)
        return self.apply(change, proposer)

    def apply(self, change, proposer):
        step, before = change.step if isinstance(change, ChangeChain) else type(change), self.server
        is_failover = step in (Step.PROMOTE, Step.CUT_OFF) and change.revision == before.revision
        if is_failover and not self.rules.ledger_needs_in_sync:
            self.state.postgres.server = replace(before, in_sync=True)
        if step is Step.PROMOTE and not self.rules.ledger_asks_every_replica:
            unasked = tuple((each.id, *UNKNOWN_END) for each in before.replicas)
            change = replace(change, wal_ends=unasked + change.wal_ends)
        is_done = isinstance(self.scripts[proposer].say(for_postgres(change), proposer=proposer), Done)
        self.steps[step] += is_done
        self.views.append((self.server, self.state.postgres.retired))
        return is_done

    def elect(self, node):
        self.leader, self.planner, self.plan_at = node, self.new_planner(node), 0.0

    def new_planner(self, node):
        return Planner(self.new_id)

    def lease_configuration(self, node):
        return node.raft

    def lead(self):
        leader = self.leader
        if not leader.is_awake or leader.has("cut") or (self.is_faulty and self.rng.random() < 0.003):
            if able := [node for node in self.nodes if node.is_awake and not node.has("cut")]:
                self.elect(self.rng.choice(able))
            return
        self.poll_and_plan()

    def poll_and_plan(self):
        leader = self.leader
        for node in self.nodes:
            if leader.reaches(node):
                self.planner.observe(node.id, node.report(), self.now)
        server = leader.server if self.rules.planner_needs_in_sync else replace(leader.server, in_sync=True)
        change = self.plan(server)
        if server.is_cut_off and not self.rules.planner_asks_every_replica:
            change = self.promote_first_answer(server) or change
        if change is not None and self.now >= self.plan_at:
            self.send(change, leader.id)
            self.plan_at = self.now + 1

    def plan(self, server):
        return self.planner.plan(server, self.hosts, self.now, self.pair)

    def promote_first_answer(self, server):
        for each in server.replicas:
            report = self.node_of(each).report()
            if self.leader.reaches(self.node_of(each)) and report.epoch == server.epoch:
                return ChangeChain(server.id, server.revision, Step.PROMOTE, each, "", ((each.id, *report.wal_end),))
        return None

    # --- faults -------------------------------------------------------------------------------------------------

    def strike(self):
        """Cause a fault now and then. They are most frequent while the chain changes."""
        rng, server = self.rng, self.server
        if rng.random() > (0.03 if server.in_sync and not (server.is_held or server.joiner) else 0.08):
            return
        node = self.node_of(rng.choice(server.chain[:2])) if rng.random() < 0.6 else rng.choice(self.nodes)
        until = self.now + rng.choice([1, 3, 8, 14, 14, 30, 80])
        faults = ["dead", "dead", "paused", "frozen", "lagging", "slow", "cut", "link", "crash", "full", "other"]
        match rng.choice([*faults, "restart"] + ["role"] * self.changes_roles):
            case "restart":
                node.terminate(until - self.now)
            case "dead":
                self.kill(node, until)
            case "link":
                node.until[rng.choice(self.nodes).id] = until
            case "crash":
                node.process = None
            case "other":
                rng.choice([self.lose_folder, self.lose_folder, self.drain, self.stop, self.remove])(node)
            case "role":
                self.change_role(node)
            case fault:
                node.until[fault] = until
        if rng.random() < 0.3:
            self.node_of(server.members[-1]).until["slow"] = self.now + 30

    def may_stop(self, node):
        return node.server.primary.node != node.id

    def leave(self, node):
        self.kill(node, self.now + node.away_s)

    def kill(self, node, until):
        node.until["dead"] = max(until, node.until["dead"])
        node.boot(self.rng.randint(max(0, node.applied - 6), node.applied))

    def lose_folder(self, node):
        """Delete a member's folder, if the chain has all its other folders and one of them is complete."""
        server = self.server
        lost = server.member_on(node.id)
        others = [each for each in server.chain if each != lost]
        if lost and all(map(self.folder_of, others)) and any(map(self.is_complete, others)):
            self.lost_folders += filter(None, [node.folders.pop(lost.id, None)])
            node.process = None

    def change_member(self, node, is_draining, away_until_ms=0):
        self.script.say(ChangeMember(node.id, None, None, is_draining, None, None, away_until_ms, None, None))
        self.hosts = hosts_of(self.state)

    def drain(self, node):
        if self.hosts[node.id].standing in (Standing.LEAVING, Standing.STOPPING):
            self.change_member(node, False)
        elif node in self.staying() and len(self.staying()) > 1:
            self.change_member(node, True)

    def change_role(self, node):
        """Make a node part-time, or always-on again."""
        is_part_time = self.hosts[node.id].is_part_time
        if self.hosts[node.id].standing is not Standing.GONE and (is_part_time or set(self.staying()) - {node}):
            self.script.say(ChangeMember(node.id, None, None, None, None, is_part_time, None, None, None))
            self.hosts = hosts_of(self.state)

    def stop(self, node):
        """Announce `freecloud down`. The node stops when another fault kills it."""
        if node in self.staying() and len(self.staying()) > 1:
            self.change_member(node, True, UNTIL_RESTARTED)

    def remove(self, node):
        """Remove a node from the mesh for good, unless it has the primary."""
        others = [each for each in self.staying() if each is not node]
        is_spare = self.server.primary.node != node.id and self.is_complete(self.server.primary)
        is_promoted = any(getattr(change, "step", None) is Step.PROMOTE for _, change, _ in self.in_flight)
        if others and is_spare and not is_promoted and self.leader.server == self.server and node is not self.nodes[0]:
            self.script.say(RemoveMember(node.id, "removed"))
            self.hosts = hosts_of(self.state)
            if self.hosts[node.id].standing is Standing.GONE:
                self.kill(node, inf)
                self.lost_folders += node.folders.values()
                node.folders.clear()

    def heal(self):
        """End all faults. If the primary's data is lost and nothing may be promoted, recover from a complete copy."""
        self.is_faulty = False
        for node in self.nodes:
            node.stops_at = None
            node.until = Counter(dead=inf if self.hosts[node.id].standing is Standing.GONE else 0)
            if self.hosts[node.id].standing is Standing.STOPPING:
                self.change_member(node, False)
        self.run(20)
        self.recover_if_lost()

    def recover_if_lost(self):
        server = self.server
        if self.folder_of(server.primary) is None and not server.in_sync:
            best = next(each for each in (*server.copies, *self.state.postgres.retired) if self.is_complete(each))
            assert self.commit(ForceRecovery(server.id, server.revision, Member(best.id, best.node)), best.node)
