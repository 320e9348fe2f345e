"""The leader keeps a replica on the files that it has written, and restarts the others without a gap."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import pytest

from consensus.ledger.features.runs import RestartApp, SwitchApp, for_runs
from gossip.record import KeptFolderReport, ReplicaHealth
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.rebalancing import is_movable
from tests.unit.scheduler.cluster import GIB, Cluster, Machine, member


@dataclass
class CheckingCluster(Cluster):
    """A mesh whose nodes report which replicas hold data, and the folders that they have kept."""

    with_data: set[str] = field(default_factory=set)
    checked: int = 0
    kept: dict[str, list[KeptFolderReport]] = field(default_factory=dict)

    def record(self, node):
        record = super().record(node)
        reports = tuple(
            replace(each, holds_data=each.replica_id in self.with_data, checked_restart=self.checked)
            for each in record.replicas
        )
        return replace(record, replicas=reports, kept_folders=tuple(self.kept.get(node, ())))

    def restart(self, *, is_checked=True):
        assert self.say(for_runs(RestartApp("web")))
        if is_checked:
            self.checked = self.index

    def places(self):
        return sorted(each.node for each in self.of("web"))


def running(replicas, lines=""):
    cluster = CheckingCluster()
    for number in range(3):
        cluster.join(member(number + 1))
    cluster.deploy(parse(f"name: web\ncommand: serve\nreplicas: {replicas}\n{lines}"))
    cluster.settle()
    return cluster


def test_a_restart_waits_until_the_node_has_looked_and_then_rolls_without_a_gap():
    cluster = running(1)
    cluster.restart(is_checked=False)
    assert not cluster.plan().entries
    cluster.checked = cluster.index
    for _ in range(5):
        cluster.act()
        assert cluster.healthy("web")
        cluster.become_healthy()
    assert [(each.replica_id, each.replaces) for each in cluster.of("web")] == [("web-2", "")]


@pytest.mark.parametrize("lines", ["", "rollout: {max_unavailable: 1, max_surge: 0}", "rollout: {max_unavailable: 0}"])
def test_replicas_with_data_restart_in_place_one_at_a_time(lines):
    cluster = running(3, lines)
    nodes = {each.replica_id: each.node for each in cluster.of("web")}
    cluster.with_data = set(nodes)
    cluster.restart()
    for _ in range(20):
        cluster.act()
        assert len(cluster.healthy("web")) >= 2
        cluster.become_healthy()
    assert {each.replaces: each.node for each in cluster.of("web")} == nodes


def test_only_the_replica_with_data_restarts_in_place():
    cluster = running(3)
    cluster.with_data = {"web-2"}
    cluster.restart()
    cluster.settle()
    assert sorted(each.replaces for each in cluster.healthy("web")) == ["", "", "web-2"]


def test_a_second_restart_does_not_lose_the_replica_that_the_first_was_replacing():
    cluster = running(1)
    cluster.with_data, places = {"web-1"}, cluster.places()
    cluster.restart()
    cluster.act()
    cluster.restart()
    cluster.settle()
    assert (cluster.places(), [each.replaces for each in cluster.of("web")]) == (places, ["web-1"])


def test_a_stopped_app_starts_on_the_nodes_that_have_its_folders():
    cluster = running(2)
    before = cluster.of("web")
    assert cluster.say(for_runs(SwitchApp("web", stop=True)))
    cluster.settle()
    node = before[0].node
    cluster.kept[node] = [KeptFolderReport("web", 1, each.index) for each in before]
    cluster.join(member(4), Machine(memory_bytes=64 * GIB))
    assert cluster.say(for_runs(SwitchApp("web", stop=False)))
    cluster.settle()
    assert cluster.places() == [node, node]


def test_replicas_with_data_are_not_moved_to_spread_them():
    cluster = running(2)
    assert is_movable(cluster.view(), cluster.facts.apps["web"], cluster.of("web"))
    cluster.with_data = {"web-1"}
    assert not is_movable(cluster.view(), cluster.facts.apps["web"], cluster.of("web"))


@pytest.mark.parametrize("holds_data", [False, True])
def test_a_replica_that_keeps_failing_moves_only_if_it_holds_no_data(holds_data):
    cluster = running(1)
    cluster.with_data = {"web-1"} if holds_data else set()
    cluster.health["web-1"], cluster.restarts["web-1"] = ReplicaHealth.BACKING_OFF, 9
    assert bool(cluster.plan().entries) != holds_data


def test_the_first_volumes_of_an_app_go_to_the_node_of_its_running_replica():
    cluster = running(1)
    before = cluster.places()
    cluster.deploy(parse("name: web\ncommand: serve\nvolumes: {data: data}"))
    cluster.settle()
    assert cluster.places() == before
