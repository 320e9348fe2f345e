"""Replicated volumes in the ledger. `tests/sim/test_replicated_volumes.py` covers the races between the members."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.replica_sets import Keep, Member, MemberChange, Step
from consensus.ledger.features.volume_records import (
    AbortOperation,
    AddVolume,
    AdvanceOperation,
    AllowStranding,
    BeginOperation,
    ChangeMembers,
    ConfirmBarrier,
    DiscardStores,
    ForcePrimary,
    Leftover,
    OperationKind,
    Reason,
    RecordSnapshot,
    RemoveVolumes,
    RequestMove,
    RestartPrimary,
    SetOwners,
    SnapshotPart,
    Tidied,
    TidiedStores,
    VolumeOperation,
)
from consensus.ledger.ledger_entries import OpenEpoch, RaiseFeatureLevel
from consensus.ledger.ledger_state import LedgerState
from scheduler.volumes.steps import may_write
from tests.sim.volumes import APP, NAME
from tests.unit.consensus.test_ledger_volumes import FIRST, SECOND, Mesh

STORE, STANDBY, OPERATION, FOLDER = (digit * 16 for digit in "abcd")
PARTS = (SnapshotPart(NAME, "1" * 64, 1),)


class StoreMesh(Mesh):
    def __init__(self):
        super().__init__()
        self.world.script.say(RaiseFeatureLevel(31))

    @property
    def group(self):
        return self.record.replication

    @property
    def retired(self):
        return {each.copy.id: each.copy.keep for each in self.state.retired}

    def start(self, kind, target, identity=OPERATION, **fields):
        return self.say(BeginOperation(APP, self.record.epoch, VolumeOperation(identity, kind, target, **fields)))

    def save_step(self, parts=PARTS, failure=""):
        record, operation = self.record, self.record.operation
        entry = RecordSnapshot(APP, FIRST, record.epoch, Reason.MOVE, parts, 0, operation.id, operation.phase, failure)
        return self.say(entry, record.node)

    def advance(self, **fields):
        operation = self.record.operation
        return self.say(AdvanceOperation(APP, operation.id, operation.phase, **fields), operation.target)

    def step(self, step, member=None, **fields):
        change = MemberChange(step, member or self.group.primary, "of a test", **fields)
        return self.say(ChangeMembers(APP, self.group.id, self.group.revision, change))

    def confirm(self):
        return self.say(ConfirmBarrier(APP, self.group.primary.id, self.group.epoch), self.record.node)

    def replicate(self):
        assert self.start(OperationKind.CONVERT, self.home, STORE, names=(NAME,)) == "done"
        assert [self.save_step(), self.save_step(), self.advance()] == ["done"] * 3
        assert self.say(Tidied(deleted=self.state.leftovers)) == "done"
        assert self.step(Step.COPY, Member(STANDBY, self.other)) == "done"
        assert [self.step(Step.ADMIT, self.group.joiner), self.confirm()] == ["done"] * 2

    def promote(self):
        standby = self.group.standby
        assert self.group.is_cut_off or self.step(Step.CUT_OFF) == "done"
        assert self.step(Step.PROMOTE, standby, ends=((standby.id, 1, 1),)) == "done"

    def restore(self, failure=""):
        assert self.start(OperationKind.RESTORE, self.record.node, names=(NAME,), snapshot=1) == "done"
        assert [self.advance(), self.save_step(() if failure else PARTS, failure)] == ["done"] * 2

    def request_move(self):
        return self.say(RequestMove(APP, self.record.epoch, VolumeOperation(SECOND, OperationKind.MOVE, self.other)))


@pytest.fixture
def plain():
    return StoreMesh()


@pytest.fixture
def mesh(plain):
    plain.replicate()
    return plain


def test_a_conversion_needs_a_snapshot_and_discards_only_the_plain_folder(plain):
    assert plain.start(OperationKind.CONVERT, plain.home, STORE, names=("unknown",)) == "usage"
    assert plain.start(OperationKind.CONVERT, plain.other, STORE, names=(NAME,)) == "usage"
    assert plain.start(OperationKind.CONVERT, plain.home, STORE, names=(NAME,)) == "done"
    assert plain.state.stores_on(plain.home) == {(APP, STORE)}
    assert plain.save_step() == "done" and plain.record.is_held
    assert plain.advance() == plain.save_step(()) == plain.save_step(failure="the disk is full") == "usage"
    assert plain.save_step() == plain.advance(has_owners=True) == "done"
    group, (old,) = plain.group, plain.state.leftovers
    assert (group.id, group.primary.id, group.is_alone, group.has_owners) == (STORE, STORE, True, True)
    assert (old.folder, old.is_kept, old.is_replicated) == (FIRST, False, False)
    assert plain.say(Tidied(deleted=(old,))) == "done"
    assert plain.state.folders_on(plain.home) == set()
    assert plain.state.folders_on(plain.home, in_store=True) == {(APP, NAME, FIRST)}
    assert plain.start(OperationKind.CONVERT, plain.home, names=(NAME,)) == "conflict"


def test_an_aborted_conversion_retires_its_store_and_leaves_the_folder(plain):
    before = plain.record
    assert plain.start(OperationKind.CONVERT, plain.home, STORE, names=(NAME,), unsaved="it is new") == "done"
    assert plain.save_step(()) == plain.say(AbortOperation(APP, STORE, "cancelled")) == "done"
    assert (plain.record, plain.state.leftovers, plain.retired) == (before, (), {STORE: Keep.NO})
    assert plain.start(OperationKind.CONVERT, plain.home, STORE, names=(NAME,)) == "conflict"


def test_only_the_primarys_node_restarts_it_once_in_an_epoch_and_not_while_it_is_held(mesh):
    restart = RestartPrimary(APP, STORE, mesh.group.epoch)
    assert mesh.say(restart, mesh.other) == mesh.say(SetOwners(APP, STORE, True), mesh.other) == "conflict"
    assert [mesh.say(restart), mesh.say(restart)] == ["done", "conflict"]
    assert (mesh.group.epoch, mesh.group.in_sync) == (restart.epoch + 1, True)
    assert mesh.step(Step.HAND_OVER, mesh.group.standby) == "done" and mesh.record.is_held
    assert mesh.say(RestartPrimary(APP, STORE, mesh.group.epoch)) == "conflict"


def test_a_plain_volume_prevents_a_promotion_until_it_may_be_stranded(mesh):
    assert mesh.say(AddVolume(APP, "cache", FOLDER, replication=SECOND)) == "conflict"
    assert mesh.say(AddVolume(APP, "cache", FOLDER)) == "done"
    group = mesh.group
    assert mesh.step(Step.CUT_OFF) == mesh.step(Step.HAND_OVER, group.standby) == mesh.request_move() == "conflict"
    assert mesh.say(AllowStranding(APP, group.id, group.revision, True)) == "done"
    assert mesh.step(Step.CUT_OFF) == "done"
    assert mesh.say(AllowStranding(APP, group.id, mesh.group.revision, False)) == "conflict"
    mesh.promote()
    assert mesh.record.stranded == ("cache",) and not mesh.record.allows_promotion


def test_a_stranded_volume_keeps_its_old_folder_and_is_recovered_beside_the_store(mesh):
    assert mesh.say(AddVolume(APP, "cache", FOLDER)) == "done"
    assert mesh.say(ForcePrimary(APP, mesh.group.id, mesh.group.revision, mesh.group.standby)) == "done"
    assert not may_write(mesh.record, mesh.other) and not mesh.state.folders_on(mesh.other)
    assert mesh.start(OperationKind.MOVE, mesh.home) == "conflict"
    assert mesh.start(OperationKind.RECOVER, mesh.other, names=("cache", NAME)) == "usage"
    assert mesh.start(OperationKind.RECOVER, mesh.other, names=("cache",)) == mesh.advance() == "done"
    assert may_write(mesh.record, mesh.other) and mesh.record.volume(NAME).is_replicated
    assert mesh.state.folders_on(mesh.other) == {(APP, "cache", OPERATION)}
    assert [(each.node, each.folder, each.is_kept) for each in mesh.state.leftovers] == [(mesh.home, FOLDER, True)]


def test_a_volume_joins_and_leaves_the_store_while_the_members_stay(mesh):
    assert mesh.say(AddVolume(APP, "cache", FOLDER)) == "done"
    group, parts = mesh.group, (SnapshotPart("cache", "2" * 64, 1),)
    assert mesh.start(OperationKind.MOVE, mesh.home, names=(NAME,), is_replicated=True) == "usage"
    assert mesh.start(OperationKind.MOVE, mesh.other, names=("cache",), is_replicated=True) == "usage"
    for folder, joins in ((OPERATION, True), (SECOND, False)):
        assert mesh.start(OperationKind.MOVE, mesh.home, folder, names=("cache",), is_replicated=joins) == "done"
        assert mesh.save_step() == "usage"
        assert [mesh.save_step(parts), mesh.advance(), mesh.save_step(parts), mesh.advance()] == ["done"] * 4
        assert (APP, "cache", folder) in mesh.state.folders_on(mesh.home, in_store=joins)
        assert mesh.group == group and mesh.record.is_fully_replicated is joins
    assert [(each.folder, each.is_replicated) for each in mesh.state.leftovers] == [(FOLDER, False), (OPERATION, True)]


def test_the_volumes_stay_as_they_are_while_the_primary_is_cut_off(mesh):
    assert mesh.step(Step.CUT_OFF) == "done"
    assert mesh.say(AddVolume(APP, "cache", FOLDER)) == "volume.busy"
    assert mesh.start(OperationKind.RESTORE, mesh.home, names=(NAME,), snapshot=1) == "volume.busy"
    assert mesh.save(7, epoch=mesh.record.epoch) == "conflict"
    assert mesh.start(OperationKind.RECOVER, mesh.other) == "done"


def test_a_promotion_aborts_a_restore_whose_folder_follows_the_primary(mesh):
    mesh.restore()
    epoch = mesh.record.epoch
    assert mesh.step(Step.CUT_OFF) == "done" and mesh.advance() == "conflict"
    mesh.promote()
    assert (mesh.record.node, mesh.record.epoch, mesh.record.operation) == (mesh.other, epoch + 1, None)
    assert "replaced" in mesh.state.outcome(OPERATION).error
    assert mesh.state.folders_on(mesh.other, in_store=True) == {(APP, NAME, FIRST), (APP, NAME, OPERATION)}
    assert mesh.state.folders_on(mesh.home, in_store=True) == set()
    assert mesh.save(7, epoch=epoch) == mesh.save(7, epoch=epoch + 1) == "conflict"
    assert mesh.group.joiner.id == STORE and not mesh.retired


def test_only_the_primary_reports_folders_in_the_store_and_they_outlive_its_node(mesh):
    found = Leftover(APP, mesh.home, NAME, FOLDER, False, is_replicated=True)
    assert mesh.say(Tidied(found=(found,)), mesh.other) == "done" and not mesh.state.leftovers
    assert mesh.say(Tidied(found=(found, replace(found, folder=FIRST)))) == "done"
    mesh.state.forget(mesh.home)
    mesh.promote()
    assert [(each.node, each.folder, each.is_kept) for each in mesh.state.leftovers] == [(mesh.other, FOLDER, True)]


def test_a_late_entry_cannot_make_a_volume_of_a_folder_that_was_set_aside(mesh):
    assert mesh.say(Tidied(found=(Leftover(APP, mesh.home, "more", FOLDER, True, is_replicated=True),))) == "done"
    assert mesh.say(AddVolume(APP, "more", FOLDER, replication=STORE)) == "conflict"


def test_replication_ends_with_the_last_replicated_volume(mesh):
    assert mesh.say(AddVolume(APP, "more", FOLDER, replication=STORE)) == mesh.request_move() == "done"
    assert mesh.say(RemoveVolumes(APP, mesh.record.epoch, ("more",))) == "done"
    assert [each.is_replicated for each in mesh.state.leftovers] == [True] and mesh.group is not None
    assert mesh.say(RemoveVolumes(APP, mesh.record.epoch, (NAME,))) == "done"
    assert (mesh.state.leftovers, mesh.retired) == ((), {STORE: Keep.NO, STANDBY: Keep.NO})
    assert mesh.state.outcome(SECOND).error
    assert mesh.say(TidiedStores(APP, deleted=(STORE, STANDBY))) == "done"
    assert mesh.retired == {STANDBY: Keep.NO}


@pytest.mark.parametrize("has_kept_folder", [False, True])
def test_a_move_by_snapshots_ends_replication_but_deletes_no_folder_that_was_set_aside(mesh, has_kept_folder):
    mesh.restore("the snapshot failed" if has_kept_folder else "")
    assert mesh.advance() == "done" and mesh.record.volume(NAME).is_replicated
    assert mesh.start(OperationKind.MOVE, mesh.home, FOLDER, names=(NAME,)) == "done"
    assert [mesh.save_step(), mesh.advance(), mesh.save_step(), mesh.advance()] == ["done"] * 4
    assert mesh.group is None and mesh.state.folders_on(mesh.home) == {(APP, NAME, FOLDER)}
    assert mesh.state.leftovers == ()
    assert mesh.retired == {STORE: Keep.ALWAYS if has_kept_folder else Keep.NO, STANDBY: Keep.NO}


def test_a_recovery_from_snapshots_keeps_the_stores_but_a_later_store_cannot_be_replaced_by_them(mesh):
    assert mesh.request_move() == mesh.start(OperationKind.RECOVER, mesh.other) == mesh.advance() == "done"
    assert mesh.retired == {STORE: Keep.ALWAYS, STANDBY: Keep.ALWAYS} and mesh.state.outcome(SECOND).error
    assert mesh.start(OperationKind.CONVERT, mesh.other, FOLDER, names=(NAME,), unsaved="of a test") == "done"
    assert mesh.save_step(()) == mesh.advance() == "done"
    assert mesh.say(ForcePrimary(APP, FOLDER, mesh.group.revision, Member(STORE, mesh.home))) == "not-found"
    assert mesh.say(DiscardStores(APP, (STORE,))) == "done"
    assert mesh.retired == {STORE: Keep.NO, STANDBY: Keep.ALWAYS}


def test_a_forced_primary_runs_alone_and_can_be_replaced_by_the_store_that_it_set_aside(mesh):
    first, epoch = mesh.group.primary, mesh.group.epoch
    assert mesh.say(ForcePrimary(APP, STORE, mesh.group.revision, mesh.group.standby)) == "done"
    assert (mesh.record.node, mesh.group.is_alone, mesh.group.epoch) == (mesh.other, True, epoch + 1)
    assert mesh.confirm() == "done" and mesh.retired == {STORE: Keep.ALWAYS}
    assert mesh.say(ForcePrimary(APP, STORE, mesh.group.revision, first)) == "done"
    assert (mesh.record.node, mesh.retired) == (mesh.home, {STANDBY: Keep.ALWAYS})


def test_a_requested_move_excludes_operations_until_it_has_an_outcome(mesh):
    assert mesh.request_move() == "done"
    assert mesh.request_move() == mesh.start(OperationKind.MOVE, mesh.other) == "volume.busy"
    planned = ChangeMembers(APP, STORE, mesh.group.revision, MemberChange(Step.HAND_OVER, mesh.group.standby, ""))
    assert mesh.say(AbortOperation(APP, SECOND, "cancelled")) == "done"
    assert mesh.say(planned) == "conflict"
    assert (mesh.state.outcome(SECOND).error, mesh.group.move) == ("cancelled", None)


def test_an_unknown_store_is_kept_and_the_state_survives_a_snapshot(mesh):
    assert mesh.say(TidiedStores(APP, found=(STORE, FOLDER, "../other"))) == mesh.request_move() == "done"
    assert mesh.retired == {FOLDER: Keep.ALWAYS}
    restored = LedgerState()
    restored.restore(mesh.world.state.snapshot())
    assert (restored.volumes.apps, restored.volumes.retired) == (mesh.state.apps, mesh.state.retired)
    mesh.state.forget(mesh.home)
    assert not mesh.retired


@pytest.mark.parametrize("step", [Step.REMOVE, Step.PROMOTE])
def test_a_store_from_before_a_recovery_of_the_mesh_is_kept(step):
    mesh = StoreMesh()
    mesh.replicate()
    mesh.world.script.say(OpenEpoch(2, "of a test"))
    if step is Step.PROMOTE:
        mesh.promote()
    leaving = mesh.group.members[-1]
    assert [mesh.step(Step.REMOVE, leaving), mesh.step(Step.RUN_ALONE), mesh.confirm()] == ["done"] * 3
    assert mesh.step(Step.COPY, new := Member("e" * 16, leaving.node)) == "done"
    assert mesh.step(Step.REMOVE, mesh.group.joiner) == "done"
    assert mesh.retired == {leaving.id: Keep.ALWAYS, new.id: Keep.NO}
