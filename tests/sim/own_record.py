"""What a simulated node says of itself, as `daemon/cluster/own_record.py` builds it: most of it the same for long, some
not.

A few machines run more than a record can tell of: then the last one that fitted stands.
"""

from __future__ import annotations

import random

from gossip.record import NodeRecord, ReplicaHealth, ReplicaReport
from mesh.names import NodeId

CROWDS = ((0, 12), (3, 6), (45, 1), (150, 1))
"""How many replicas a life begins with, by weight: details stop fitting at some 30, the replicas themselves at 140."""

INDEX_STEP = 64
BUNDLES_MAX = 64
INSIDE = "10.88.0.1:6700"
"""What a machine also has, and nobody else reaches: the bridge of its containers."""


def takes_apps(name: str) -> bool:
    """Whether this node's owner lets it run apps."""
    return name != "n7"


class OwnRecord:
    """One life's facts about its machine; those that change do so by chance."""

    def __init__(self, me: NodeId, name: str, address: str, rng: random.Random) -> None:
        self._me, self._name, self._address, self._rng = me, name, address, rng
        self._load_percent = 0
        self._is_crowded = True
        self._bundles = tuple(f"{rng.getrandbits(64):016x}" for _ in range(rng.choice((0, 1, BUNDLES_MAX))))
        self._running = rng.choices([crowd for crowd, _ in CROWDS], [weight for _, weight in CROWDS])[0]

    def forget_crowd(self) -> None:
        """Tell of nothing but what really runs here: a record that never fits would hide it."""
        self._running = 0
        self._is_crowded = False

    def build(self, applied: int, leader: str, reports: tuple[ReplicaReport, ...]) -> NodeRecord:
        """The record as it is now; who publishes it numbers it.

        Args:
            reports: Of the replicas that the node really runs; the crowd is only told of.
        """
        self._load_percent = min(100, max(0, self._load_percent + self._rng.choice((-10, 0, 0, 10))))
        if self._is_crowded and self._rng.random() < 0.2:
            self._running = max(0, self._running + self._rng.choice((-5, 1)))
        return NodeRecord(
            node_id=self._me,
            boot_counter=0,
            version=0,
            name=self._name,
            mesh_addresses=(INSIDE, self._address),
            ingress_address=self._address,
            api_address="",
            program_version="1",
            feature_level=1,
            cpus=4.0,
            memory_bytes=1 << 32,
            disk_free_bytes=1 << 36,
            load_percent=self._load_percent,
            takes_apps=takes_apps(self._name),
            sandbox="none",
            ledger_index=applied // INDEX_STEP * INDEX_STEP,
            leader=leader,
            bundles=self._bundles,
            replicas=(*reports, *(self._report(number) for number in range(self._running))),
        )

    def _report(self, number: int) -> ReplicaReport:
        why = "the health check on /health was answered with 503 three times in a row"
        return ReplicaReport(f"r{number}", "crowd", 1, number, ReplicaHealth.UNHEALTHY, 40_000 + number, 0, why)
