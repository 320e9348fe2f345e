"""A cluster whose app `notes` has volumes that want replication. The nodes' steps are entries that a test commits."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

from consensus.ledger.features.replica_sets import Member, MemberChange, Step
from consensus.ledger.features.volume_records import (
    PART,
    VOLUMES,
    AddVolume,
    AdvanceOperation,
    ChangeMembers,
    ConfirmBarrier,
    Phase,
    Reason,
    RecordSnapshot,
    SnapshotPart,
    for_volumes,
)
from consensus.ledger.features.volumes import VolumesState
from consensus.ledger.ledger_entries import Done, ForPart
from consensus.ledger.ledger_facts import Context
from gossip.record import StandbyBuildReport
from scheduler.planning.standbys import releases_to_prepare
from scheduler.service import parse_manifest
from tests.unit.scheduler.cluster import Cluster, member

ONE, TWO, THREE, FOUR = (member(number).node_id for number in (1, 2, 3, 4))
REPLICATED = "{data: {path: data, replicate: true}}"


def manifest(volumes=REPLICATED, more="", name="notes"):
    return parse_manifest(f"name: {name}\nsource: .\ncommand: x\nvolumes: {volumes}\n{more}")


class Mesh(Cluster):
    """The app runs on n1, on plain folders."""

    def __init__(self, first=None, nodes=3):
        super().__init__()
        facts = self.facts

        class Upgraded:
            founded = SimpleNamespace(feature_level=31, recovered_index=0)

            def __getattr__(self, name):
                return getattr(facts, name)

        self.volumes, self.why_no_mount, self.builds = VolumesState(Upgraded), {}, {}
        self.join(member(1, labels={"disk": "ssd"}))
        self.add_app(first or manifest())
        for number in range(2, nodes + 1):
            self.join(member(number, labels={"disk": "ssd"}))

    def add_app(self, new):
        self.deploy(new)
        self.settle()
        (replica,) = self.of(new.name)
        for spec in new.volumes:
            self.change(AddVolume(new.name, spec.name, f"{self.index:016x}"), replica.node)

    @property
    def notes(self):
        return self.volumes.apps["notes"]

    def view(self):
        return replace(super().view(), volumes=dict(self.volumes.apps), volume_outcomes=self.volumes.outcomes)

    def record(self, node):
        more = {"why_no_mount": self.why_no_mount.get(node, ""), "standby_builds": self.builds.get(node, ())}
        return replace(super().record(node), **more)

    def say(self, entry, proposer="leader"):
        if not isinstance(entry, ForPart) or entry.part != PART:
            return super().say(entry, proposer)
        self.index += 1
        return isinstance(self.volumes.run(entry.payload, Context(self.index, 1, self.wall_ms, proposer)), Done)

    def change(self, change, node=None):
        assert self.say(for_volumes(change), node or self.notes.node), change

    def begun(self):
        """Return the operations that the leader would begin now."""
        entries = (each for each in self.plan().entries if isinstance(each, ForPart) and each.part == PART)
        return [VOLUMES.decode(each.payload).operation for each in entries]

    def reasons(self, app="notes"):
        return "\n".join(reason.text for reason in self.plan().reasons if reason.app == app)

    def snapshot(self, reason=Reason.MANUAL, *step):
        record = self.notes
        parts = tuple(SnapshotPart(each.name, f"{self.index:064x}", 5) for each in record.volumes)
        self.change(RecordSnapshot("notes", record.repository, record.epoch, reason, parts, 0, *step))

    def finish_operation(self):
        while (operation := self.notes.operation) is not None:
            if operation.phase in (Phase.SAVING, Phase.STOPPING):
                self.snapshot(Reason.MOVE, operation.id, operation.phase)
            else:
                self.change(AdvanceOperation("notes", operation.id, operation.phase), operation.target)

    def replicate(self, *standbys):
        """Let the leader convert the volumes, and admit standbys on these nodes, which prepare the release."""
        self.act()
        self.finish_operation()
        for node in standbys:
            self.step(Step.COPY, Member(f"{self.index:016x}", node))
            self.step(Step.ADMIT, self.notes.replication.joiner)
            self.builds[node] = tuple(StandbyBuildReport(*key) for key in releases_to_prepare(self.view(), "notes"))
        self.confirm()
        return self

    def confirm(self):
        self.change(ConfirmBarrier("notes", self.notes.replication.primary.id, self.notes.replication.epoch))

    def step(self, step, subject, ends=()):
        group = self.notes.replication
        self.change(ChangeMembers("notes", group.id, group.revision, MemberChange(step, subject, "a test", ends)))

    def promote(self, node):
        group = self.notes.replication
        self.step(Step.CUT_OFF, group.primary)
        self.step(Step.PROMOTE, group.member_on(node), tuple((each.id, 1, 1) for each in group.replicas))
