"""The nodes that suit a standby, and what the scheduler does around a promotion."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.replica_sets import Step
from consensus.ledger.features.runs import SwitchApp, for_runs
from consensus.ledger.features.volume_records import BeginOperation, OperationKind, RequestMove
from daemon.apps.volumes.requests import plan_move
from daemon.apps.volumes.warnings import drain_obstacle
from gossip.record import StandbyBuildReport
from scheduler.manifest.container_spec import Container, SharedMount
from scheduler.manifest.manifest import Manifest
from scheduler.planning.departures import is_tied, movable_replicas
from scheduler.planning.model import EXCLUSIVE_WAIT_S
from scheduler.planning.replication_texts import explain, summary
from scheduler.planning.standbys import failover_obstacle, placement_of, releases_to_prepare
from tests.unit.daemon.test_volume_requests import refusal
from tests.unit.scheduler.cluster import GIB, assigns, member, unassigns
from tests.unit.scheduler.replicated import FOUR, ONE, THREE, TWO, Mesh, manifest

MIXED = "{data: {path: data, replicate: true}, media: {path: media, replicate: false}}"


def placement(mesh):
    return placement_of(mesh.view(), mesh.notes)


def test_an_app_fails_over_only_if_nothing_keeps_it_on_its_node():
    def obstacle(mesh):
        return failover_obstacle(mesh.view(), mesh.notes)

    assert obstacle(Mesh()) == "its volumes are not replicated"
    free = Mesh().replicate(TWO)
    assert obstacle(free) == ""
    assert summary(free.view(), free.notes)[0][-1] == "without n1, notes would fail over, and keep every synced write"
    free.why_no_mount[TWO] = "/dev/fuse does not exist"
    assert "no node with a standby can run it" in summary(free.view(), free.notes)[0][-1]
    assert obstacle(Mesh(manifest(MIXED)).replicate(TWO)) == "the volume media is not replicated"
    pinned = Mesh(replace(manifest(), node="n1")).replicate(TWO)
    assert obstacle(pinned) == "notes is tied to n1"
    assert placement(pinned).holders == {ONE, TWO, THREE}
    shared = Mesh().replicate(TWO)
    shared.deploy(replace(manifest(more="folders: {music: /srv/music}"), node="n1"))
    assert obstacle(shared) == "notes has a shared folder"
    assert summary(shared.view(), shared.notes) == (
        [
            "replicated on n1, n2: notes/data",
            "without n1, notes would wait for a recovery, and keep every synced write",
        ],
        ["notes does not fail over by itself, because notes has a shared folder"],
    )


def test_settings_exclude_a_node_and_measurements_only_keep_a_new_standby_away():
    mesh = Mesh(manifest(more="constraints: {disk: ssd}"), nodes=4).replicate(TWO)
    untrusted = mesh.join(member(5, trusted=False))
    mesh.label(THREE, {"disk": "hdd"})
    mesh.machines[TWO].disk_bytes = mesh.machines[FOUR].disk_bytes = 256 << 20
    found = placement(mesh)
    assert found.excluded == {THREE: "has label disk=hdd, but the app requires disk=ssd", untrusted: "is untrusted"}
    assert found.holders == {ONE, TWO}
    mesh.down(TWO)
    assert TWO not in {*placement(mesh).holders, *placement(mesh).runners, *placement(mesh).excluded}


def test_new_constraints_exclude_a_standby_only_once_their_release_serves():
    mesh = Mesh().replicate(TWO, THREE)
    mesh.label(THREE, {})
    mesh.deploy(manifest(more="constraints: {disk: ssd}"))
    assert not placement(mesh).excluded
    mesh.settle()
    assert list(placement(mesh).excluded) == [THREE]


def test_every_app_that_mounts_the_volumes_counts():
    mesh = Mesh().replicate(TWO)
    container = Container(mounts=(SharedMount("/data", "notes", "data"),))
    mesh.deploy(Manifest("viewer", "", container=container, constraints=(("disk", "ssd"),)))
    mesh.label(THREE, {})
    assert list(placement(mesh).excluded) == [THREE]
    assert not placement(mesh).runners  # no node has reported that it runs containers
    assert releases_to_prepare(mesh.view(), "notes") == [("notes", 1)]


def test_a_standby_reserves_no_memory_and_needs_room_only_while_the_app_runs():
    mesh = Mesh(manifest(more="resources: {memory: 6Gi}")).replicate(TWO, THREE)
    assert placement(mesh).runners == {ONE, TWO, THREE}
    mesh.why_no_mount[THREE] = "/dev/fuse does not exist"
    mesh.deploy(replace(manifest("{}", "resources: {memory: 6Gi}", name="big"), node="n2"))
    mesh.settle()
    assert [each.node for each in mesh.of("big")] == [TWO]
    assert placement(mesh).runners == {ONE}
    lines = "\n".join(explain(mesh.view(), mesh.notes))
    assert "standby on n2: could not run the app now, because n2 has 2Gi of memory free" in lines
    assert "n3 cannot mount a replicated volume" in lines
    assert mesh.say(for_runs(SwitchApp("notes", True)))
    assert placement(mesh).runners == {ONE, TWO}


def test_a_deploy_does_not_wait_for_standbys_which_then_prepare_its_release():
    mesh = Mesh().replicate(TWO, THREE)
    assert placement(mesh).built == {ONE, TWO, THREE}
    mesh.deploy(manifest())
    assert placement(mesh).built == {ONE, TWO, THREE}
    mesh.settle()
    assert [(each.node, each.release) for each in mesh.of("notes")] == [(ONE, 2)]
    mesh.builds[THREE] = (StandbyBuildReport("notes", 2, "pip failed"),)
    assert placement(mesh).built == {ONE}
    assert explain(mesh.view(), mesh.notes) == [
        "volumes: notes/data replicated; the primary is on n1",
        "standby on n2: n2 has not prepared release 2 of notes yet",
        "standby on n3: n3 cannot prepare release 2 of notes: pip failed",
    ]


def test_the_replica_follows_a_promotion_before_the_old_node_is_marked_out():
    mesh = Mesh().replicate(TWO, THREE)
    mesh.promote(THREE)
    plan = mesh.act()
    assert [each.replica_id for each in unassigns(plan)] == ["notes-1"]
    assert [each.node for each in assigns(plan)] == [THREE]
    mesh.out(ONE)
    mesh.settle()
    mesh.back(ONE)
    assert not mesh.plan().entries


def test_an_exclusive_app_waits_until_the_old_replica_has_lost_its_lease():
    mesh = Mesh(manifest(more="exclusive: true")).replicate(TWO, THREE)
    mesh.promote(TWO)
    assert not assigns(mesh.act())
    assert not assigns(mesh.act())
    mesh.now += EXCLUSIVE_WAIT_S
    assert [each.node for each in assigns(mesh.act())] == [TWO]
    mesh.settle()
    mesh.deploy(manifest(more="exclusive: true"))
    assert [each.node for each in assigns(mesh.act())] == [TWO]


@pytest.mark.parametrize(("standbys", "expected"), [((TWO,), []), ((), [OperationKind.RECOVER])])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_snapshot_is_never_preferred_to_a_standby(standbys, expected, is_replaced):
    mesh = Mesh(manifest("{data: {path: data, replicate: true, failover: 30s}}")).replicate(*standbys)
    mesh.out(ONE)
    mesh.plan()
    if is_replaced:
        mesh.facts.members[ONE] = replace(mesh.facts.members[ONE], replaced_by=THREE)
    else:
        mesh.now += 60
    assert [each.kind for each in mesh.begun()] == expected


def test_a_drain_moves_through_snapshots_only_if_no_hand_over_is_possible():
    mesh = Mesh().replicate(TWO)
    mesh.drain(ONE)
    assert not mesh.begun()
    assert "hand the volumes over to a standby" in mesh.reasons()
    mesh.why_no_mount[TWO] = "/dev/fuse does not exist"
    assert not mesh.begun()  # n3 can get a standby
    mesh.why_no_mount[THREE] = "/dev/fuse does not exist"
    assert [each.kind for each in mesh.begun()] == [OperationKind.MOVE]
    mixed = Mesh(manifest(MIXED)).replicate(TWO)
    mixed.drain(ONE)
    assert [each.kind for each in mixed.begun()] == [OperationKind.MOVE]


def test_a_drain_names_the_failed_build_that_it_waits_for():
    mesh = Mesh().replicate(TWO, THREE)
    mesh.drain(ONE)
    mesh.builds[TWO] = (StandbyBuildReport("notes", 1, "pip failed"),)
    assert drain_obstacle(mesh.view(), mesh.notes) == ""
    mesh.builds[THREE] = mesh.builds[TWO]
    assert drain_obstacle(mesh.view(), mesh.notes) == "n2 cannot prepare release 1 of notes: pip failed"


def test_a_stopping_node_waits_for_a_replica_only_if_a_standby_can_take_over():
    mesh = Mesh().replicate(TWO)
    (replica,) = mesh.of("notes")
    assert movable_replicas(mesh.view(), ONE) == [replica]
    assert movable_replicas(mesh.view(), TWO) == []
    mesh.down(TWO)
    assert is_tied(mesh.view(), replica)
    mixed = Mesh(manifest(MIXED)).replicate(TWO)
    assert is_tied(mixed.view(), mixed.of("notes")[0])


def test_a_requested_move_is_a_hand_over_to_a_standby():
    mesh = Mesh(nodes=4).replicate(THREE)
    mesh.machines[TWO].memory_bytes = 64 * GIB
    move = plan_move(mesh.view(), "notes", None)
    assert isinstance(move, RequestMove)
    assert move.operation.target == THREE
    assert plan_move(mesh.view(), "notes", TWO).operation.target == TWO
    mesh.why_no_mount[FOUR] = "/dev/fuse does not exist"
    text = refusal(plan_move, mesh.view(), "notes", FOUR)
    assert "n4 cannot mount" in text
    assert "--plain" in text
    assert isinstance(plan_move(mesh.view(), "notes", FOUR, plain=True), BeginOperation)
    assert isinstance(plan_move(Mesh(manifest(MIXED)).replicate(TWO).view(), "notes", None), BeginOperation)
    mesh.change(move)
    assert refusal(plan_move, mesh.view(), "notes", TWO).startswith("volume.busy")
    assert "moves to n3" in explain(mesh.view(), mesh.notes)[0]
    mesh.step(Step.HAND_OVER, mesh.notes.replication.standby)
    assert "n1 is handing over to n3" in explain(mesh.view(), mesh.notes)[0]
    assert not mesh.plan().entries
