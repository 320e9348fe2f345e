"""The rollout of an app with volumes, which cannot leave their node."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.runs import EndRun, RunState, for_runs
from consensus.ledger.features.volume_records import AppVolumes, Volume
from gossip.record import ReplicaHealth
from scheduler.manifest.manifest import Manifest, Resources, VolumeSpec
from scheduler.planning.model import INSTALLING, WAITING_FOR_VOLUMES
from scheduler.planning.rollout import CANNOT_START
from tests.unit.scheduler.cluster import Cluster, assigns, member, unassigns

NOTES = Manifest("notes", "serve", resources=Resources(cpu=3), volumes=(VolumeSpec("data", "data"),))


class Pinned(Cluster):
    """Three nodes of four cores. The second has the volumes, and runs the first release."""

    def __post_init__(self):
        super().__post_init__()
        self.home = [self.join(member(number)) for number in (1, 2, 3)][1]
        self.deploy(NOTES)
        self.settle()

    def view(self):
        record = AppVolumes("notes", self.home, "r", volumes=(Volume("data", "f"),))
        return replace(super().view(), volumes={"notes": record})


def test_the_old_replica_stops_only_when_its_successor_is_built_on_the_same_node():
    cluster = Pinned()
    cluster.deploy(NOTES)
    assert [entry.node for entry in assigns(cluster.act())] == [cluster.home]
    cluster.details["notes-2"] = INSTALLING
    assert not cluster.act().entries
    cluster.details["notes-2"] = WAITING_FOR_VOLUMES
    assert [entry.replica_id for entry in unassigns(cluster.act())] == ["notes-1"]


def test_a_failed_build_fails_the_release_at_once_and_leaves_the_old_replica():
    cluster = Pinned()
    cluster.deploy(NOTES)
    cluster.act()
    cluster.health["notes-2"], cluster.details["notes-2"] = ReplicaHealth.BACKING_OFF, CANNOT_START + "install failed"
    cluster.act()
    assert cluster.facts.apps["notes"].current == 1
    cluster.act()
    assert [each.replica_id for each in cluster.of("notes")] == ["notes-1"]


def test_the_app_waits_for_a_node_that_is_down():
    cluster = Pinned()
    cluster.out(cluster.home)
    plan = cluster.plan()
    assert not plan.entries
    assert [reason.text for reason in plan.reasons] == ["wait, because n2 has the app's volumes, and is down"]


def test_a_release_command_that_cannot_start_beside_the_volumes_fails_the_release():
    cluster = Pinned()
    cluster.deploy(replace(NOTES, release_command="migrate"))
    cluster.act()
    (run,) = cluster.runs.of("notes").runs
    ended = EndRun("notes", run.number, RunState.PENDING, RunState.FAILED, "could not start: no source")
    assert cluster.say(for_runs(ended), cluster.home)
    cluster.act()
    assert cluster.facts.apps["notes"].current == 1
    assert "could not start: no source" in cluster.facts.apps["notes"].reason


def test_a_release_command_that_waits_on_the_old_node_follows_the_volumes():
    cluster = Pinned()
    cluster.deploy(replace(NOTES, release_command="migrate"))
    cluster.act()
    old, cluster.home = cluster.home, member(3).node_id
    cluster.act()
    cluster.act()
    runs = [(run.node, run.state.value) for run in cluster.runs.of("notes").runs]
    assert runs == [(old, "failed"), (cluster.home, "pending")]
