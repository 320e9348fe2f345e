"""Part-time nodes get replicas, runs and volumes only as a last resort, and replicas leave them without a gap."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.ledger_entries import ScaleApp
from consensus.ledger.records import ReleaseState
from gossip.record import ReplicaHealth
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Resources, Rollout, Spread
from scheduler.planning.part_time import explain
from scheduler.planning.placement import Placed, landscape_of
from scheduler.planning.spread import crowded
from scheduler.planning.volumes import choose_target
from tests.unit.scheduler.cluster import GIB, Machine, member
from tests.unit.scheduler.test_rebalancing import SETTLE_S, Moving

WEB = Manifest("web", "python app.py", replicas=2, resources=Resources(memory_bytes=GIB))


def mesh(server_gib: int = 8, *, settle_s: float = SETTLE_S) -> tuple[Moving, NodeId, NodeId]:
    """Return a mesh with the small server n1 and the large part-time laptop n2."""
    cluster = Moving(settle_s=settle_s)
    server = cluster.join(member(1), Machine(memory_bytes=server_gib * GIB))
    laptop = replace(member(2, labels={"gpu": "yes"}), may_vote=False)
    return cluster, server, cluster.join(laptop, Machine(cpus=32, memory_bytes=64 * GIB))


def set_part_time(cluster: Moving, node: NodeId, is_part_time: bool) -> None:
    cluster.facts.members[node] = replace(cluster.facts.members[node], may_vote=not is_part_time)


def deployed(cluster: Moving, manifest: Manifest) -> None:
    cluster.deploy(manifest)
    cluster.settle()


def notes(cluster: Moving) -> list[tuple[bool, str]]:
    return list(explain(cluster.view(), cluster.facts.apps["web"]))


def test_replicas_are_not_spread_to_a_part_time_node() -> None:
    cluster, _, _ = mesh(2)
    deployed(cluster, WEB)
    cluster.run(3 * SETTLE_S)
    assert cluster.nodes_of() == ["n1", "n1"] and not cluster.log
    assert "part-time nodes are a last resort" in cluster.of("web")[0].reason
    assert not crowded(cluster.view(), cluster.facts.apps["web"])


def test_constraints_can_ask_for_a_part_time_node() -> None:
    cluster, _, _ = mesh()
    deployed(cluster, replace(WEB, replicas=1, constraints=(("gpu", "yes"),)))
    cluster.run(SETTLE_S)
    assert cluster.nodes_of() == ["n2"] and not cluster.log
    ((is_moving, text),) = notes(cluster)
    assert not is_moving and text.endswith("no other node can run it: n1 lacks the required label gpu=yes")


@pytest.mark.parametrize(("is_allowed", "expected"), [(True, "n3"), (False, "n2")])
def test_an_untrusted_node_that_the_app_allows_comes_first(is_allowed: bool, expected: str) -> None:
    cluster, _, _ = mesh(1)
    cluster.join(member(3, trusted=False))
    deployed(cluster, replace(WEB, untrusted=is_allowed))
    assert cluster.nodes_of() == ["n1", expected]


def test_a_replica_without_other_room_leaves_when_room_appears() -> None:
    cluster, server, _ = mesh(1)
    deployed(cluster, WEB)
    cluster.run(100)
    assert cluster.nodes_of() == ["n1", "n2"] and not cluster.log
    cluster.machines[server].memory_bytes = 2 * GIB
    assert [is_moving for is_moving, _ in notes(cluster)] == [True]
    cluster.run(1)
    assert notes(cluster) == [(True, "web-2 is on the part-time node n2, and is moving to n1")]
    cluster.run(10)
    assert cluster.nodes_of() == ["n1", "n1"] and not notes(cluster)
    assert cluster.stops() == ["moved to web-3 on n1 to leave a part-time node"]


@pytest.mark.parametrize("settle_s", [0, SETTLE_S])
@pytest.mark.parametrize("replicas", [1, 3])
def test_replicas_leave_a_node_that_becomes_part_time_without_a_gap(settle_s: float, replicas: int) -> None:
    cluster, _, laptop = mesh(settle_s=settle_s)
    set_part_time(cluster, laptop, False)
    deployed(cluster, replace(WEB, replicas=replicas, spread=Spread.NONE))
    assert "n2" in cluster.nodes_of()
    set_part_time(cluster, laptop, True)

    def check() -> None:
        assert len(cluster.healthy("web")) >= replicas

    cluster.run(2, check)
    cluster.new_leader()
    cluster.run(30, check)
    assert cluster.nodes_of() == ["n1"] * replicas


def test_a_failed_departure_keeps_the_replica_and_is_not_repeated_at_once() -> None:
    cluster, server, laptop = mesh(settle_s=0)
    set_part_time(cluster, laptop, False)
    deployed(cluster, replace(WEB, replicas=1))
    set_part_time(cluster, laptop, True)
    cluster.new_replicas[server] = ReplicaHealth.UNHEALTHY
    cluster.run(50)
    assert cluster.nodes_of() == ["n2"] and len(cluster.starts()) == 1
    cluster.new_replicas.clear()
    cluster.run(3600)
    assert cluster.nodes_of() == ["n1"]


@pytest.mark.parametrize("change", [{"exclusive": True}, {"rollout": Rollout(1, 0)}])
def test_an_app_that_a_move_would_interrupt_stays_and_names_the_command(change: dict) -> None:
    cluster, _, laptop = mesh()
    set_part_time(cluster, laptop, False)
    deployed(cluster, replace(WEB, replicas=1, **change))
    set_part_time(cluster, laptop, True)
    cluster.run(SETTLE_S)
    ((is_moving, text),) = notes(cluster)
    assert cluster.nodes_of() == ["n2"] and not is_moving and "`freecloud apps restart web` moves it to n1" in text


def test_scaling_down_stops_the_replica_on_the_part_time_node() -> None:
    cluster, _, _ = mesh(2)
    deployed(cluster, replace(WEB, replicas=3))
    assert cluster.say(ScaleApp("web", 2))
    cluster.act()
    assert cluster.nodes_of() == ["n1", "n1"]


def test_a_release_command_avoids_the_part_time_node_that_has_the_build() -> None:
    cluster, server, laptop = mesh()
    set_part_time(cluster, laptop, False)
    deployed(cluster, replace(WEB, replicas=1))
    set_part_time(cluster, laptop, True)
    cluster.deploy(replace(WEB, replicas=1, release_command="migrate"))
    cluster.act()
    assert [run.node for run in cluster.view().active_runs()] == [server]


def test_a_failed_app_yields_its_room_before_a_part_time_node_is_used() -> None:
    cluster, _, _ = mesh(1)
    cluster.broken.add(("bad", 1))
    deployed(cluster, replace(WEB, name="bad", replicas=1))
    app = cluster.facts.apps["bad"]
    cluster.facts.apps["bad"] = replace(app, state=ReleaseState.FAILED)
    deployed(cluster, replace(WEB, replicas=1))
    assert cluster.nodes_of() == ["n1"]


def test_a_deploy_that_fits_nowhere_else_does_not_wait_for_a_sleeping_part_time_node() -> None:
    cluster, _, laptop = mesh()
    cluster.out(laptop)
    deployed(cluster, replace(WEB, resources=Resources(memory_bytes=16 * GIB)))
    assert cluster.state("web") is ReleaseState.FAILED and "n2 is out of service" in cluster.facts.apps["web"].reason


def test_volumes_move_to_a_part_time_node_only_on_request_or_as_a_last_resort() -> None:
    cluster, server, laptop = mesh()
    other = cluster.join(member(3))

    def target(only: NodeId | None = None) -> NodeId:
        view = replace(cluster.view(), volumes={"web": AppVolumes("web", server, "r")})
        answer = choose_target(view, landscape_of(view), "web", 0, only)
        assert isinstance(answer, Placed)
        return answer.node

    assert (target(), target(laptop)) == (other, laptop)
    cluster.out(other)
    assert target() == laptop
