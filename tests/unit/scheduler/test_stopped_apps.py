"""Stopping and starting an app, as the leader plans it and the cluster state applies it."""

from __future__ import annotations

from dataclasses import replace

import msgpack
import pytest

from consensus.ledger.features.runs import Runs, RunState, SwitchApp, for_runs
from consensus.ledger.ledger_entries import RemoveApp
from consensus.ledger.records import ReleaseState
from scheduler.autoscaling.autoscaler import Autoscaler
from scheduler.manifest.manifest import Autoscaling
from scheduler.planning.dry_run import forecast_deploy
from tests.unit.scheduler.cluster import Cluster
from tests.unit.scheduler.test_one_offs import MAIL, MIGRATING, WEB, claim, cluster, deploy, finish, runs, wait

__all__ = ["cluster"]


def switch(cluster: Cluster, *, stop: bool) -> None:
    assert cluster.say(for_runs(SwitchApp("web", stop)))
    cluster.settle()


def releases(cluster: Cluster) -> list[int]:
    return [each.release for each in cluster.facts.assignments.values()]


@pytest.mark.parametrize("autoscale", [None, Autoscaling(2, 4, cpu_percent=70)])
def test_a_stopped_app_has_no_replicas_and_gets_its_number_back(cluster: Cluster, autoscale: Autoscaling) -> None:
    deploy(cluster, replace(WEB, autoscale=autoscale))
    switch(cluster, stop=True)
    cluster.new_leader()
    wait(cluster, 600)
    assert releases(cluster) == [] and Autoscaler().evaluate(cluster.view(), lambda app: ()) == []
    switch(cluster, stop=False)
    assert releases(cluster) == [1, 1]


def test_cron_slots_of_the_stopped_time_are_neither_run_nor_missed(cluster: Cluster) -> None:
    deploy(cluster, replace(WEB, cron=(MAIL,)))
    wait(cluster, 60)
    (placed,) = runs(cluster)
    switch(cluster, stop=True)
    assert cluster.runs.precedes_stop(placed) and not claim(cluster, placed)
    wait(cluster, 600)
    switch(cluster, stop=False)
    assert runs(cluster) == (placed,)
    wait(cluster, 60)
    assert len(runs(cluster)) == 2 and not cluster.runs.precedes_stop(runs(cluster)[-1])


def test_a_plan_from_before_the_stop_places_no_run(cluster: Cluster) -> None:
    cluster.deploy(MIGRATING)
    (entry,) = cluster.plan().entries
    switch(cluster, stop=True)
    assert not cluster.say(entry)


def test_a_release_waits_for_the_start_and_is_then_checked_as_usual(cluster: Cluster) -> None:
    deploy(cluster, WEB)
    switch(cluster, stop=True)
    assert "waits for `freecloud apps start web`" in forecast_deploy(cluster.view(), MIGRATING).steps[-1].text
    cluster.broken.add(("web", cluster.deploy(MIGRATING)))
    wait(cluster, 1)
    wait(cluster, 600)
    assert cluster.facts.apps["web"].state is ReleaseState.ROLLING and not runs(cluster) and not releases(cluster)
    switch(cluster, stop=False)
    finish(cluster, runs(cluster)[0], RunState.SUCCEEDED)
    wait(cluster, 1)
    assert 2 in releases(cluster)
    wait(cluster, 600)
    assert releases(cluster) == [1, 1]


def test_a_snapshot_has_the_stop_and_a_namesake_does_not(cluster: Cluster) -> None:
    deploy(cluster, MIGRATING)
    assert msgpack.unpackb(cluster.runs.snapshot())[1] == 1  # older nodes can read it
    switch(cluster, stop=True)
    copy = Runs(lambda: cluster.facts)
    copy.restore(cluster.runs.snapshot())
    assert copy.is_stopped("web")
    assert cluster.say(RemoveApp("web")) and not cluster.runs.is_stopped("web")
    assert not cluster.say(for_runs(SwitchApp("web", True)))
