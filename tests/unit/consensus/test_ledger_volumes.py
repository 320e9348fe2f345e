"""Volumes in the ledger: who may change them, what is kept, and the limits. `tests/sim/volumes.py` covers the races."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features import volumes as ledger_volumes
from consensus.ledger.features.volume_records import (
    AbortOperation,
    AddVolume,
    AdvanceOperation,
    BeginOperation,
    DropSnapshots,
    Leftover,
    OperationKind,
    Phase,
    Reason,
    RecordSnapshot,
    RemoveVolumes,
    SnapshotPart,
    Tidied,
    VolumeOperation,
    for_volumes,
)
from consensus.ledger.features.volume_retention import DAY_MS, outlasts
from consensus.ledger.ledger_entries import RemoveApp
from tests.sim.volumes import APP, NAME, World
from tests.unit.consensus.test_ledger_state import Script, code

FIRST, SECOND = "1" * 16, "2" * 16


class Mesh:
    def __init__(self):
        self.world = World(0)
        self.state = self.world.state.volumes
        self.home, self.other, _ = (node.id for node in self.world.nodes)
        assert self.say(AddVolume(APP, NAME, FIRST)) == "done"

    @property
    def record(self):
        return self.state.apps[APP]

    def say(self, change, node=None):
        return code(self.world.say(for_volumes(change), node or self.home))

    def save(self, content, reason=Reason.SCHEDULE, epoch=1, node=None, step=()):
        parts = (SnapshotPart(NAME, f"{content:064x}", 1),)
        return self.say(RecordSnapshot(APP, FIRST, epoch, reason, parts, 0, *step), node)

    def begin(self, kind, target, **fields):
        return self.say(BeginOperation(APP, self.record.epoch, VolumeOperation(SECOND, kind, target, **fields)))


@pytest.fixture
def mesh():
    return Mesh()


def test_a_mesh_below_the_level_refuses():
    assert code(Script().say(for_volumes(AddVolume(APP, NAME, FIRST)))) == "upgrade-needed"


def test_the_first_volume_decides_the_node_and_outlives_the_app(mesh):
    assert mesh.say(AddVolume(APP, "more", SECOND), mesh.other) == "conflict"
    assert mesh.say(AddVolume(APP, "../more", SECOND)) == "usage"
    mesh.world.script.say(RemoveApp(APP))
    assert [volume.name for volume in mesh.record.volumes] == [NAME]


def test_a_volume_goes_back_to_the_snapshot_before_a_dropped_one(mesh):
    assert [mesh.save(content, Reason.MANUAL) for content in (1, 2, 3)] == ["done"] * 3
    assert mesh.say(DropSnapshots(APP, 2, (3,)), mesh.other) == "conflict"
    assert mesh.say(DropSnapshots(APP, 1, (2, 3)), mesh.other) == "done"
    (volume,), (snapshot,) = mesh.record.volumes, mesh.record.snapshots
    assert (volume.snapshot, mesh.record.saved_ms(volume)) == (1, snapshot.created_ms)
    assert mesh.begin(OperationKind.RECOVER, mesh.other) == "done"
    assert mesh.say(DropSnapshots(APP, 1, (1,)), mesh.other) == "volume.busy"


def test_a_recovery_keeps_the_old_folder_and_refuses_the_old_nodes_snapshots(mesh):
    assert (mesh.save(1), mesh.save(2, node=mesh.other)) == ("done", "conflict")
    assert mesh.begin(OperationKind.RECOVER, mesh.other) == "done"
    assert mesh.save(2) == "conflict"
    assert mesh.say(AdvanceOperation(APP, SECOND, Phase.COPYING), mesh.other) == "done"
    assert (mesh.save(2), mesh.save(2, node=mesh.other)) == ("conflict", "conflict")
    assert mesh.save(2, epoch=2, node=mesh.other) == "done"
    assert [(each.node, each.folder, each.is_kept) for each in mesh.state.leftovers] == [(mesh.home, FIRST, True)]
    assert mesh.say(AbortOperation(APP, SECOND, "late")) == "conflict"


def test_a_recovery_after_a_restore_uses_the_restored_snapshot(mesh):
    mesh.save(1)
    mesh.begin(OperationKind.RESTORE, mesh.home, names=(NAME,), snapshot=1)
    assert mesh.say(RemoveVolumes(APP, 1, (NAME,))) == "volume.busy"
    mesh.say(AdvanceOperation(APP, SECOND, Phase.COPYING))
    mesh.save(2, Reason.RESTORE, step=(SECOND, Phase.STOPPING))
    mesh.say(AdvanceOperation(APP, SECOND, Phase.FINISHING))
    assert (mesh.record.volume(NAME).snapshot, mesh.state.outcome(SECOND).operation.replaced) == (1, 2)


def test_retention_keeps_recent_daily_and_protected_snapshots(mesh):
    for number in range(1, 201):  # ten a day
        mesh.world.script.time_ms = (20_000 * 10 + number - 1) * DAY_MS // 10
        mesh.save(number, Reason.MANUAL if number in (105, 135) else Reason.SCHEDULE)
    mesh.save(200)
    assert [each.number for each in mesh.record.snapshots] == [135, *range(140, 200, 10), *range(193, 201)]
    now_ms = mesh.world.script.time_ms
    assert [outlasts(mesh.record, number, 2, now_ms) for number in (194, 195)] == [False, True]


def test_frequent_snapshots_of_changes_displace_no_scheduled_one(mesh):
    for content in range(1, 151):  # one each minute; the schedule finds nothing new
        mesh.save(content, Reason.CHANGE)
        if content % 15 == 0:
            mesh.save(content)
    kept = [(each.reason, int(each.parts[0].restic_id, 16)) for each in mesh.record.snapshots]
    assert [content for reason, content in kept if reason is Reason.SCHEDULE] == list(range(45, 151, 15))
    assert [content for reason, content in kept if reason is Reason.CHANGE] == list(range(146, 151))


def test_removing_the_last_volume_gives_up_its_folder_and_repository(mesh):
    assert mesh.say(RemoveVolumes(APP, 1, (NAME,))) == "done"
    (leftover,) = mesh.state.leftovers
    assert (dict(mesh.state.apps), leftover.is_kept, mesh.state.dead_repositories) == ({}, False, (FIRST,))
    mesh.say(Tidied(deleted=(leftover,)), mesh.other)
    assert mesh.state.leftovers == (leftover,)
    mesh.say(Tidied(deleted=(leftover,), repositories=(FIRST,)))
    assert mesh.state.snapshot(0) == b""


def test_only_an_unknown_folder_is_set_aside(mesh):
    known = Leftover(APP, mesh.home, NAME, FIRST, False)
    mesh.say(Tidied(found=(known, replace(known, folder=SECOND))))
    assert [(each.folder, each.is_kept) for each in mesh.state.leftovers] == [(SECOND, True)]


@pytest.mark.parametrize(("limit", "sharing_level"), [("VOLUMES_MAX", 0), ("EARLIER_VOLUMES_MAX", 99)])
def test_the_number_of_volumes_is_limited(mesh, monkeypatch, limit, sharing_level):
    monkeypatch.setattr(ledger_volumes, "SHARING_LEVEL", sharing_level)
    monkeypatch.setattr(ledger_volumes, limit, 1)
    monkeypatch.setattr(ledger_volumes, "APPS_MAX", 1)
    assert mesh.say(AddVolume(APP, "more", SECOND)) == "limit.volumes"
    upload = VolumeOperation(SECOND, OperationKind.IMPORT, mesh.home, (NAME,), upload="u")
    assert mesh.say(BeginOperation("other", 0, upload)) == "limit.volumes"
