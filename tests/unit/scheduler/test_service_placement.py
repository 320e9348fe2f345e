"""Placement of apps with `uses` or a database."""

from dataclasses import replace

import pytest

from consensus.ledger.records import SecretRecord
from scheduler.distances import describe_distances
from scheduler.manifest.manifest import AppKind, Manifest, Network, Spread
from scheduler.planning.model import DatabaseHosts, Plan
from scheduler.planning.rebalancing import Rebalancer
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
    leader = primary = trips = None

    def view(self):
        hosts = DatabaseHosts(self.leader, self.primary, {"shop": "shop", "copy": ""}, self.trips or {})
        return replace(super().view(), databases=hosts)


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


def two_sites(secrets, *, is_measured=True, spread=Spread.NODE):
    """Deploy two replicas. The leader n1 and n2 are in one zone, 40 ms from the PostgreSQL primary n3 and n4."""
    cluster = PostgresCluster()
    n1, n2, n3, n4 = (cluster.join(member(number, zone=zone)) for number, zone in enumerate("aabb", 1))
    cluster.leader, cluster.primary = n1, n3
    if is_measured:
        cluster.trips = {n1: {n2: 0.003, n3: 0.04, n4: 0.04}, n3: {n1: 0.04, n2: 0.04, n4: 0.0002}}
    cluster.facts.secrets.update({name: SecretRecord(name, 1, b"", 0) for name in secrets})
    cluster.deploy(Manifest("web", "serve", replicas=2, secrets=secrets, spread=spread))
    cluster.settle()
    return cluster


def reasons(cluster):
    return [f"{cluster.view().name_of(each.node)} {each.reason.rpartition('; it ')[2]}" for each in cluster.of("web")]


@pytest.mark.parametrize(
    ("secret", "is_measured", "expected"),
    [
        ("database:web", True, ["n1 has the database's leader", "n2 is 3 ms from the database's leader"]),
        ("database:shop", True, ["n3 has the PostgreSQL primary", "n4 is 1 ms from the PostgreSQL primary"]),
        ("database:web", False, ["n1 has the database's leader", "n2 is in the zone of the database's leader"]),
    ],
)
def test_replicas_start_near_their_own_database(secret, is_measured, expected):
    assert reasons(two_sites((secret,), is_measured=is_measured)) == expected


def test_spread_comes_before_distance():
    assert "is 40 ms from" in reasons(two_sites(("database:web",), spread=Spread.ZONE))[1]


def test_an_attached_database_does_not_affect_placement():
    cluster = two_sites(("database:web", "database:engine:neon"))
    assert reasons(cluster) == reasons(two_sites(()))
    assert describe_distances(cluster.view(), cluster.view().manifest_of("web", 1)) == []


def test_a_new_leader_moves_no_replica_and_the_distance_is_explained():
    cluster, rebalancer = two_sites(("database:web",)), Rebalancer(1.0)
    placed, cluster.leader = cluster.of("web"), cluster.primary
    for _ in range(3):
        cluster.now += 600
        cluster.settle()
        assert (cluster.of("web"), rebalancer.extend(cluster.view(), Plan()).entries) == (placed, ())
    assert describe_distances(cluster.view(), cluster.view().manifest_of("web", 1)) == [
        "database: new replicas prefer nodes near the database's leader, which is on n3",
        "database: n1 is 40 ms from the database's leader",
        "database: n2 is 40 ms from the database's leader",
        "database: running replicas do not follow it; `freecloud apps restart web` places them again",
    ]
