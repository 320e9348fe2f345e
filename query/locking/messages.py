"""The messages between the leader's lock manager and a follower's SQL process, sent in order over one connection."""

from __future__ import annotations

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from itertools import islice

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits
from query.execution.concurrency.locks import FEW_ROWS, UPDATE, Keys
from query.execution.concurrency.row_numbers import PAGE, RowNumbers

LOCKS = Codec(Limits(total_bytes_max=256 * 1024))

ASKED_BYTES_MAX = 128 * 1024
PAGES_MAX = 128
"""Of one `Want`: half a million rows that lie together."""

KEYS_MAX = 5000
"""Values of one key that a statement locks at the keeper. The rest is left to the check of its commit."""

LAYERS_MAX = 10_000
"""Savepoints within each other that the keeper tells apart; locks behind more go with the last of these."""


@dataclass(frozen=True, slots=True)
class Want:
    """One item of a lock request: a table, some of its rows, or key values. It is granted completely or not at all."""

    oid: int
    mode: str = ""  # of a table's lock; "": it is none
    strength: int = 0
    numbers: tuple[int, ...] = ()
    pages: tuple[tuple[int, bytes], ...] = ()  # instead of many numbers, see `RowNumbers`
    is_key: bool = False
    wait: str = ""  # "", `NOWAIT`, `SKIP_LOCKED`

    def rows(self) -> dict[int, AbstractSet[int]]:
        """As `RowLocks.take` wants them."""
        return {self.oid: RowNumbers(dict(self.pages)) if self.pages else set(self.numbers)}

    @property
    def size(self) -> int:
        """It is written in no more bytes."""
        return 64 + 9 * len(self.numbers) + (PAGE // 8 + 16) * len(self.pages)


def rows_wanted(
    table: int, strength: int, numbers: AbstractSet[int], wait: str = "", *, is_key: bool = False
) -> Iterator[Want]:
    """These rows, in pieces that fit into a message."""
    if not isinstance(numbers, RowNumbers) and len(numbers) > FEW_ROWS:
        numbers = RowNumbers.of(numbers)
    if isinstance(numbers, RowNumbers):
        pages = sorted(numbers.pages.items())
        for first in range(0, len(pages), PAGES_MAX):
            yield Want(
                table, strength=strength, pages=tuple(pages[first : first + PAGES_MAX]), is_key=is_key, wait=wait
            )
    elif numbers:
        yield Want(table, strength=strength, numbers=tuple(numbers), is_key=is_key, wait=wait)


def keys_wanted(keys: Keys) -> Iterator[Want]:
    """These values of keys, the first ones; and all of the rows, for no check of a commit makes up for their locks."""
    for strength, hashes in keys.items():
        for key, values in hashes.items():
            if strength == UPDATE:
                yield Want(key, strength=strength, numbers=tuple(islice(values, KEYS_MAX)), is_key=True)
            else:
                yield from rows_wanted(key, strength, values, is_key=True)


@dataclass(frozen=True, slots=True)
class Basis:
    """The state of a follower's copy from which it guessed a statement's locks."""

    index: int  # of the last log entry in that copy
    tables: tuple[int, ...]  # in which a change to any row, and not only to a requested one, makes the guess stale


@LOCKS.message("locks.ask")
@dataclass(frozen=True, slots=True)
class Ask:
    """Asks the leader to take a list of locks, in order, for a transaction, cancelling any request it has pending."""

    number: int
    holder: int
    merged: int  # see `Holder.merged`
    layer: int  # that they belong to
    wants: tuple[Want, ...]
    waits: bool
    is_last: bool  # see `RowLocks.take_keys`
    basis: Basis | None = added(30, None)  # makes it a guess, which is granted completely or not at all


@LOCKS.message("locks.granted")
@dataclass(frozen=True, slots=True)
class Granted:
    """The leader's reply to a request for a list of locks: the first `count` of them are granted.

    If that is not all of them, another transaction holds the next lock in the list.
    """

    number: int
    count: int
    is_deadlock: bool = False
    taken: tuple[int, ...] = ()  # rows for SKIP LOCKED to pass over


@LOCKS.message("locks.let-go")
@dataclass(frozen=True, slots=True)
class LetGo:
    """Releases a transaction's locks (`RowLocks.release`) and cancels its pending request. It has no reply."""

    holder: int
    merged: int
    kept: int | None
    has_committed: bool


@LOCKS.message("locks.wants-permit")
@dataclass(frozen=True, slots=True)
class WantsPermit:
    """A follower's message that requests or gives back the permission to insert into a table without lock requests."""

    scope: tuple[int, ...]
    wants: bool


@LOCKS.message("locks.permitted")
@dataclass(frozen=True, slots=True)
class Permitted:
    """The leader's message that grants or recalls a node's permission to insert into a table without lock requests."""

    scope: tuple[int, ...]
    holds: bool


@LOCKS.message("locks.tenure")
@dataclass(frozen=True, slots=True)
class Tenure:
    """The leader's announcement of the lock epoch, a random id that changes whenever locks may have been lost.

    The receiving node holds its current and future locks under this epoch, and names it in its commits.
    """

    number: int


@LOCKS.message("locks.part-time")
@dataclass(frozen=True, slots=True)
class PartTime:
    """A part-time node's first message. It gets a sub-epoch (`query.store.lock_epochs`), and no cached insert locks."""


ToKeeper = Ask | LetGo | WantsPermit | PartTime
FromKeeper = Granted | Permitted | Tenure
