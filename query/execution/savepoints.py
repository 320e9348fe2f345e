"""The transaction state that SAVEPOINT captures."""

from __future__ import annotations

from collections.abc import Sequence

from mesh.dataclass import dataclass
from query.catalog.catalog import Catalog
from query.catalog.definitions import Object
from query.context.parameters import Parameters
from query.errors import SqlError
from query.execution.sequence.private_sequences import OwnSequences
from query.execution.writing.deferred_constraints import SavedTiming


@dataclass(frozen=True, slots=True)
class Savepoint:
    """The saved state that `Transaction.roll_back_to` restores."""

    name: str
    version: int  # of the overlay
    locks: int  # see `Holder.save`
    catalog: Catalog
    objects: dict[int, Object | None]
    restarts: dict[int, OwnSequences]
    parameters: Parameters
    reads: dict[int, int]  # see `Transaction.lock`
    timing: SavedTiming
    locked: int  # see `LockedRows.save`


def place_of(name: str, savepoints: Sequence[Savepoint]) -> int:
    """Return the index of the latest savepoint with this name, or raise 3B001."""
    for place in range(len(savepoints) - 1, -1, -1):
        if savepoints[place].name == name:
            return place
    raise SqlError("3B001", f'savepoint "{name}" does not exist')
