"""A restore imports an object's versions in any order, through any node, and repeats those without an answer."""

from __future__ import annotations

from dataclasses import replace

import pytest

from storage.index.index_entries import Change, ImportVersion, MakeBucket, SetVersioning, Versioning
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.faults.director import Director
from tests.sim.history import Outcome
from tests.sim.workloads.objects import CONTENT, KEY, bucket_of, for_files, put
from tests.tiers import sized

BUCKET = "photos"
NUMBERS = range(100_001, 100_061, 2)
"""Far above the new mesh's log indexes."""

FAULTS = (("crash", "leader_crash", "power_loss"), ("leader_crash", "partition", "pause"))
ROUNDS_MAX = 200


def commit(cluster: Cluster, entries: list, at_once: int = 3) -> None:
    """Propose the entries until each has been acknowledged, or refused as a repetition."""
    world, left = cluster.world, dict(enumerate(entries))
    rng = world.random("imports")

    def propose(number: int, entry) -> None:
        def answered(answer) -> None:
            if answer.outcome in (Outcome.DONE, Outcome.REFUSED):
                left.pop(number, None)

        host = cluster.clients.any_host(rng)
        if (node := cluster.node(host.name)) is not None:
            world.later(host, 0.0, lambda: node.propose(entry, 2.0, answered))

    for _ in range(ROUNDS_MAX):
        for number, entry in rng.sample(list(left.items()), min(at_once, len(left))):
            propose(number, entry)
        world.agenda.run_until(world.agenda.now + 1.0)
        if not left:
            return
    raise AssertionError(f"{len(left)} entries were never acknowledged")


def version(number: int) -> Change:
    return ImportVersion(BUCKET, "1", KEY, number, number, f"v{number}", "", (), CONTENT if number % 5 else None)


@pytest.mark.parametrize("seed", range(sized(2, full=40)))
def test_each_version_is_imported_once_and_a_later_upload_is_the_newest(seed: int) -> None:
    drawn = replace(options(seed), nodes=3, voters=3, slots=())
    cluster = Cluster(replace(drawn, faults=FAULTS[seed % len(FAULTS)], fault_gap_s=4.0, outage_s=2.0))
    world, director = cluster.world, Director(cluster.world)
    cluster.bootstrap(BOOTSTRAP_S)
    commit(cluster, [for_files(MakeBucket(BUCKET, "1"))])
    director.begin()
    commit(cluster, [for_files(version(number)) for number in [*NUMBERS, *NUMBERS[::3]]])
    director.stop()
    world.calm(frozenset(world.hosts))
    commit(cluster, [for_files(SetVersioning(BUCKET, Versioning.ON))])
    commit(cluster, [put(bucket_of(cluster.final_state(), BUCKET), "new", None)])

    bucket = bucket_of(cluster.final_state(), BUCKET)
    imported = [(number, past.modified_ms) for number, past in bucket.pasts[KEY] if number <= NUMBERS[-1]]
    assert imported == [(number, number) for number in NUMBERS]
    assert bucket.objects[KEY].etag == "new"
    assert bucket.pasts[KEY][-1][0] > NUMBERS[-1]
