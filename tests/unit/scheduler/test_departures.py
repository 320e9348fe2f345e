"""The replicas of a node that shuts down."""

from __future__ import annotations

import pytest

from consensus.ledger.ledger_entries import ChangeMember
from consensus.ledger.records import UNTIL_RESTARTED
from gossip.members import MemberState
from scheduler.manifest.manifest import Manifest, Resources
from scheduler.planning.departures import movable_replicas
from tests.unit.scheduler.cluster import Cluster, member
from tests.unit.scheduler.test_volume_rollouts import Pinned


def shut_down(mesh, node):
    assert mesh.say(ChangeMember(node, None, None, True, None, None, UNTIL_RESTARTED, None, None))


def movable(mesh, node):
    return [each.app for each in movable_replicas(mesh.view(), node)]


def with_tied_apps():
    mesh = Pinned()
    mesh.deploy(Manifest("tied", "serve", node="n2"))
    mesh.deploy(Manifest("web", "serve", replicas=3))
    mesh.settle()
    assert sorted(each.app for each in mesh.on(mesh.home)) == ["notes", "tied", "web"]
    return mesh


def test_apps_that_cannot_leave_keep_their_replicas_through_the_stop():
    mesh = with_tied_apps()
    staying = [each for each in mesh.on(mesh.home) if each.app != "web"]
    assert movable(mesh, mesh.home) == ["web"]
    shut_down(mesh, mesh.home)
    mesh.settle()
    assert (mesh.on(mesh.home), movable(mesh, mesh.home)) == (staying, [])
    mesh.out(mesh.home)
    mesh.settle()
    assert mesh.on(mesh.home) == staying


def two_nodes(manifest):
    mesh = Cluster()
    home = mesh.join(member(1, labels={"disk": "ssd"}))
    mesh.deploy(manifest)
    mesh.settle()
    return mesh, home, mesh.join(member(2))


def test_a_replica_is_moving_while_its_successor_has_the_last_room():
    mesh, home, other = two_nodes(Manifest("web", "serve", resources=Resources(memory_bytes=5 << 30)))
    shut_down(mesh, home)
    mesh.act()
    assert mesh.on(other) and movable(mesh, home) == ["web"]
    shut_down(mesh, other)
    assert not movable(mesh, home)


@pytest.mark.parametrize("state", [MemberState.AWAY, MemberState.DOWN, MemberState.LEFT])
def test_nothing_moves_to_a_node_that_is_absent(state):
    mesh, home, other = two_nodes(Manifest("web", "serve"))
    assert movable(mesh, home) == ["web"]
    mesh.machines[other].state = state
    assert not movable(mesh, home)


def test_nothing_moves_against_its_constraints():
    mesh, home, _ = two_nodes(Manifest("web", "serve", constraints=(("disk", "ssd"),)))
    assert not movable(mesh, home)
