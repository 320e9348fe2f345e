"""Placement of apps with `uses`."""

from dataclasses import replace

from scheduler.manifest.manifest import AppKind, Manifest, Network
from tests.unit.scheduler.cluster import Cluster, member

WEB = Manifest("web", "serve", network=Network(uses=(("cache", "redis"),)))
WHY = "it cannot create a mount namespace for the app's /etc/hosts"


class MixedCluster(Cluster):
    unable = frozenset()

    def record(self, node):
        return replace(super().record(node), why_no_services=WHY if node in self.unable else "")


def with_redis():
    cluster = MixedCluster()
    for number in (1, 2, 3):
        cluster.join(member(number))
    cluster.deploy(Manifest("redis", "serve", kind=AppKind.SERVICE))
    cluster.settle()
    return cluster, cluster.of("redis")[0].node


def test_the_first_replica_runs_beside_its_service_and_the_others_are_spread():
    cluster, node = with_redis()
    cluster.deploy(replace(WEB, replicas=2))
    cluster.settle()
    first, second = sorted(cluster.of("web"), key=lambda each: each.index)
    assert first.node == node != second.node
    assert first.reason.endswith("it runs redis")


def test_a_node_that_cannot_connect_apps_is_skipped_and_the_reason_is_given():
    cluster, node = with_redis()
    cluster.unable = frozenset(cluster.machines)
    cluster.deploy(WEB)
    assert f"cannot run apps with `uses`, because {WHY}" in str(cluster.act().reasons)
    assert not cluster.of("web")
    cluster.unable = {node}
    cluster.settle()
    assert [each.node != node for each in cluster.of("web")] == [True]
