"""State machines beside the ledger's own, in the same log: what they agree on has one order with all the rest.

A part has its own entries, which the ledger carries and does not read, and its own piece of each snapshot. It keeps the
ledger's rules: applying is deterministic, a refusal is a result, an entry of a newer program stops the node.

A small part lies in memory, and whole in each snapshot. A *stored* one has a file, and a snapshot holds a mark of it
alone. The file is another clock than the ledger's snapshots:

- It may be ahead. A node that starts again applies its log from the snapshot on, and comes by entries that the file has
  had: the part answers them as it did then, from what it noted beside their effect. Index and term name an entry for
  ever, so a file that had others is recognised. Until the ledger has caught up nobody is told what the file says.
- It may be behind: the snapshot came from elsewhere, or the file was damaged. Then a copy of another node's is fetched
  (`part_copies`), and nothing is applied until it is there. The log, and what this node has promised, are not touched.
- Its own snapshots do not leave it behind: before one is saved, and the log cut behind it, the file is made to last.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from contextlib import AbstractContextManager
from typing import Protocol, runtime_checkable

from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context
from mesh.errors import DamagedError

CHECK = b""
"""The entry by which all nodes look at a stored part at the same moment; it changes nothing (see `part_checks`)."""


class Part(Protocol):
    """One of them."""

    name: str
    """By which its entries find it; it stands in the log for ever."""

    def run(self, payload: bytes, context: Context) -> Result:
        """Apply one of its entries; a stored part may have applied it in an earlier life.

        Raises:
            UpgradeNeeded: It was written by a newer program.
            NoSpace: There is no room for its effect; nothing happened, and it is to be applied again later.
            Unfinished: The same call goes on with it.
        """

    def snapshot(self, at: int) -> bytes:
        """All of its state as canonical bytes, or the mark of a stored one; b"" as long as nothing was agreed on.

        Args:
            at: The ledger's last entry. A stored part that is ahead of it tells what was so then.
        """

    def check(self, payload: bytes) -> None:
        """Raise DamagedError unless `snapshot` could have written these bytes; change nothing."""

    def restore(self, payload: bytes) -> None:
        """Become the state that `snapshot` spoke of; of a stored part, `wanted` tells what that takes.

        Raises:
            DamagedError: The bytes are no snapshot.
        """


@runtime_checkable
class StoredPart(Part, Protocol):
    """One whose state lies in a file. What is not said to be for a thread is for the loop alone."""

    @property
    def wanted(self) -> tuple[int, int] | None:
        """Index and term of an entry that the file should have had, and has not; None: it is as it should be."""

    def go_without(self, term: int) -> None:
        """What is wanted is lost for good: go on with what is there, as if the entry that is `wanted` had left it so.

        It is of this term from now on, so that nobody takes what he has of it for the same. Blocks.
        """

    def batch(self) -> AbstractContextManager[None]:
        """All that `run` does within is one transaction. If anything is raised, the process has to end."""

    def is_ahead(self, applied: int) -> bool:
        """Whether the file has had entries that are still to come, the ledger being this far.

        Raises:
            DamagedError: The ledger is past them, and did not come by all: the file is of a history that was given up.
        """

    @property
    def applied(self) -> int:
        """The last entry that the file has had; 0: none."""

    def has(self, index: int, term: int) -> bool:
        """Whether the file has had this entry."""

    @property
    def has_room(self) -> bool:
        """Whether there is room enough for a batch: whatever found none would have to be taken back."""

    @property
    def is_grown(self) -> bool:
        """Whether so much was written since the last `settle` that it is time for one."""

    @property
    def is_overdue(self) -> bool:
        """Whether `run` raises `Unfinished` until there was one."""

    def take_view(self) -> PartView | None:
        """The state as it was at the last `CHECK`, once; None if there was none since the last call."""

    on_damage: Callable[[DamagedError], None]
    """Called when the file turns out to be damaged: this start of the node has to end, the next one fetches another."""

    def discard(self, error: DamagedError) -> None:
        """Take the file for damaged."""

    def settle(self) -> None:
        """For a thread: have everything that was applied before this call outlast a power cut."""

    def mind_long_log(self) -> None:
        """Behind a `settle`: be overdue if that has left work which must not be done beside a writer."""

    def give(self) -> Callable[[], PartCopy]:
        """What makes a copy as of now, in a thread: it takes long, while entries are applied.

        Raises (what is returned):
            NoSpace: There is no room for it.
        """

    def receive(self) -> ReceivedPart:
        """Where a copy from elsewhere is put, piece by piece; one at a time."""

    def prepare(self, received: ReceivedPart) -> Callable[[], None]:
        """For a thread: check a whole copy. What is returned makes it the state.

        Raises:
            DamagedError: It is no copy of such a part.
            NoSpace: There is no room for it.
        """


@runtime_checkable
class MovedPart(Protocol):
    """A stored one that older programs kept whole in their snapshots."""

    def move_in(self, payload: bytes, at: int) -> bytes:
        """If a snapshot at this entry holds all of it, have its file be that. Returns the mark for `restore`."""


@runtime_checkable
class GaplessPart(Protocol):
    """A stored one that may apply nothing over a gap: after `go_without`, entries of older terms are refused.

    The log up to that term does not lead to its state then, so nobody must go on from there (`group_serving`).
    """

    @property
    def gap_term(self) -> int:
        """With which its file, here or where it was copied from, last went on so; 0: never, or a file is wanted."""

    def recall_gap(self, terms: Container[int]) -> None:
        """At a start: want no more what was given up since the snapshot, if that was with one of the log's terms.

        If not, the node had ended before its epoch was open, and the old one may go on.
        """


class RestingPart(StoredPart, Protocol):
    """One of a group that may sleep."""

    def rest(self) -> None:
        """Close the file; whatever needs it opens it again."""


class PartView(Protocol):
    """What a part was at one entry."""

    @property
    def applied(self) -> int: ...

    def take_digest(self) -> bytes:
        """For a thread, once: what equal states have in common, and no other."""


class PartCopy(Protocol):
    """A copy that others fetch. It takes room on the disk until it is closed. For any thread."""

    @property
    def size_bytes(self) -> int: ...

    def read(self, offset: int, size_bytes: int) -> bytes:
        """So many bytes; fewer only at its end."""

    def close(self) -> None: ...


class ReceivedPart(Protocol):
    """A copy on its way here."""

    @property
    def size_bytes(self) -> int:
        """What has arrived, and where to go on."""

    def write(self, payload: bytes) -> None:
        """Take what follows; raises as `StoredPart.prepare`."""

    def close(self) -> None:
        """It was taken, or is of no use."""
