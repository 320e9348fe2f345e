"""The nodes that the clients of `bench.sql` connect to, and the peak memory of all nodes."""

from __future__ import annotations

from bench.harness import Figure, Run
from bench.meshes import leader_of
from tests.e2e.bulk import peaks_of
from tests.e2e.cluster import Cluster

PLACES = ("at the leader", "at a follower")


def urls_of(ours: Cluster) -> list[str]:
    """Return the database URLs of `PLACES`. Call this for each figure, because an overloaded leader hands over."""
    leader = leader_of(ours)
    follower = next(node for node in ours.nodes if node is not leader)
    return [node.run("db", "url").out.strip() for node in (leader, follower)]


def report_peaks(run: Run, name: str, ours: Cluster) -> None:
    """Report the most memory that each kind of process has used. A worker that has exited is left out."""
    nodes = [peaks_of(node) for node in ours.nodes]
    for process, field in (("daemon", "daemon"), ("SQL process", "sql"), ("worker", "worker")):
        if peak_mib := max(getattr(node, field) for node in nodes):
            run.figure(Figure(f"peak RSS of the {process}, {name}", peak_mib, "MiB", f"largest of {len(nodes)} nodes"))
