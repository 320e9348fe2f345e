"""The online checkers of one run together, and the traffic of nodes' observations to them.

Each epoch of the mesh has a history of its own: when a lost majority is given up, the new one begins with
what the best survivor holds, and whoever still lives in the old one is compared with the old one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from math import inf

from tests.sim.checkers.chunk_copies import Pieces
from tests.sim.checkers.committed import CommittedLog
from tests.sim.checkers.gossip_signatures import Said
from tests.sim.checkers.instances import Instances
from tests.sim.checkers.one_leader import OneLeader
from tests.sim.checkers.recovered import HeldLog, check_recovered, check_was_absent, common_prefix
from tests.sim.checkers.replica_state import ReplicaState
from tests.sim.checkers.violation import Violation


@dataclass(slots=True)
class Branch:
    """One epoch's history."""

    log: CommittedLog = field(default_factory=CommittedLog)
    replicas: ReplicaState = field(default_factory=ReplicaState)
    tables: ReplicaState = field(default_factory=ReplicaState)  # of what the SQL tables hold
    results: dict[int, bytes] = field(default_factory=dict)
    voters: dict[tuple[int, int], frozenset[str]] = field(default_factory=dict)  # as leaders set them; by term, index

    def fork(self, kept: int) -> Branch:
        """The history that goes on behind this index."""
        results = {index: result for index, result in self.results.items() if index <= kept}
        return Branch(self.log.fork(kept), self.replicas.fork(kept), self.tables.fork(kept), results)


class Oracle:
    """Sees every node at once, which nobody in the world can; asked after every event of each node."""

    def __init__(self) -> None:
        self.leaders = OneLeader()
        self.said = Said()
        self.pieces = Pieces()
        self.branches: dict[int, Branch] = {1: Branch()}
        self._from: dict[int, tuple[int, int]] = {}  # epoch → the one that it goes on from, and how far that is kept
        self.instances = Instances(self.is_given_up)
        self.groups: dict[int, Oracle] = {}
        """Each group beside the ledger has terms, indexes and epochs of its own; by number."""
        self.in_force: dict[str, tuple[int, tuple[frozenset[str], ...]]] = {}
        """Of such a group: each host's epoch, and the sets of voters that it goes by, or did when it died."""
        self.seen: Counter[str] = Counter()
        """Of such a group: what it went through, so that nobody takes a run for proof of what never happened."""

    def of(self, number: int) -> Oracle:
        """That of this group; itself for the ledger's."""
        if number and number not in self.groups:
            self.groups[number] = Oracle()
        return self.groups[number] if number else self

    @property
    def newest(self) -> Branch:
        """The present epoch's."""
        return self.branches[max(self.branches)]

    def branch(self, epoch: int) -> Branch:
        """This epoch's. It begins when a node lives in it: what was only begun to be written may be on no disk."""
        if epoch not in self.branches:
            before, kept = self._from[epoch]
            self.branches[epoch] = self.branch(before).fork(kept)
        return self.branches[epoch]

    def applied(self, life: str, epoch: int, index: int, result: bytes) -> None:
        """A replica applied the next entry."""
        branch = self.branch(epoch)
        branch.replicas.applied(life, index)
        branch.replicas.result(life, index, result)
        branch.results.setdefault(index, result)

    def restored(self, life: str, index: int, digest: bytes) -> None:
        """A snapshot took a replica to this index; which epoch it is of, only its digest tells."""
        if len(self.branches) == 1:
            self.newest.replicas.digest(life, index, digest)
            return
        known = [branch.replicas.digest_at(index) for branch in self.branches.values() if branch.log.last >= index]
        if None not in known and digest not in known:
            raise Violation("replica-state", f"the snapshot of {life} at index {index} is of no epoch's state")

    def saves(self, life: str, epoch: int, index: int, digest: bytes) -> None:
        """A replica saves a snapshot of its own state, as it was at this index."""
        self.branch(epoch).replicas.digest(life, index, digest)

    def recovered(self, before: int, epoch: int, best: str, held: Mapping[str, HeldLog]) -> int:
        """This survivor opens an epoch behind its own; `held`: what each survivor has. Returns how far that is kept."""
        old = self.branch(before)
        kept = common_prefix(old.log, held[best])
        check_recovered(old.log, best, kept, held)
        check_was_absent(old.log, old.voters, best, kept)
        self._from[epoch] = (before, kept)
        return kept

    def is_given_up(self, epoch: int, index: int) -> bool:
        """Whether what this epoch agreed on at this index is not in the present one's history."""
        reach: dict[int, float] = {}  # how far each epoch's history is that of the present one
        here, kept = max(self.branches), inf
        while here not in reach:
            reach[here] = kept
            here, to = self._from.get(here, (here, kept))
            kept = min(kept, to)
        while epoch not in reach and index <= self._from[epoch][1]:
            epoch = self._from[epoch][0]
        return index > reach.get(epoch, 0)
