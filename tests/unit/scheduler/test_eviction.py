"""An app that has never run yields its room and is retried rarely."""

from __future__ import annotations

from dataclasses import replace
from math import inf

import pytest
import trio

from consensus.ledger.features.runs import RestartApp, for_runs
from consensus.ledger.ledger_entries import RemoveApp
from consensus.ledger.records import MeshRecord, ReleaseState
from daemon.version import FEATURE_LEVEL
from mesh.names import MeshId
from scheduler.agent.restart_delay import RestartDelay, RetryFacts
from scheduler.manifest.manifest import Manifest, Resources
from scheduler.planning.dry_run import forecast_deploy
from scheduler.planning.eviction import RETRY_S
from scheduler.planning.rollout import CANNOT_START
from tests.unit.scheduler.cluster import GIB, Cluster, member

LARGE = Resources(memory_bytes=6 * GIB)
BROKEN, GOOD = Manifest("broken", "serve", resources=LARGE), Manifest("good", "serve", resources=LARGE)


@pytest.fixture
def cluster() -> Cluster:
    made = Cluster()
    made.facts.mesh = MeshRecord(MeshId("m"), 1, FEATURE_LEVEL, 0)
    made.join(member(1))
    return made


def deploy(cluster: Cluster, manifest: Manifest, *, is_broken: bool = False) -> ReleaseState:
    release = cluster.deploy(manifest)
    if is_broken:
        cluster.broken.add((manifest.name, release))
    cluster.settle()
    cluster.now += manifest.rollout.deadline_s + 1
    cluster.settle()
    return cluster.state(manifest.name)


@pytest.mark.parametrize(
    ("resources", "held"),
    [(LARGE, "6Gi"), (Resources(disk_bytes=60 * GIB), "60Gi")],
)
def test_a_failed_app_yields_and_a_running_one_is_named(cluster: Cluster, resources: Resources, held: str) -> None:
    assert deploy(cluster, replace(BROKEN, resources=resources), is_broken=True) is ReleaseState.FAILED
    assert deploy(cluster, replace(GOOD, resources=resources)) is ReleaseState.STABLE
    assert not cluster.of("broken")
    assert deploy(cluster, Manifest("third", "serve", resources=resources)) is ReleaseState.FAILED
    assert cluster.facts.apps["third"].reason.endswith(f"(good holds {held})")


def test_only_what_is_in_the_way_is_evicted_and_the_plan_shows_it(cluster: Cluster) -> None:
    deploy(cluster, BROKEN, is_broken=True)
    deploy(cluster, Manifest("small", "serve"), is_broken=True)
    steps = forecast_deploy(cluster.view(), GOOD).steps[1:]
    assert [step.sign + step.text for step in steps] == ["-broken-1 (release 1) on n1", "+a replica of release 1 on n1"]
    deploy(cluster, replace(GOOD, name="huge", resources=Resources(memory_bytes=9 * GIB)))
    assert cluster.facts.assignments.keys() == {"broken-1", "small-1"}
    deploy(cluster, GOOD)
    assert cluster.facts.assignments.keys() == {"good-1", "small-1"}


@pytest.mark.parametrize("name", ["good", "broken"])
def test_a_release_command_gets_the_room(cluster: Cluster, name: str) -> None:
    deploy(cluster, BROKEN, is_broken=True)
    deploy(cluster, replace(GOOD, name=name, release_command="migrate"))
    assert ([run.app for run in cluster.view().active_runs()], cluster.of("broken")) == ([name], [])


@pytest.mark.parametrize("resources", [LARGE, Resources()])
def test_each_deploy_replaces_the_failed_one_before_it(cluster: Cluster, resources: Resources) -> None:
    for release in (1, 2, 3):
        deploy(cluster, replace(BROKEN, resources=resources), is_broken=release < 3)
        assert [each.release for each in cluster.of("broken")] == [release]
    assert cluster.state("broken") is ReleaseState.STABLE


def test_a_release_that_failed_on_two_nodes_keeps_one_replica(cluster: Cluster) -> None:
    cluster.join(member(2))
    cluster.details = dict.fromkeys(("broken-1", "broken-2"), CANNOT_START + "the build failed")
    deploy(cluster, BROKEN, is_broken=True)
    assert list(cluster.facts.assignments) == ["broken-2"]


@pytest.mark.parametrize("case", ["serves in part", "was stable", "still deploys"])
def test_other_apps_keep_their_room(cluster: Cluster, case: str) -> None:
    if case == "still deploys":
        cluster.deploy(BROKEN)
    else:
        deploy(cluster, replace(BROKEN, replicas=2 if case == "serves in part" else 1))
    if case != "serves in part":
        cluster.broken.add(("broken", 1))
    cluster.settle()
    cluster.deploy(GOOD)
    cluster.settle()
    assert list(cluster.facts.assignments) == ["broken-1"]


@pytest.mark.parametrize("is_leader", [False, True])
def test_an_app_that_serves_in_part_survives_a_daemon_restart(cluster: Cluster, is_leader: bool) -> None:
    assert deploy(cluster, replace(BROKEN, replicas=2)) is ReleaseState.FAILED
    cluster.deploy(GOOD)
    cluster.health.clear()  # an adopted replica is starting until its next health check
    if is_leader:
        cluster.new_leader()
    for _ in range(2):
        cluster.act()
        cluster.now += 1
    assert list(cluster.facts.assignments) == ["broken-1"]
    cluster.broken.add(("broken", 1))
    cluster.settle()
    assert list(cluster.facts.assignments) == ["good-1"]


@pytest.mark.parametrize("is_restarted", [False, True])
def test_an_evicted_app_returns_after_a_pause_or_a_restart(cluster: Cluster, is_restarted: bool) -> None:
    cluster.restarts["broken-1"] = 9
    deploy(cluster, BROKEN, is_broken=True)
    deploy(cluster, GOOD)
    cluster.say(RemoveApp("good"))
    cluster.broken.clear()
    cluster.settle()
    assert "broken" in cluster.seen.pauses and not cluster.of("broken")
    if is_restarted:
        assert cluster.say(for_runs(RestartApp("broken")))
    else:
        cluster.now += cluster.plan().next_check_s
    cluster.settle()
    assert cluster.state("broken") is ReleaseState.STABLE


def test_an_app_whose_release_cannot_be_read_is_left_alone(cluster: Cluster) -> None:
    deploy(cluster, BROKEN, is_broken=True)
    key = "broken", cluster.deploy(BROKEN)
    cluster.facts.releases[key] = replace(cluster.facts.releases[key], manifest=b"")
    assert not cluster.plan().entries


def test_a_restart_needs_no_room_for_a_second_replica(cluster: Cluster) -> None:
    deploy(cluster, BROKEN, is_broken=True)
    assert cluster.say(for_runs(RestartApp("broken")))
    cluster.settle()
    assert list(cluster.facts.assignments) == ["broken-2"]


@pytest.mark.parametrize(
    ("failed_at", "changed_at", "was_healthy", "restarted_at"),
    [
        (inf, inf, False, 12),
        (0, inf, True, 12),
        (0, inf, False, 10 + RETRY_S),
        (11, inf, False, 10 + RETRY_S),
        (0, 30, False, 30),
        (11, 5, False, 12),
    ],
)
@pytest.mark.autojump
async def test_a_failed_app_waits_long_unless_its_secrets_change(failed_at, changed_at, was_healthy, restarted_at):
    delay = RestartDelay(lambda: RetryFacts(trio.current_time() >= failed_at, trio.current_time() >= changed_at))
    await trio.sleep(10)  # the attempt
    await delay.wait(2, lambda seconds: None, was_healthy=was_healthy)
    assert trio.current_time() == restarted_at
