"""An update that fits on no node beside its old replica takes that replica's room."""

from __future__ import annotations

import pytest

from consensus.ledger.records import ReleaseState
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.dry_run import forecast_deploy
from tests.unit.scheduler.cluster import GIB, Cluster, Machine, member, stored_at_level_29

WEB = "name: web\ncommand: serve\nresources: {memory: 700Mi}\n"


def full_mesh(nodes=1, manifest=None):
    """Return a mesh in which each node has room for one replica, and runs one."""
    cluster = Cluster()
    for number in range(nodes):
        cluster.join(member(number + 1), Machine(memory_bytes=GIB))
    cluster.deploy(manifest or parse(WEB + f"replicas: {nodes}"))
    cluster.settle()
    return cluster


def serving(cluster):
    return sorted(each.release for each in cluster.healthy("web"))


def pass_deadline(cluster):
    cluster.settle()
    cluster.now += 61
    cluster.settle()


def test_the_old_replica_serves_until_its_successor_is_built():
    cluster = full_mesh()
    cluster.building.add(("web", cluster.deploy(parse(WEB))))
    cluster.settle()
    assert (serving(cluster), [each.replaces for each in cluster.of("web")]) == ([1], ["", "web-1"])
    cluster.building.clear()
    cluster.settle()
    assert (serving(cluster), len(cluster.of("web")), cluster.state("web")) == ([2], 1, ReleaseState.STABLE)


def test_a_build_that_never_ends_well_interrupts_nothing():
    cluster = full_mesh()
    cluster.building.add(("web", cluster.deploy(parse(WEB))))
    pass_deadline(cluster)
    assert [each.replica_id for each in cluster.of("web")] == ["web-1"]


def test_one_replica_is_replaced_at_a_time():
    cluster = full_mesh(nodes=3)
    cluster.deploy(parse(WEB + "replicas: 3"))
    for _ in range(20):
        cluster.act()
        assert len(serving(cluster)) >= 2
        cluster.become_healthy()
    assert serving(cluster) == [2, 2, 2]


@pytest.mark.parametrize(
    "manifest",
    [stored_at_level_29(parse(WEB)), parse(WEB)],
    ids=["stored by an older version", "stored by this version"],
)
def test_the_old_release_starts_again_if_the_new_one_fails(manifest):
    cluster = full_mesh(manifest=manifest)
    cluster.broken.add(("web", cluster.deploy(parse(WEB))))
    cluster.settle()
    assert serving(cluster) == []
    pass_deadline(cluster)
    assert (serving(cluster), len(cluster.of("web")), cluster.facts.apps["web"].current) == ([1], 1, 1)


@pytest.mark.parametrize(
    "manifest",
    [
        parse(WEB + "rollout: {max_unavailable: 0}"),
        parse(WEB + "rollout: {max_surge: 1}"),
        stored_at_level_29(parse(WEB)),
        parse(WEB.replace("700Mi", "2Gi")),
    ],
    ids=["max_unavailable", "max_surge", "older release", "too large"],
)
def test_the_old_replica_stays_if_limits_are_set_or_its_room_is_too_small(manifest):
    cluster = full_mesh()
    cluster.deploy(manifest)
    pass_deadline(cluster)
    assert [each.replica_id for each in cluster.healthy("web")] == ["web-1"]


def test_an_update_that_needs_no_more_succeeds_on_a_node_that_is_over_its_capacity():
    cluster = full_mesh()
    (node,) = cluster.machines
    cluster.deploy(parse("name: other\ncommand: serve\nresources: {memory: 60Mi, memory_reserved: auto}"))
    cluster.settle()
    cluster.machines[node].memory_bytes = 720 << 20
    cluster.deploy(parse(WEB + "rollout: {deadline: 2m}"))
    cluster.settle()
    assert (serving(cluster), len(cluster.healthy("other"))) == ([2], 1)


def test_the_old_release_gets_its_room_back_although_a_neighbour_has_grown():
    cluster = full_mesh()
    cluster.deploy(parse("name: other\ncommand: serve\nresources: {memory: 1Gi, memory_reserved: auto}"))
    cluster.settle()
    cluster.memory_mib["other"] = 448
    cluster.broken.add(("web", cluster.deploy(parse(WEB.replace("700Mi", "200Mi")))))
    cluster.settle()
    assert serving(cluster) == []
    pass_deadline(cluster)
    assert serving(cluster) == [1]


def test_a_release_command_shares_the_room_of_the_replica():
    cluster = full_mesh()
    cluster.deploy(parse(WEB + "release_command: migrate"))
    cluster.settle()
    assert (len(cluster.view().active_runs()), serving(cluster)) == (1, [1])


def test_the_plan_says_so():
    steps = forecast_deploy(full_mesh().view(), parse(WEB)).steps[1:]
    assert [step.sign for step in steps] == ["+", "-"]
    assert "in place of web-1, which stops first" in steps[0].text
