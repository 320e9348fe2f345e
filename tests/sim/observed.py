"""The state machines with a witness: each apply is told to the oracle; nothing else is changed."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from hashlib import blake2b

from consensus.fsm.parts import Part
from consensus.groups.state import GroupState
from consensus.ledger.ledger_facts import LedgerLimits
from consensus.ledger.ledger_state import LedgerState
from query.store.entries import PART as SQL
from tests.sim.checkers.laws import Picture, check_step, picture, picture_of_index
from tests.sim.oracle import Oracle
from tests.sim.stored_parts import Stored, StoredIndex, StoredTables

DIGEST_EVERY = 8
"""Digests are compared at each index that this divides; a digest costs a snapshot."""


class Observed:
    """One life's copy of a state; what it is, the next class says."""

    def _watch(self, oracle: Oracle, life: str, epoch: Callable[[], int], limits: LedgerLimits) -> None:
        self._limits = limits
        self._oracle = oracle
        self._life = life
        self._epoch = epoch
        self._started = False
        self._told_to = 0  # a group's state tells itself of each entry as it is told of Raft's own

    def _picture(self) -> Picture:
        raise NotImplementedError

    def _file(self) -> Stored:
        """The part whose content is compared as well: a snapshot has its mark alone."""
        raise NotImplementedError

    def apply(self, index: int, term: int, payload: bytes) -> bytes:
        self._begin()
        epoch = self._epoch()
        branch = self._oracle.branch(epoch)
        branch.log.committed(self._life, index, term, "normal", payload)
        before = None if index in branch.results else self._picture()
        self._told_to = index
        result = super().apply(index, term, payload)
        if before is not None:
            check_step(before, self._picture(), payload, result, self._limits)
        self._oracle.applied(self._life, epoch, index, result)
        self._compare(index)
        return result

    def advance(self, index: int) -> None:
        if index == self._told_to:
            super().advance(index)
            return
        self._begin()
        epoch = self._epoch()
        self._oracle.branch(epoch).log.committed(self._life, index, 0, "raft's own", b"")
        super().advance(index)
        self._oracle.applied(self._life, epoch, index, b"")
        self._compare(index)

    def restore(self, payload: bytes) -> None:
        super().restore(payload)
        if self._started:
            self._oracle.newest.replicas.applied(self._life, self.applied, by_snapshot=True)
        else:
            self._started = True
            self._oracle.newest.replicas.starts_at(self._life, self.applied)
        self._oracle.restored(self._life, self.applied, self.digest())

    def _begin(self) -> None:
        if not self._started:
            self._started = True
            self._oracle.newest.replicas.starts_at(self._life, self.applied)

    def _compare(self, index: int) -> None:
        if index % DIGEST_EVERY == 0:
            branch = self._oracle.branch(self._epoch())
            branch.replicas.digest(self._life, index, self.digest())
            file = self._file()
            if self.is_in_sync and file.applied:
                branch.tables.digest(self._life, index, blake2b(file.content(), digest_size=16).digest())


class ObservedState(Observed, LedgerState):
    """One life's copy of the ledger."""

    def __init__(
        self, oracle: Oracle, life: str, epoch: Callable[[], int], limits: LedgerLimits, parts: Iterable[Part]
    ) -> None:
        super().__init__(limits, parts)
        self._watch(oracle, life, epoch, limits)

    def _picture(self) -> Picture:
        return picture(self)

    def _file(self) -> Stored:
        tables = self.part(SQL)
        assert isinstance(tables, StoredTables)
        return tables


class ObservedGroupState(Observed, GroupState):
    """One life's copy of a group beside the ledger."""

    def __init__(
        self, oracle: Oracle, life: str, epoch: Callable[[], int], limits: LedgerLimits, index: StoredIndex
    ) -> None:
        super().__init__(index)
        self.index = index
        self._watch(oracle, life, epoch, limits)

    def digest(self) -> bytes:
        return blake2b(self.snapshot(), digest_size=32).digest()

    def _picture(self) -> Picture:
        return picture_of_index(self.index, self._sessions)

    def _file(self) -> Stored:
        return self.index
