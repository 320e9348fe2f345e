"""The autoscaler in virtual time, with the real reconciler and entries. Nodes and their load are doubles."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise
from math import nan

import pytest

from consensus.ledger.features.autoscale import AUTOSCALE_LEVEL, Autoscale, AutoscaleState, for_autoscale
from consensus.ledger.ledger_entries import Done
from consensus.ledger.ledger_facts import Context
from consensus.ledger.records import MeshRecord, ReleaseState
from gossip.members import MemberState
from mesh.names import MeshId, NodeId
from scheduler.autoscaling.autoscaler import Autoscaler
from scheduler.autoscaling.reports import ReportBuilder
from scheduler.autoscaling.signals import REPORT_S, AppLoad, ReplicaUsage
from scheduler.ingress.demand import Demand
from scheduler.manifest.manifest import MIB
from scheduler.manifest.manifest_reader import parse
from tests.unit.scheduler.cluster import Cluster, Machine, member

COOLDOWN_S = 300
WEB = "name: web\ncommand: serve\nresources: {cpu: 1, memory: 100Mi}\nuntrusted: true\n"


class Mesh:
    """One app on three nodes. Requests arrive at the first node, and the CPU load is shared by the replicas."""

    def __init__(self, autoscale: str, *, room: int = 16) -> None:
        self.cluster = Cluster()
        self.cluster.facts.mesh = MeshRecord(MeshId("m"), 1, AUTOSCALE_LEVEL, 0)
        self.nodes = [
            self.cluster.join(member(number), Machine(cpus=16, memory_bytes=room * 100 * MIB)) for number in (1, 2, 3)
        ]
        self.state = AutoscaleState(lambda: self.cluster.facts)
        self.autoscaler = Autoscaler()
        self.requests = self.cpu_cores = 0.0
        self.memory_mib = 10
        self.has_stream = False
        self.muted: set[NodeId] = set()
        self.starts = True
        self.changes: list[tuple[float, int]] = []
        self.deploy(autoscale)
        self.run(60)

    def deploy(self, autoscale: str) -> int:
        return self.cluster.deploy(parse(f"{WEB}autoscale: {{{autoscale}}}"))

    @property
    def replicas(self) -> int:
        return self.cluster.facts.apps["web"].replicas

    @property
    def counts(self) -> list[int]:
        return [count for _, count in self.changes]

    @property
    def notes(self) -> str:
        return "; ".join(self.autoscaler.status("web").notes)

    def propose(self, entry: Autoscale) -> None:
        assert self.state.run(
            for_autoscale(entry).payload, Context(0, 1, int(self.cluster.now), self.nodes[0])
        ) == Done("")
        self.changes.append((self.cluster.now, entry.replicas))

    def run(self, seconds: float, requests: Callable[[], float] | None = None) -> None:
        for _ in range(round(seconds / REPORT_S)):
            self.cluster.now += REPORT_S
            self.requests = requests() if requests else self.requests
            for node, machine in self.cluster.machines.items():
                if node not in self.muted and machine.state is MemberState.ALIVE:
                    self.autoscaler.report(self.cluster.now, node, [self._load(node)])
            for entry in self.autoscaler.evaluate(self.cluster.view(), self.state.changes):
                self.propose(entry)
            if self.starts:
                self.cluster.become_healthy()
            self.cluster.act()

    def _load(self, node: NodeId) -> AppLoad:
        healthy = self.cluster.healthy("web")
        usage = tuple(
            ReplicaUsage(each.replica_id, self.cpu_cores / len(healthy), self.memory_mib * MIB)
            for each in healthy
            if each.node == node
        )
        requests = self.requests if node == self.nodes[0] else 0.0
        return AppLoad("web", requests, requests > 0 or self.has_stream, usage)

    def grow(self, requests: float) -> Mesh:
        self.requests = requests
        self.run(120)
        self.changes.clear()
        return self


def test_a_tenfold_step_is_followed_within_seconds_and_undone_in_halves() -> None:
    mesh = Mesh("min: 0, max: 10, requests: 20").grow(20)
    mesh.requests = 200
    mesh.run(6)
    assert mesh.replicas == 10
    assert mesh.state.changes("web")[0].reason == "80 requests in flight per replica (target 20)"
    mesh.grow(200).requests = 0
    mesh.run(COOLDOWN_S - 2)
    assert mesh.replicas == 10
    mesh.run(120)
    assert mesh.counts == [5, 3, 2, 1, 0]
    assert not mesh.cluster.of("web")
    assert mesh.state.changes("web")[-1].reason == "no requests for 5m"


@pytest.mark.parametrize("killed_after_s", [0, 2, 4])
def test_a_new_leader_finishes_the_step_while_the_old_one_stays_dead(killed_after_s: int) -> None:
    mesh = Mesh("min: 0, max: 10, requests: 20").grow(20)
    mesh.requests = 200
    mesh.run(killed_after_s)
    mesh.cluster.down(mesh.nodes[2])
    mesh.autoscaler = Autoscaler()
    mesh.run(10)
    mesh.cluster.out(mesh.nodes[2])
    mesh.run(46)
    assert len(mesh.cluster.healthy("web")) == 10
    mesh.requests = 0
    mesh.run(COOLDOWN_S + 120)
    assert mesh.replicas == 0 and not mesh.cluster.of("web")


def test_a_short_spike_changes_nothing() -> None:
    mesh = Mesh("max: 10, requests: 20").grow(78)
    mesh.requests = 200
    mesh.run(2)
    mesh.requests = 78
    mesh.run(600)
    assert (mesh.replicas, mesh.counts) == (4, [])


@pytest.mark.parametrize("mean", [20, 40, 44, 61, 100])
def test_noise_causes_no_flapping(mean: float) -> None:
    rng, mesh = random.Random(mean), Mesh("max: 10, requests: 20").grow(mean)
    mesh.run(1800, lambda: mean * rng.uniform(0.6, 1.4))
    assert len(mesh.changes) <= 2, mesh.changes


def test_a_slow_wave_shorter_than_the_cooldown_removes_no_replica() -> None:
    mesh = Mesh("max: 10, requests: 20").grow(100)
    for _ in range(10):
        mesh.run(120, lambda: 10)
        mesh.run(120, lambda: 100)
    assert (mesh.replicas, mesh.counts) == (5, [])


def test_the_highest_recommendation_wins_and_the_bounds_hold() -> None:
    mesh = Mesh("min: 2, max: 6, requests: 20, cpu: 50%")
    mesh.cpu_cores = 2.4
    assert mesh.grow(60).replicas == 5
    assert mesh.state.changes("web")[-1].reason.startswith("CPU at ")
    assert mesh.grow(1000).replicas == 6
    assert "`autoscale.max`" in mesh.notes
    mesh.requests = mesh.cpu_cores = 0
    mesh.run(COOLDOWN_S + 120)
    assert mesh.replicas == 2


def test_memory_adds_one_replica_a_minute() -> None:
    mesh = Mesh("max: 4, memory: 30%")
    mesh.memory_mib = 95
    mesh.run(300)
    assert mesh.counts == [2, 3, 4]
    assert all(later - earlier >= 60 for (earlier, _), (later, _) in pairwise(mesh.changes))


def test_memory_does_not_keep_an_idle_app_running() -> None:
    mesh = Mesh("min: 0, max: 2, requests: 20, memory: 30%")
    mesh.memory_mib = 95
    assert mesh.grow(1).replicas == 2
    mesh.run(COOLDOWN_S + 120, lambda: 0)
    assert mesh.counts == [1, 0]


@pytest.mark.parametrize("failure", ["muted", "down"])
def test_nothing_is_removed_while_a_node_with_a_replica_is_silent(failure: str) -> None:
    mesh = Mesh("min: 0, max: 10, requests: 20").grow(120)
    if failure == "muted":
        mesh.muted.add(mesh.nodes[0])
    else:
        mesh.cluster.down(mesh.nodes[0])
    mesh.run(3 * COOLDOWN_S)
    assert mesh.replicas == 6 and "no report from n1" in mesh.notes
    mesh.muted.clear()
    mesh.cluster.machines[mesh.nodes[0]].state = MemberState.ALIVE
    mesh.run(COOLDOWN_S + 60)
    assert mesh.counts == []


def test_a_new_leader_waits_a_cooldown_before_it_removes_a_replica() -> None:
    mesh = Mesh("min: 0, max: 10, requests: 20").grow(120)
    mesh.run(COOLDOWN_S - 10, lambda: 0)
    mesh.autoscaler = Autoscaler()
    mesh.run(COOLDOWN_S)
    assert mesh.counts == []
    mesh.run(120)
    assert mesh.replicas == 0


def test_it_does_not_grow_while_replicas_have_no_node() -> None:
    mesh = Mesh("max: 100, requests: 20", room=1).grow(400)
    assert len(mesh.cluster.of("web")) < mesh.replicas < 20
    mesh.run(120, lambda: 2000)
    assert mesh.counts == [] and "are placed" in mesh.notes


def test_it_changes_nothing_during_a_rollout() -> None:
    mesh = Mesh("max: 10, requests: 20")
    mesh.starts = False
    mesh.deploy("max: 10, requests: 20")
    mesh.run(40, lambda: 200)
    assert mesh.counts == [] and "rollout" in mesh.notes
    mesh.starts = True
    mesh.run(10)
    assert mesh.replicas == 10


def test_an_open_stream_or_a_wake_postpones_zero() -> None:
    mesh = Mesh("min: 0, max: 10, requests: 20")
    mesh.has_stream = True
    mesh.run(2 * COOLDOWN_S)
    assert mesh.replicas == 1
    mesh.has_stream = False
    while mesh.replicas:
        mesh.run(2)
    mesh.propose(Autoscale("web", 1, 0, 1, "a request arrived"))  # before the leader has seen the zero
    mesh.run(COOLDOWN_S)
    assert mesh.replicas == 1
    mesh.run(4)
    assert mesh.replicas == 0


def test_a_slow_start_after_a_wake_is_not_cut_short() -> None:
    mesh = Mesh("min: 0, max: 10, requests: 20, cooldown: 10s")
    mesh.starts = False
    mesh.propose(Autoscale("web", 1, 0, 1, "a request arrived"))
    mesh.run(50)
    assert mesh.replicas == 1


def test_a_release_that_never_becomes_healthy_keeps_a_replica_and_fails() -> None:
    mesh = Mesh("min: 0, max: 10, requests: 20, cooldown: 10s")
    assert mesh.replicas == 0
    mesh.cluster.broken.add(("web", 2))
    mesh.deploy("min: 0, max: 10, requests: 20, cooldown: 10s")
    mesh.run(50)
    assert mesh.cluster.state("web") is ReleaseState.ROLLING and len(mesh.cluster.of("web")) == 1
    mesh.run(60)
    app = mesh.cluster.facts.apps["web"]
    assert (app.current, app.replicas) == (1, 0) and "release 2 failed" in app.reason


def test_an_automatic_rollback_restores_the_bounds_of_the_earlier_release() -> None:
    mesh = Mesh("min: 3, max: 10, requests: 20")
    mesh.cluster.broken.add(("web", mesh.deploy("max: 1, requests: 20")))
    mesh.run(120)
    assert len(mesh.cluster.healthy("web")) == mesh.replicas == 3
    assert mesh.state.changes("web")[-1].reason == "release 1 needs at least 3 replicas"


def distrust(mesh: Mesh, *numbers: int) -> None:
    for number in numbers:
        untrusted = replace(member(number, trusted=False), feature_level=AUTOSCALE_LEVEL)
        mesh.cluster.facts.members[untrusted.node_id] = untrusted
        mesh.muted.add(untrusted.node_id)


def test_replicas_on_untrusted_nodes_count_as_the_mean_of_the_others() -> None:
    mesh = Mesh("max: 10, cpu: 50%")
    mesh.cpu_cores = 3
    assert mesh.grow(0).replicas == 6
    distrust(mesh, 2, 3)
    mesh.run(2 * COOLDOWN_S)
    assert mesh.counts == [] and "mean of the others" in mesh.notes
    mesh.cpu_cores = 4.5
    assert mesh.grow(0).replicas == 9


def test_an_app_without_any_measured_replica_keeps_its_number() -> None:
    mesh = Mesh("max: 10, cpu: 50%")
    mesh.cpu_cores = 3
    mesh.grow(0)
    distrust(mesh, 1, 2, 3)
    mesh.run(2 * COOLDOWN_S)
    assert (mesh.replicas, mesh.counts) == (6, []) and "no effect" in mesh.notes


@pytest.mark.parametrize("number", [nan, float("inf"), -1.0])
def test_a_report_with_an_impossible_number_is_ignored(number: float) -> None:
    mesh = Mesh("max: 10, requests: 20")
    mesh.run(20, lambda: number)
    assert mesh.counts == []


def test_a_node_reports_activity_until_the_leader_has_it_and_then_its_end() -> None:
    builder, quiet = ReportBuilder(), {"web": Demand()}
    assert builder.build(quiet, {}, 2) == ()
    assert builder.build({"web": Demand(waiting_s=6, refused=4, begun=9)}, {}, 2) == (AppLoad("web", 5, True),)
    for expected in ((AppLoad("web", 0, True),), (AppLoad("web"),), ()):  # the first report was lost
        loads = builder.build(quiet, {}, 2)
        assert loads == expected
        builder.confirm(loads)
    assert builder.build(quiet, {"web": []}, 2) == (AppLoad("web"),)


def deploy_into_full_mesh(limit: int, lines: str) -> Mesh:
    """Fill a mesh with six replicas of an app under load, and deploy a release with these lines."""
    settings = f"max: {limit}, requests: 20"
    mesh = Mesh(settings, room=2).grow(400)
    assert len(mesh.cluster.healthy("web")) == 6 <= mesh.replicas
    app = mesh.cluster.facts.apps["web"]
    mesh.cluster.deploy(parse(f"name: web\ncommand: fixed\nautoscale: {{{settings}}}\n{lines}"))
    mesh.cluster.facts.apps["web"] = replace(mesh.cluster.facts.apps["web"], replicas=app.replicas)
    return mesh


@pytest.mark.parametrize(("limit", "mib", "lowest", "after"), [(20, 100, 5, 6), (6, 100, 5, 6), (20, 200, 2, 3)])
def test_an_app_that_has_filled_the_mesh_makes_room_for_its_rollout(
    limit: int, mib: int, lowest: int, after: int
) -> None:
    mesh = deploy_into_full_mesh(limit, f"resources: {{memory: {mib}Mi}}")
    for _ in range(60):
        mesh.run(REPORT_S)
        assert len(mesh.cluster.healthy("web")) >= lowest
    assert mesh.cluster.state("web") is ReleaseState.STABLE
    assert [each.release for each in mesh.cluster.healthy("web")] == [2] * after


def test_an_app_that_has_filled_the_mesh_makes_room_for_its_release_command() -> None:
    mesh = deploy_into_full_mesh(20, "resources: {memory: 100Mi}\nrelease_command: migrate")
    mesh.run(20)
    assert mesh.cluster.view().runs_of("web").active("") is not None
    assert mesh.counts == [5]


def test_a_release_that_fits_nowhere_takes_no_replica_away() -> None:
    mesh = deploy_into_full_mesh(20, "resources: {memory: 300Mi}")
    mesh.run(600)
    assert not mesh.counts and [each.release for each in mesh.cluster.healthy("web")] == [1] * 6
