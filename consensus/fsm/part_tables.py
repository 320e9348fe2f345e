"""What a stored part (`sqlite_part`) asks of whoever knows what its entries mean."""

from __future__ import annotations

from collections.abc import Generator
from typing import Protocol, runtime_checkable

from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context


class PartTables(Protocol):
    """What the entries of a part mean. All that it knows is in the state's tables."""

    def run(self, payload: bytes, context: Context) -> Result:
        """Apply one of its entries, within a batch. A refusal changes nothing."""


@runtime_checkable
class PatientTables(PartTables, Protocol):
    """Tables that have entries which take long."""

    def takes_long(self, payload: bytes) -> bool:
        """Whether this one does; `run` is not asked for it then."""

    def steps(self, payload: bytes, context: Context) -> Generator[None, None, Result]:
        """Apply it bit by bit, in a batch of its own. If it is refused all that was done is taken back."""

    def refuse(self, payload: bytes) -> None:
        """It was refused, and nothing of it is there; this is what it changes all the same, within another batch."""


@runtime_checkable
class GaplessTables(PartTables, Protocol):
    """Tables whose entries mean something else if earlier ones are missing; see `parts.GaplessPart`."""

    def break_off(self) -> None:
        """Entries are lost: forget what they would have gone on with, within a batch."""
