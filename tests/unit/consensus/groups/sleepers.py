"""Groups that sleep, on disks in memory: a `Cluster` for each, on one clock, and the `Liveness` of each node."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from typing import Any

from consensus.groups.directory import GroupRecord
from consensus.groups.liveness import LIVENESS, Liveness, Notice
from consensus.groups.sleeping import SleepingGroup
from consensus.groups.state import GroupState, KeyFloor, for_group
from consensus.ledger.ledger_entries import LEDGER, Proposal
from consensus.log.log_store import LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.raft.messages import ReplicaMark
from mesh.names import NodeId
from tests.unit.consensus.cluster import KEY, MESH, OPTIONS, Cluster, Node

STEP_S = 0.02
"""So late a notice may be."""


class NoPart:
    """Nothing is said to it: these groups agree on `KeyFloor` alone."""

    name, required_entry, applied = "none", None, 0

    def is_ahead(self, applied: int) -> bool:
        return False

    def snapshot(self, at: int) -> bytes:
        return b""

    def check(self, payload: bytes) -> None:
        pass

    def restore(self, payload: bytes) -> None:
        pass


def _open(node: Node, seed: int) -> random.Random:
    rng = random.Random(f"{node.name}{node.boots}.{seed}")
    node.boots += 1
    node.store = LogStore.open(node.log_disk, KEY, random_bytes=rng.randbytes, options=OPTIONS)
    node.snapshots = SnapshotStore(node.snapshot_disk, KEY, random_bytes=rng.randbytes)
    return rng


class Sleepers:
    """Each letter is a node; the first voter has founded all groups. They take no snapshots."""

    def __init__(self, voters: str, observers: str = "", *, groups: int = 1, unadmitted: str = "", seed: int = 0):
        self.clusters = {number: Cluster(*voters, *observers) for number in range(1, groups + 1)}
        self.told: list[tuple[str, str, Notice]] = []
        self._seed = seed
        self._records: dict[int, GroupRecord] = {}
        self._liveness: dict[str, Liveness] = {}
        self._seen: dict[str, object] = {}
        for number, cluster in self.clusters.items():
            for name in voters:
                _open(cluster[name], seed)
                cluster[name].store.close()
            stores = tuple((NodeId(name), cluster[name].store.store_id) for name in voters)
            self._records[number] = GroupRecord(number, number, stores, NodeId(voters[0]), 1)
        for name in voters + observers:
            self.start(name, is_admitted=name not in unadmitted)

    @property
    def now(self) -> float:
        return self.clusters[1].now

    def start(self, name: str, *, is_admitted: bool = True) -> None:
        self._liveness[name] = liveness = Liveness(NodeId(name))
        liveness.set_neighbours([NodeId(other) for other in self.clusters[1].nodes if other != name])
        for number, cluster in self.clusters.items():
            node, part = cluster[name], NoPart()
            rng = _open(node, self._seed)
            stored: Any = part
            node.group = group = SleepingGroup(
                cluster.config,
                ReplicaMark(node.name, node.store.store_id, node.boots, rng.randbytes(8)),
                self._records[number],
                mesh_id=MESH,
                recovered=node.store.recovered(number),
                snapshot=None,
                state=GroupState(stored),
                rng=rng,
                now=self.now,
            )
            group.admit(self.now, is_admitted=is_admitted)
            liveness.add(number, group)

    def crash(self, name: str) -> None:
        """No link is closed: it just says nothing any more."""
        del self._liveness[name]
        for cluster in self.clusters.values():
            cluster[name].crash()

    def group(self, name: str, number: int = 1) -> SleepingGroup:
        group = self.clusters[number][name].group
        assert isinstance(group, SleepingGroup)
        return group

    def all(self) -> Iterator[SleepingGroup]:
        return (self.group(name, number) for name in self._liveness for number in self.clusters)

    def leader(self, number: int = 1) -> str:
        """Its name; "" if there is none."""
        return next((name for name in self._liveness if self.group(name, number).is_leader), "")

    def write(self, generation: int) -> None:
        """Have the leader of the first group append this; it is to be found in `GroupState.key_floor`."""
        proposal = Proposal(NodeId(self.leader()), b"", 0, 0, for_group(KeyFloor(1, generation)))
        assert not self.group(self.leader()).propose(self.now, {generation: LEDGER.encode(proposal)})

    def run(self, seconds: float, until: Callable[[], bool] = lambda: False) -> bool:
        """Returns whether `until` has come true in that time."""
        end = self.now + seconds
        while not until() and self.now < end:
            for cluster in self.clusters.values():
                cluster.run(STEP_S)
            for name in self._liveness:
                self._tell(name)
        return until()

    def fall_asleep(self) -> None:
        assert self.run(20, lambda: all(group.is_asleep for group in self.all()))
        self.run(1)

    def _tell(self, name: str) -> None:
        liveness, groups = self._liveness[name], [self.group(name, number) for number in self.clusters]
        if self._seen.get(name) != (seen := [(group.is_asleep, group.leader, group.mode) for group in groups]):
            self._seen[name] = seen
            liveness.refresh(self.now)
        if liveness.next_deadline() <= self.now:
            liveness.tick(self.now)
        for to, notice in liveness.take_output().send:
            self.told.append((name, to, notice))
            if to in self._liveness and not {name, to} & self.clusters[1].cut:
                self._liveness[to].receive(self.now, NodeId(name), LIVENESS.decode(LIVENESS.encode(notice), Notice))
