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
    """A `PartTables` that can apply long-running entries in steps."""

    def takes_long(self, payload: bytes) -> bool:
        """Return whether this entry must be applied with `steps` instead of `run`."""

    def steps(self, payload: bytes, context: Context) -> Generator[None, None, Result]:
        """Apply an entry step by step in its own transaction, which is rolled back if the entry is refused."""

    def refuse(self, payload: bytes) -> None:
        """Apply, in a new transaction, the changes that a long entry makes even when it is refused and rolled back."""


@runtime_checkable
class GaplessTables(PartTables, Protocol):
    """A `PartTables` whose entries change meaning if earlier ones are lost; see `consensus.fsm.parts.GaplessPart`."""

    def break_off(self) -> None:
        """Discard unfinished work that lost entries would have continued. Called inside a transaction."""
