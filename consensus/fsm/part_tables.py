"""The interfaces through which `consensus.fsm.sqlite_part` applies entries to a sub-state-machine's tables."""

from __future__ import annotations

from collections.abc import Generator
from typing import Protocol, runtime_checkable

from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context


class PartTables(Protocol):
    """The logic that applies a sub-state-machine's entries. All of its state is in SQLite tables."""

    def run(self, payload: bytes, context: Context) -> Result:
        """Apply one entry inside a transaction. A refused entry changes nothing."""


@runtime_checkable
class IncrementalTables(PartTables, Protocol):
    """The interface of a SQLite-backed state machine that can apply slow Raft entries in short steps."""

    def takes_long(self, payload: bytes) -> bool:
        """Return whether this Raft entry is so slow that it must be applied in steps rather than in one call."""

    def steps(self, payload: bytes, context: Context) -> Generator[None, None, Result]:
        """Apply an entry step by step in its own transaction, which is rolled back if the entry is refused."""

    def refuse(self, payload: bytes) -> None:
        """Clean up, in a new transaction, after a Raft entry that was applied in steps is refused and rolled back."""


@runtime_checkable
class GaplessTables(PartTables, Protocol):
    """The interface of a SQLite-backed state machine whose operations can span several Raft entries.

    Its entries change meaning if earlier ones are lost; see `consensus.fsm.parts.GaplessPart`.
    """

    def discard_unfinished(self) -> None:
        """Discard unfinished multi-entry operations after a recovery lost Raft entries. Called in a transaction."""
