"""When the leader fails a release before its rollout deadline."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.records import ReleaseState
from gossip.record import ReplicaHealth
from mesh.errors import MissingError
from scheduler.agent.diagnosis import explain_error
from scheduler.agent.start_record import StartRecord
from scheduler.manifest.manifest import Resources
from scheduler.planning.dry_run import forecast_deploy
from scheduler.planning.model import INSTALLING, LONG_SEEN, PREPARING_RETRIES_MAX
from scheduler.planning.timers import TROUBLE_RESTARTS
from tests.unit.scheduler.cluster import GIB, Cluster
from tests.unit.scheduler.test_reconcile import WEB, cluster_of, running

NOT_FOUND = "cannot start: command not found: gunicorn; restarting in 1 s"
HUGE = replace(WEB, resources=Resources(memory_bytes=64 * GIB))


def report(cluster: Cluster, detail: str, *replica_ids: str) -> None:
    for replica_id in replica_ids:
        cluster.health[replica_id], cluster.details[replica_id] = ReplicaHealth.BACKING_OFF, detail
    cluster.act()


def test_a_release_that_cannot_start_is_rolled_back_at_once_and_the_old_replicas_stay() -> None:
    cluster = running()
    before = set(cluster.facts.assignments)
    cluster.deploy(WEB)
    cluster.act()
    report(cluster, NOT_FOUND, "web-4")
    report(cluster, NOT_FOUND, "web-5")
    app = cluster.facts.apps["web"]
    assert (app.current, app.state) == (1, ReleaseState.FAILED)
    assert app.reason.startswith("release 2 failed: command not found: gunicorn (web-5 on n")
    cluster.settle()
    assert set(cluster.facts.assignments) == before


@pytest.mark.parametrize("is_update", [False, True])
@pytest.mark.parametrize("replicas", [1, 2, 3])
@pytest.mark.parametrize("faulty", range(3))
def test_one_faulty_node_does_not_fail_a_release(faulty: int, replicas: int, is_update: bool) -> None:
    manifest = replace(WEB, replicas=replicas)
    cluster = running(manifest, count=3) if is_update else cluster_of(3)
    node, release = list(cluster.machines)[faulty], cluster.deploy(manifest)
    for _ in range(12):
        cluster.act()
        failing = [each.replica_id for each in cluster.on(node) if each.release == release]
        report(cluster, NOT_FOUND, *failing)
        cluster.act()
        cluster.health |= {each.replica_id: ReplicaHealth.HEALTHY for each in cluster.of("web") if each.node != node}
    app = cluster.facts.apps["web"]
    assert (app.current, app.state, app.reason) == (release, ReleaseState.STABLE, "")
    assert (len(cluster.healthy("web")), cluster.on(node)) == (replicas, [])


@pytest.mark.parametrize("is_update", [False, True])
def test_one_crash_of_the_same_kind_on_a_second_node_fails_the_release(is_update: bool) -> None:
    manifest = replace(WEB, replicas=1)
    cluster = running(manifest, count=3) if is_update else cluster_of(3)
    cluster.deploy(manifest)
    cluster.act()
    first = cluster.of("web")[-1]
    report(cluster, "cannot start: crashed 3 times in a row: exit status 1; restarting in 4 s", first.replica_id)
    second = cluster.of("web")[-1]
    assert second.node != first.node
    report(cluster, "no node has the source; restarting in 1 s", second.replica_id)
    assert (cluster.state("web"), cluster.of("web")[-1]) == (ReleaseState.ROLLING, second)
    report(cluster, "starting; previous run: exit status 1", second.replica_id)
    assert f"failed: crashed 3 times in a row: exit status 1 ({first.replica_id} on" in cluster.facts.apps["web"].reason


def moving_after_an_election(health: ReplicaHealth) -> Cluster:
    """Return a mesh whose leader changed after web-1 could not start and web-2 was placed to replace it."""
    cluster = cluster_of(2)
    cluster.deploy(replace(WEB, replicas=1))
    cluster.act()
    cluster.health["web-1"], cluster.details["web-1"] = health, NOT_FOUND
    cluster.act()
    cluster.new_leader()
    cluster.act()
    assert [each.replica_id for each in cluster.of("web")] == ["web-1", "web-2"]
    return cluster


@pytest.mark.parametrize("health", [ReplicaHealth.STARTING, ReplicaHealth.BACKING_OFF])
def test_a_new_leader_fails_the_release_when_the_second_node_fails_too(health: ReplicaHealth) -> None:
    cluster = moving_after_an_election(health)
    report(cluster, NOT_FOUND, "web-2")
    assert cluster.state("web") is ReleaseState.FAILED
    assert "no progress" not in cluster.facts.apps["web"].reason


@pytest.mark.parametrize("health", [ReplicaHealth.STARTING, ReplicaHealth.BACKING_OFF])
def test_a_new_leader_completes_the_move_away_from_a_faulty_node(health: ReplicaHealth) -> None:
    cluster = moving_after_an_election(health)
    cluster.health["web-2"] = ReplicaHealth.HEALTHY
    cluster.act()
    assert cluster.state("web") is ReleaseState.STABLE
    assert [each.replica_id for each in cluster.of("web")] == ["web-2"]


def test_a_failed_replica_moves_once_the_replicas_on_other_nodes_are_gone() -> None:
    cluster = cluster_of(3)
    cluster.deploy(replace(WEB, replicas=2))
    cluster.act()
    failing = cluster.facts.assignments["web-1"].node
    report(cluster, NOT_FOUND, "web-1")
    cluster.out(cluster.facts.assignments["web-2"].node)
    cluster.act()
    assert len([each for each in cluster.of("web") if each.node != failing]) == 2


def test_different_causes_on_two_nodes_are_both_named() -> None:
    cluster = cluster_of(3)
    cluster.deploy(replace(WEB, replicas=1))
    cluster.act()
    report(cluster, "cannot start: build failed: no index", "web-1")
    report(cluster, NOT_FOUND, "web-2")
    reason = cluster.facts.apps["web"].reason
    assert reason.startswith("release 1 failed: command not found: gunicorn (web-2 on n")
    assert "; before that: build failed: no index (web-1 on n" in reason


def test_a_release_fails_at_once_if_no_other_node_is_eligible() -> None:
    cluster = cluster_of(2)
    cluster.drain(next(iter(cluster.machines)))
    cluster.deploy(replace(WEB, replicas=1))
    cluster.act()
    report(cluster, NOT_FOUND, "web-1")
    assert cluster.state("web") is ReleaseState.FAILED


def test_a_manifest_with_a_deadline_gets_its_time() -> None:
    cluster = running()
    cluster.deploy(replace(WEB, deadline_set=True))
    cluster.act()
    report(cluster, NOT_FOUND, "web-4")
    assert cluster.state("web") is ReleaseState.ROLLING


def test_a_fault_of_the_node_does_not_fail_the_release() -> None:
    cluster = running()
    cluster.deploy(WEB)
    cluster.act()
    cluster.restarts["web-4"] = 4
    report(cluster, "[Errno 28] No space left on device; restarting in 8 s", "web-4")
    assert cluster.state("web") is ReleaseState.ROLLING


@pytest.mark.parametrize(("faults", "current"), [(1, 2), (PREPARING_RETRIES_MAX + 1, 1)])
def test_a_long_build_after_a_few_faults_of_the_node_holds_the_deadline(faults: int, current: int) -> None:
    cluster, record = running(), StartRecord(fails_fast=True)
    cluster.deploy(WEB)
    cluster.act()
    record.failed(explain_error(MissingError("no node has the source")), at_start=True)
    cluster.restarts["web-4"], cluster.details["web-4"] = faults, record.starting(INSTALLING)
    for _ in range(2):
        cluster.act()
        cluster.now += WEB.rollout.deadline_s + 1
    assert cluster.facts.apps["web"].current == current


def test_the_whole_deadline_remains_after_a_build() -> None:
    cluster, deadline_s = running(), WEB.rollout.deadline_s
    cluster.deploy(WEB)
    cluster.act()
    for detail, current in ((INSTALLING, 2), ("started", 2), ("started", 2), ("started", 1)):
        cluster.details["web-4"] = detail
        cluster.act()
        assert cluster.facts.apps["web"].current == current
        cluster.now += deadline_s - 1


def test_a_release_that_crashes_on_node_after_node_meets_its_deadline() -> None:
    manifest = replace(WEB, replicas=1, deadline_set=True, rollout=replace(WEB.rollout, deadline_s=240))
    cluster = running(manifest, count=8)
    cluster.deploy(manifest)
    cluster.act()
    began = cluster.now
    while cluster.state("web") is ReleaseState.ROLLING:
        assert cluster.now - began <= 2 * 100 + 240
        (replica,) = (name for name, each in cluster.facts.assignments.items() if each.release == 2)
        for detail in (INSTALLING, "started"):
            cluster.details[replica] = detail
            cluster.act()
        cluster.now += 100
        cluster.restarts[replica] = TROUBLE_RESTARTS
        report(cluster, "exited with status 3", replica)
        cluster.act()
    assert (cluster.facts.apps["web"].current, cluster.state("web")) == (1, ReleaseState.FAILED)


def test_one_replica_of_three_is_not_enough_but_two_are() -> None:
    cluster = cluster_of(3)
    cluster.deploy(WEB)
    cluster.act()
    report(cluster, NOT_FOUND, "web-1")
    assert cluster.state("web") is ReleaseState.ROLLING
    cluster.new_leader()
    report(cluster, NOT_FOUND, "web-2")
    assert cluster.state("web") is ReleaseState.FAILED


def test_a_healthy_replica_shows_that_the_release_can_start() -> None:
    cluster = cluster_of(3)
    cluster.deploy(WEB)
    cluster.act()
    cluster.health["web-3"] = ReplicaHealth.HEALTHY
    report(cluster, NOT_FOUND, "web-1", "web-2")
    assert cluster.state("web") is ReleaseState.ROLLING


def test_a_release_that_fits_on_no_empty_node_fails_at_once() -> None:
    cluster = running(count=3)
    cluster.deploy(HUGE)
    cluster.act()
    app = cluster.facts.apps["web"]
    assert app.current == 1
    assert app.reason.startswith("release 2 failed: no node can run it: each of 3 nodes has 8Gi of memory free")


@pytest.mark.parametrize("absence", ["down", "out", "drain"])
def test_an_unavailable_node_may_still_take_it(absence: str) -> None:
    cluster = cluster_of(3)
    getattr(cluster, absence)(next(iter(cluster.machines)))
    cluster.deploy(HUGE)
    cluster.act()
    assert cluster.state("web") is ReleaseState.ROLLING


def test_room_that_other_apps_use_may_become_free() -> None:
    large = replace(WEB, replicas=1, resources=Resources(memory_bytes=5 * GIB))
    cluster = running(replace(large, name="other"), count=1)
    cluster.deploy(large)
    cluster.act()
    assert cluster.state("web") is ReleaseState.ROLLING


def test_a_plan_gives_the_reason_and_predicts_no_rollback() -> None:
    forecast = forecast_deploy(replace(running().view(), seen=LONG_SEEN), HUGE)
    assert [step.sign for step in forecast.steps] == ["~"]
    assert "but the app needs 64Gi" in forecast.reasons[0]
