"""When the leader puts volumes into a store, and when it takes them out again."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.volume_records import AbortOperation, AddVolume, BeginOperation, OperationKind
from consensus.ledger.ledger_entries import RemoveApp
from gossip.members import MemberState
from mesh.levels import GATE
from scheduler.planning import conversion, replication_texts, standbys
from tests.unit.scheduler.replicated import ONE, THREE, TWO, Mesh, manifest

BOTH = "{data: {path: data, replicate: true}, media: {path: media, replicate: %s}}"


def kinds(mesh):
    return [(each.kind, each.target, each.names) for each in mesh.begun()]


def test_volumes_are_converted_unless_they_decline():
    assert kinds(Mesh()) == [(OperationKind.CONVERT, ONE, ("data",))]
    assert kinds(Mesh(manifest(BOTH % "false"))) == [(OperationKind.CONVERT, ONE, ("data",))]
    assert kinds(Mesh(manifest("{data: data}"))) == kinds(Mesh())
    assert Mesh(manifest("{data: {path: data, replicate: false}}")).plan().reasons == ()
    converted = Mesh().replicate()
    assert converted.notes.is_fully_replicated
    assert not converted.plan().entries


def test_an_unused_volume_joins_the_store_because_it_would_prevent_a_failover():
    mesh = Mesh()
    mesh.change(AddVolume("notes", "old", "c" * 16))
    assert kinds(mesh) == [(OperationKind.CONVERT, ONE, ("data", "old"))]


def test_each_obstacle_is_named_and_its_end_begins_the_conversion():
    assert "only one always-on node" in Mesh(nodes=1).reasons()
    mesh = Mesh(manifest(more="constraints: {disk: ssd}"))
    mesh.why_no_mount[ONE] = "/dev/fuse does not exist"
    assert "n1 cannot mount a replicated volume, because /dev/fuse does not exist" in mesh.reasons()
    mesh.why_no_mount[ONE] = None
    assert "n1 has not reported yet" in mesh.reasons()
    mesh.why_no_mount.clear()
    mesh.label(TWO, {})
    mesh.machines[THREE].disk_bytes = 256 << 20
    why = conversion.why_plain(mesh.view(), mesh.notes, "data")
    assert "n2 lacks the required label disk=ssd" in why
    assert "n3 has 256Mi of disk free, but a standby needs 512Mi" in why
    assert replication_texts.summary(mesh.view(), mesh.notes) == (
        ["without n1, notes would stop, and may lose recent writes"],
        [f"the volumes of notes are not replicated, because {why}"],
    )
    assert not mesh.begun()
    mesh.machines[THREE].disk_bytes = 1 << 30
    mesh.machines[ONE].state = MemberState.SUSPECT
    assert not mesh.begun()
    mesh.machines[ONE].state = MemberState.ALIVE
    assert mesh.begun()


def test_nothing_is_converted_during_an_upgrade(monkeypatch):
    mesh = Mesh()
    monkeypatch.setattr(GATE, "_read_level", lambda: 30)
    assert "not every trusted node is upgraded" in mesh.reasons()
    assert not mesh.begun()


def test_a_conversion_waits_for_a_rollout():
    mesh = Mesh()
    mesh.deploy(manifest())
    assert "replicate the volumes after the rollout of notes" in mesh.reasons()
    assert not mesh.begun()
    mesh.settle()
    assert mesh.notes.operation.kind is OperationKind.CONVERT


def test_a_conversion_lets_the_deploy_finish():
    mesh = Mesh()
    mesh.wall_ms = mesh.facts.apps["notes"].changed_ms + 4000
    assert (mesh.begun(), mesh.plan().next_check_s) == ([], 6)
    mesh.wall_ms += 6000
    assert mesh.begun()


def test_one_app_is_converted_at_a_time():
    mesh = Mesh(nodes=1)
    mesh.add_app(manifest(name="wiki"))
    mesh.join(replace(mesh.facts.members[ONE], node_id=TWO, name="n2"))
    assert len(mesh.begun()) == 1
    mesh.act()
    assert "after the conversion of the volumes of notes" in mesh.reasons("wiki")
    mesh.finish_operation()
    mesh.act()
    assert mesh.volumes.apps["wiki"].operation.kind is OperationKind.CONVERT


def test_the_pause_after_a_failure_doubles():
    mesh = Mesh()
    for pause_s in (60, 120, 240):
        mesh.act()
        mesh.change(AbortOperation("notes", mesh.notes.operation.id, "the disk is full"))
        assert mesh.plan().next_check_s == pause_s
        mesh.wall_ms += pause_s * 1000 - 1
        assert "the last attempt failed: the disk is full" in mesh.reasons()
        assert not mesh.begun()
        mesh.wall_ms += 1
    assert mesh.begun()


def test_without_snapshots_the_owner_agrees_by_taking_one():
    mesh = Mesh(manifest("{data: {path: data, replicate: true, snapshots: off}}"))
    assert "it begins after `freecloud volumes snapshot notes`" in mesh.reasons()
    assert not mesh.begun()
    mesh.wall_ms += 60_000
    mesh.snapshot()
    assert mesh.begun()


def test_only_a_new_app_is_converted_without_a_snapshot():
    mesh = Mesh()
    assert conversion.first_conversion(mesh.view(), mesh.notes, "d" * 16) is None
    for name, earlier, is_new in (("wiki", None, True), ("blog", manifest("{}", name="blog"), False)):
        if earlier is not None:
            mesh.deploy(earlier)
        mesh.deploy(manifest(name=name))
        mesh.change(AddVolume(name, "data", "e" * 16))
        operation = conversion.first_conversion(mesh.view(), mesh.volumes.apps[name], "d" * 16)
        assert (operation is not None) is is_new
    mesh.change(
        BeginOperation("wiki", 1, conversion.first_conversion(mesh.view(), mesh.volumes.apps["wiki"], "d" * 16))
    )
    assert mesh.volumes.apps["wiki"].is_held


@pytest.mark.parametrize(
    ("before", "after", "stored"), [("true", "false", ["data"]), ("false", "true", ["data", "media"])]
)
def test_a_later_change_of_replicate_takes_effect(before, after, stored):
    mesh = Mesh(manifest(BOTH % before)).replicate(TWO)
    members = mesh.notes.replication
    mesh.deploy(manifest(BOTH % after))
    mesh.settle()
    operation = mesh.notes.operation
    assert (operation.kind, operation.target, operation.names) == (OperationKind.MOVE, ONE, ("media",))
    assert "one short restart" in replication_texts.summary(mesh.view(), mesh.notes)[0][0]
    mesh.finish_operation()
    assert mesh.notes.replication == members
    assert [each.name for each in mesh.notes.volumes if each.is_replicated] == stored
    assert not mesh.plan().entries


def test_failover_promotes_a_standby_and_recovers_only_the_plain_volume():
    volumes = "{data: {path: data, replicate: true, failover: 1m}, media: {path: m, replicate: false, failover: 1m}}"
    mesh = Mesh(manifest(volumes)).replicate(TWO, THREE)
    mesh.snapshot()
    mesh.out(ONE)
    mesh.act()
    assert not standbys.may_fail_over(mesh.view(), mesh.notes)
    mesh.now += 120
    mesh.act()
    assert standbys.may_fail_over(mesh.view(), mesh.notes) and mesh.notes.operation is None
    mesh.promote(TWO)
    assert kinds(mesh) == [(OperationKind.RECOVER, TWO, ("media",))]
    mesh.act()
    mesh.act()
    mesh.finish_operation()
    assert (mesh.notes.stranded, mesh.notes.volume("data").is_replicated) == ((), True)
    assert not standbys.may_fail_over(mesh.view(), mesh.notes)


def test_by_default_only_what_the_owner_can_change_is_a_warning():
    assert Mesh(manifest("{data: data}"), nodes=1).plan().reasons == ()
    mesh = Mesh(manifest("{data: {path: data, snapshots: off}}"))
    assert "`snapshots: off`" in replication_texts.summary(mesh.view(), mesh.notes)[1][0]
    mesh.why_no_mount[ONE] = "/dev/fuse does not exist"
    notices, warnings = replication_texts.summary(mesh.view(), mesh.notes)
    assert "/dev/fuse does not exist" in notices[0] and not warnings


def test_a_nearly_full_node_keeps_its_plain_folders():
    mesh = Mesh()
    mesh.machines[ONE].disk_bytes = 256 << 20
    assert "n1 has 256Mi of disk free, but its store needs 512Mi" in mesh.reasons()
    assert not mesh.begun()


def test_a_release_that_declines_replication_ends_a_conversion_before_its_stop():
    mesh = Mesh()
    mesh.act()
    assert mesh.notes.operation.kind is OperationKind.CONVERT
    mesh.deploy(manifest("{data: {path: data, replicate: false}}"))
    mesh.settle()
    assert (mesh.notes.operation, mesh.notes.replication) == (None, None)


def test_the_store_of_a_removed_app_ends_after_an_hour():
    mesh = Mesh().replicate(TWO)
    mesh.say(RemoveApp("notes"))
    mesh.settle()
    assert mesh.notes.operation is None
    assert mesh.plan().next_check_s <= conversion.UNUSED_S
    mesh.now += conversion.UNUSED_S
    mesh.act()
    mesh.finish_operation()
    assert mesh.notes.replication is None
    assert not mesh.plan().entries
