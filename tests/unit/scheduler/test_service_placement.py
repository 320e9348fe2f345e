"""Placement of apps with `uses` or a database on the managed server."""

from dataclasses import replace

import pytest

from consensus.ledger.records import SecretRecord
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


class PostgresCluster(Cluster):
    primary = None

    def view(self):
        return replace(super().view(), postgres_primary=self.primary, postgres_owners={"shop": "shop", "copy": ""})


@pytest.mark.parametrize("secrets", [("database:shop",), ("database:web", "database:engine:copy")])
def test_a_replica_starts_beside_the_postgres_primary_and_stays_after_a_failover(secrets):
    cluster = PostgresCluster()
    for number in (1, 2, 3):
        cluster.join(member(number))
    cluster.deploy(Manifest("other", "serve"))
    cluster.settle()
    busy = cluster.primary = cluster.of("other")[0].node
    cluster.facts.secrets.update({name: SecretRecord(name, 1, b"", 0) for name in secrets})
    cluster.deploy(Manifest("web", "serve", secrets=secrets))
    cluster.settle()
    placed = cluster.of("web")
    assert [(each.node, each.reason.endswith("PostgreSQL primary")) for each in placed] == [(busy, True)]
    cluster.primary = next(node for node in cluster.machines if node != busy)
    cluster.settle()
    assert cluster.of("web") == placed
