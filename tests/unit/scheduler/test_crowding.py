"""An app all of whose replicas would end with one node."""

from __future__ import annotations

from dataclasses import replace

from scheduler.manifest.manifest import Manifest, Spread
from scheduler.planning.spread import crowded
from tests.unit.scheduler.cluster import Cluster, Machine, member

WEB = Manifest("web", "python app.py", replicas=3)


def alone(manifest: Manifest = WEB) -> Cluster:
    """Deployed on the only node there is."""
    cluster = Cluster()
    cluster.join(member(1))
    cluster.deploy(manifest)
    cluster.settle()
    return cluster


def told(cluster: Cluster) -> str:
    return crowded(cluster.view(), cluster.facts.apps["web"])


def test_who_deployed_before_the_others_joined_is_told_until_it_is_deployed_again() -> None:
    cluster = alone()
    assert told(cluster) == "", "there is nowhere else"
    cluster.join(member(2))
    assert "all 3 replicas run on n1" in told(cluster)
    cluster.deploy(WEB)
    cluster.settle()
    assert told(cluster) == ""


def test_nobody_is_told_of_what_is_wanted_or_cannot_be_otherwise() -> None:
    for manifest in (replace(WEB, replicas=1), replace(WEB, spread=Spread.NONE)):
        cluster = alone(manifest)
        cluster.join(member(2))
        assert told(cluster) == ""
    cluster = alone()
    cluster.join(member(2), Machine(takes_apps=False))
    assert told(cluster) == ""
