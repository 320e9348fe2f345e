"""The nodes that the clients of `bench.sql` connect to."""

from __future__ import annotations

from collections.abc import Sequence

from bench.harness import Run
from bench.meshes import leader_of
from tests.e2e.cluster import Cluster

PLACES = ("at the leader", "at a follower")


def urls_of(ours: Cluster) -> list[str]:
    """Return the database URLs of `PLACES`. Call this for each figure, because an overloaded leader hands over."""
    leader = leader_of(ours)
    follower = next(node for node in ours.nodes if node is not leader)
    return [node.run("db", "url").out.strip() for node in (leader, follower)]


def report_places(run: Run, name: str, unit: str, samples: Sequence[Sequence[float]]) -> None:
    """Report the samples of each of `PLACES` beside PostgreSQL's, which come last."""
    *ours, theirs = samples
    for place, values in zip(PLACES, ours, strict=True):
        run.medians(f"{name}, {place}", values, unit=unit, peer=("PostgreSQL", theirs))
