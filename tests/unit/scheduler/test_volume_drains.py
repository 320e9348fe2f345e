"""When the leader begins to move volumes off a draining node."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.volume_records import AppVolumes, Volume
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.reconcile import reconcile
from tests.unit.scheduler.cluster import Cluster, member


def test_the_move_waits_for_a_replica_that_is_putting_its_files_into_the_volumes() -> None:
    cluster = Cluster()
    for number in (1, 2):
        cluster.join(member(number))
    cluster.deploy(parse("name: web\ncommand: python app.py\n"))
    cluster.settle()
    (old,) = cluster.of("web")
    while_ending = cluster.view().gossip
    cluster.drain(old.node)
    cluster.settle()
    volumes = {"web": AppVolumes("web", old.node, "0" * 16, volumes=(Volume("data", "0" * 16),))}
    ended = replace(cluster.view(), volumes=volumes)

    def begins_move(view) -> bool:
        return any(reason.text.startswith("move the volumes to") for reason in reconcile(view).reasons)

    assert begins_move(ended)
    assert not begins_move(replace(ended, gossip={**ended.gossip, old.node: while_ending[old.node]}))
