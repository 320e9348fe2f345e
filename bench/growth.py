"""Claim: a mesh grows from one node to twenty and shrinks to four without disrupting uploads or downloads.

Real daemons run in three zones, with three disk sizes. Two clients continuously upload objects and read them back
through any node, retrying each request once. After each step, every node must reach its share of the data, as far as
zones allow. At the end, every object must be intact. `--count` is the peak number of nodes. No other system is
compared.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from bench.harness import Claim, Figure, Run, main
from bench.meshes import moment, scratch, unmeasured
from bench.samples import NotMeasuredError
from consensus.layout.change import Holder, zone_limit
from consensus.layout.shares import FINE, ShareBounds, exact_shares
from consensus.layout.table import PARTITIONS
from mesh.names import NodeId
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.groups import bucket_in
from tests.e2e.mounts import can_mount, small_disk
from tests.e2e.retrying_file_client import Customer, content_at

STEPS = (1, 2, 3, 5)
LEFT = 4
GIB = 1 << 30
COPIES = 3
ZONES = ("home", "office", "cloud")
DISKS = (2 * GIB, 4 * GIB, 8 * GIB)
"""In memory, which they take as they are filled."""

BUCKETS = bucket_in(1), bucket_in(9)
"""One for each customer, on opposite sides of the ring."""

OFF_MAX = 5.0
SETTLED_S = 600.0
"""For twenty daemons on one machine."""


class Grown:
    """The mesh, and what has come of it so far."""

    def __init__(self, run: Run, folder: Path, stack: ExitStack) -> None:
        self._run = run
        self._folder, self._stack = folder, stack
        self._mesh = Cluster(folder)
        stack.callback(self._mesh.stop)
        self.nodes: list[Daemon] = []  # a customer looks into this list
        self.off = 0.0

    def grow(self, count: int) -> None:
        while len(self.nodes) < count:
            place = len(self.nodes)
            self._stack.enter_context(small_disk(self._folder / f"n{place + 1}", DISKS[place % len(DISKS)]))
            self.nodes.append(self._mesh.add("--zone", ZONES[place * 2 % len(ZONES)]))
        self._settle(f"{count} nodes")

    def shrink(self, count: int) -> None:
        """Those who go give their copies away first, all at the same time."""
        leaving, self.nodes[:] = self.nodes[count:], self.nodes[:count]
        first = self.nodes[0]
        for node in leaving:
            first.client.post(f"/v1/nodes/{node.name}/drain", {"on": True})
        for node in leaving:
            if (done := first.run("nodes", "drain", node.name, "--wait")).status:
                raise NotMeasuredError(f"{node.name} did not become empty: {done.err}")
            node.run("down")
            if (done := first.run("nodes", "remove", node.name)).status:
                raise NotMeasuredError(f"{node.name} could not be removed: {done.err}")
        self._settle(f"{count} nodes again")

    def _settle(self, what: str) -> None:
        """Wait until nothing moves any more, and note how far the worst node is off its share."""
        held = moment(f"files on {what}", self._held, SETTLED_S)
        members = [
            Holder(NodeId(node.name), DISKS[place % len(DISKS)] // GIB, ZONES[place * 2 % len(ZONES)])
            for place, node in enumerate(self.nodes)
        ]
        off = max(100 * abs(held[node_id] / share - 1) for node_id, share in shares(members).items())
        self.off = max(self.off, off)
        self._run.note(f"{what}: the worst is {off:.1f} % off its share")

    def _held(self) -> dict[str, int] | None:
        status = self.nodes[0].client.get("/v1/files")
        held = {holder["node"]: holder["partitions"] for holder in status["holders"]}
        return held if not status["moving"] and len(held) == len(self.nodes) else None


def shares(members: Sequence[Holder]) -> dict[NodeId, float]:
    """Return how many partitions each node holds in perfect balance."""
    rooms = [ShareBounds(member.zone, member.weight, 0, 0, PARTITIONS) for member in members]
    most = {member.zone: zone_limit(members, COPIES) * PARTITIONS for member in members}
    exact = exact_shares(rooms, most, min(COPIES, len(members)) * PARTITIONS)
    return {member.node_id: share / FINE for member, share in zip(members, exact, strict=True)}


def measure(run: Run) -> None:
    with ExitStack() as stack, unmeasured():
        folder = stack.enter_context(scratch())
        if not can_mount(folder / "try"):
            raise NotMeasuredError("this process may not mount disks")
        mesh = Grown(run, folder / "mesh", stack)
        mesh.grow(1)
        for bucket in BUCKETS:
            mesh.nodes[0].client.call("PUT", f"/v1/buckets/{bucket}")
        with ExitStack() as at_work:
            customers = [
                at_work.enter_context(Customer(number, bucket, mesh.nodes)) for number, bucket in enumerate(BUCKETS)
            ]
            for count in (*[step for step in STEPS if step < run.count], run.count):
                mesh.grow(count)
            mesh.shrink(min(LEFT, run.count))
        lost = [key for customer in customers for key in missing(customer, mesh.nodes)]
    stored = sum(len(customer.stored) for customer in customers)
    failures = [failure for customer in customers for failure in customer.failures]
    for each in (*lost, *failures):
        run.note(each)
    basis = f"{stored} objects, 1 to {run.count} to {min(LEFT, run.count)} nodes"
    run.figure(Figure("objects that are lost or changed", len(lost), "", basis, 1, counted=True))
    run.figure(Figure("requests that failed twice", len(failures), "", basis, 1, counted=True))
    run.figure(Figure("requests that needed a second try", sum(len(each.retries) for each in customers), "", basis))
    run.figure(Figure("off its share, the worst node", mesh.off, "%", basis, OFF_MAX))


def missing(customer: Customer, nodes: Sequence[Daemon]) -> list[str]:
    """The keys of what is not as it was put."""
    return [
        key
        for place, (key, content) in enumerate(customer.stored.items())
        if content_at(nodes[place % len(nodes)], customer.bucket, key) != content
    ]


CLAIM = Claim("growth", __doc__ or "", measure, smoke=2, full=20)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
