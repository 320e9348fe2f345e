"""The simulations of `postgres` and `postgres_pair` for an app with a replicated volume.

The cluster state and the planner are the product's. The nodes and members are the doubles in `store_node`, and
`placement` stands in for the scheduler.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.postgres_records import PAIR_LEVEL
from consensus.ledger.features.replica_sets import Keep, Member, Step
from consensus.ledger.features.volume_records import (
    AbortOperation,
    AddVolume,
    AdvanceOperation,
    BeginOperation,
    ChangeMembers,
    ForcePrimary,
    OperationKind,
    Phase,
    Reason,
    RecordSnapshot,
    RequestMove,
    VolumeOperation,
    for_volumes,
)
from consensus.ledger.ledger_entries import Done
from scheduler.replication.model import UNKNOWN_END
from scheduler.replication.volume_model import Placement
from scheduler.replication.volume_planner import VolumePlanner
from tests.sim.postgres import World
from tests.sim.postgres_pair import PairWorld
from tests.sim.store_node import APP, Store, StoreNode, StoreRules

STOP_GRACE_S = 40.0


class VolumeWorld(World):
    node_type = StoreNode

    may_fail_over = True
    stop_takes_s = 1.0

    def __init__(self, seed, size, rules=None, **options):
        self.excluded, self.distances, self.writer_epoch = {}, {}, 0
        super().__init__(seed, size, rules or StoreRules(), **options)

    @property
    def record(self):
        return self.state.volumes.apps[APP]

    @property
    def server(self):
        return self.record.replication

    @property
    def retired(self):
        return tuple(each.copy for each in self.state.volumes.retired)

    def raise_level(self, level):
        super().raise_level(PAIR_LEVEL)

    def create(self, node):
        folder, store = self.new_id(), self.new_id()
        conversion = VolumeOperation(store, OperationKind.CONVERT, node.id, ("data",), unsaved="it is new")
        for change in (
            AddVolume(APP, "data", folder),
            BeginOperation(APP, 1, conversion),
            RecordSnapshot(APP, folder, 1, Reason.MOVE, (), 0, store, Phase.STOPPING),
            AdvanceOperation(APP, store, Phase.FINISHING),
        ):
            assert self.commit(change, node.id)
        node.folders[store] = Store([(0, next(self.records))], synced=1, committed=1)

    def round_trip_ms(self, node, other):
        return max(self.distances.get(node.id, 0), self.distances.get(other.id, 0))

    def placement(self):
        allowed = [node for node in self.nodes if node.id not in self.excluded]
        return Placement(
            self.may_fail_over,
            self.excluded,
            holders=frozenset(node.id for node in allowed if node in self.staying() and node.is_awake),
            runners=frozenset(node.id for node in allowed if not node.has("crowded")),
            built=frozenset(node.id for node in allowed if not node.has("building")),
            stop_grace_s=STOP_GRACE_S,
        )

    # --- checks -------------------------------------------------------------------------------------------------

    def is_complete(self, member):
        return super().is_complete(member) and not self.folder_of(member).is_incomplete

    def commit_frames(self, process):
        assert process.first_epoch >= self.writer_epoch, "a replaced primary has completed a sync"
        self.writer_epoch = process.first_epoch
        self.acknowledge(process.folder.wal, process.folder.committed)

    def check(self):
        super().check()
        assert self.record.node == self.server.primary.node
        if not self.may_fail_over:
            assert sum(node.has_runs for node in self.nodes) <= 1, "an app that may not fail over runs twice"

    # --- the log and the leader ---------------------------------------------------------------------------------

    def new_planner(self, node):
        return VolumePlanner(self.new_id, sightings=node.sightings)

    def apply(self, change, proposer):
        step = change.change.step if isinstance(change, ChangeMembers) else type(change)
        if step is Step.PROMOTE and not self.rules.promotes_furthest:
            change = self.promote_stale(change)
        is_done = isinstance(self.scripts[proposer].say(for_volumes(change), proposer=proposer), Done)
        self.steps[step] += is_done
        if self.server is not None:
            self.views.append((self.server, self.retired))
        return is_done

    def promote_stale(self, entry):
        """Choose the complete standby that is furthest behind, and hide the ends that would reveal that."""
        ends = {member: end for member, *end in entry.change.ends}
        known = [each for each in self.server.replicas if ends.get(each.id, [0])[0]]
        stale = min(known, key=lambda each: ends[each.id], default=entry.change.member)
        hidden = tuple((each.id, *UNKNOWN_END) for each in self.server.replicas)
        return replace(entry, change=replace(entry.change, member=stale, ends=hidden))

    def poll_and_plan(self):
        leader = self.leader
        for node in self.nodes:
            if leader.reaches(node):
                self.planner.observe(node.id, node.report(), self.now)
        hosts = {node.id: replace(self.hosts[node.id], is_restarting=node.has("restarting")) for node in self.nodes}
        record = replace(self.record, replication=leader.server)
        entry = self.planner.plan(record, self.placement(), hosts, self.now, self.pair)
        if entry is not None and self.now >= self.plan_at:
            self.send(entry, leader.id)
            self.plan_at = self.now + 1

    # --- the owner, and faults ----------------------------------------------------------------------------------

    def request_move(self, node):
        """Return the id of the move, or None if it was refused."""
        move = VolumeOperation(self.new_id(), OperationKind.MOVE, node.id)
        return move.id if self.commit(RequestMove(APP, self.record.epoch, move), self.nodes[0].id) else None

    def strike(self):
        super().strike()
        rng = self.rng
        if rng.random() > 0.02:
            return
        node, until = rng.choice(self.nodes), self.now + rng.choice([3, 8, 30, 80])
        match rng.choice(["move", "move", "cancel", "restart", "crowded", "building", "failing", "grace"]):
            case "move":
                self.request_move(node)
            case "cancel" if self.server.move is not None:
                self.commit(AbortOperation(APP, self.server.move.id, "cancelled"), self.nodes[0].id)
            case "restart" if node.is_awake:
                node.restart_daemon(until)
            case "grace":
                self.stop_takes_s = rng.choice([1, 1, 30])
            case fault:
                node.until[fault] = until

    def may_stop(self, node):
        return node.server.primary.node != node.id

    def remove(self, node):
        steps = (change.change.step for _, change, _ in self.in_flight if isinstance(change, ChangeMembers))
        if Step.PROMOTE not in steps:
            super().remove(node)

    def recover_if_lost(self):
        group = self.server
        if self.folder_of(group.primary) is None:
            self.run(90)
            group = self.server
        if self.folder_of(group.primary) is None:
            assert not (group.in_sync and self.may_fail_over and all(map(self.folder_of, group.replicas)))
            kept = (each for each in self.retired if each.keep is not Keep.NO)
            best = next(each for each in (*group.members, *kept) if self.is_complete(each))
            assert self.commit(ForcePrimary(APP, group.id, group.revision, Member(best.id, best.node)), best.node)


class VolumePairWorld(VolumeWorld, PairWorld):
    """The same in a mesh with a main node."""
