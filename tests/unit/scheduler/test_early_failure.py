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
    app = cluster.facts.apps["web"]
    assert (app.current, app.state) == (1, ReleaseState.FAILED)
    assert app.reason.startswith("release 2 failed: command not found: gunicorn (web-4 on n")
    cluster.settle()
    assert set(cluster.facts.assignments) == before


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
