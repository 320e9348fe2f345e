"""The in-memory Raft log, with its durable, committed and applied positions.

    compacted │ first … snapshot.index … applied ≤ handed ≤ min(commit, stable) … stable … last
              └ base = first - 1

`handed` is the last entry given to the driver to apply. `stable` is the last index up to which the log on disk matches
the log in memory. A truncation lowers it even during a write, so that the completed write does not mark the replacement
entries as durable.

The term of a compacted index is None rather than 0, because 0 would match the beginning of a log.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from math import inf

from consensus.raft.messages import LogEntry, SnapshotMeta, size_of, tail_within

APPLY_BATCH_MAX = 512
"""Maximum entries applied in one batch, so that a long backlog does not block the event loop."""


class LogView:
    """The in-memory Raft log.

    Invariants: base ≤ snapshot.index ≤ last (or the log is empty there), applied ≤ handed ≤ commit ≤ last.

    Args:
        snapshot: The newest durable snapshot; index 0 is the group's beginning.
        entries: The recovered entries, without gaps. They may overlap the snapshot.
        applied: The state machine's applied index, which is therefore known to be committed.
    """

    def __init__(
        self, snapshot: SnapshotMeta, entries: Sequence[LogEntry], applied: int, base_term: int | None = None
    ) -> None:
        for before, entry in pairwise(entries):
            assert entry.index == before.index + 1, f"the recovered log has a gap after {before.index}"
        self.snapshot = snapshot
        self._entries = list(entries) if connects(snapshot, entries) else []
        self._base = self._entries[0].index - 1 if self._entries else snapshot.index
        self._base_term = snapshot.term if self._base == snapshot.index else (0 if self._base == 0 else base_term)
        # If the entries do not continue the snapshot, the node crashed between installing it and resetting the log.
        self._reset_wanted = bool(entries) and not self._entries
        self._truncate_wanted: int | None = None
        self.last_index = self._base + len(self._entries)
        self.stable = self.last_index
        self._persisting_to = self.stable
        self.commit = max(snapshot.index, applied)
        self.handed = self.commit
        self.applied = self.commit
        assert self.commit <= self.last_index, "the state machine has applied what the log does not hold"

    # --- reading ------------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        return self._base + 1

    @property
    def last_term(self) -> int:
        term = self.term_at(self.last_index)
        assert term is not None, "the last entry's term is always known: a snapshot keeps it"
        return term

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if it is compacted or absent."""
        if self._base < index <= self.last_index:
            return self._entries[index - self._base - 1].term
        if index == self._base:
            return self._base_term
        return self.snapshot.term if index == self.snapshot.index else None

    def entries(self, first: int, last: int) -> tuple[LogEntry, ...]:
        """Return the entries from `first` to `last` inclusive, all of which must be in the log."""
        assert self._base < first, f"entry {first} is compacted"
        return tuple(self._entries[first - self._base - 1 : last - self._base])

    def batch(self, first: int, *, entries_max: int, bytes_max: int) -> tuple[tuple[LogEntry, ...], int]:
        """Return the entries from `first` on that fit the limits (at least one, if any), and their size in bytes."""
        batch = self.entries(first, min(self.last_index, first + entries_max - 1))
        size_bytes = size_of(batch)
        if size_bytes <= bytes_max:
            return batch, size_bytes
        room = bytes_max
        for count, entry in enumerate(batch):
            room -= entry.size_bytes()
            if room < 0 and count > 0:
                return batch[:count], bytes_max - room - entry.size_bytes()
        return batch, size_bytes

    def size_bytes(self, first: int, last: int) -> int:
        return size_of(self.entries(first, last)) if first <= last else 0

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a candidate's log is at least as up to date as this one (thesis §3.6.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def agreement_hint(self, index: int, term: int) -> tuple[int, int]:
        """Return the largest index ≤ `index` whose term is ≤ `term` or unknown, and that term (0: unknown).

        The peer's log cannot match above that index, so one message skips a whole term of conflicting entries.

        Source: etcd-io/raft `findConflictByTerm`.
        """
        index = min(index, self.last_index)
        while (ours := self.term_at(index)) is not None and ours > term:
            index -= 1
        return index, ours or 0

    # --- changes ----------------------------------------------------------------------------------------------

    def append(self, entries: Sequence[LogEntry]) -> None:
        assert entries[0].index == self.last_index + 1, "entries are appended at the end"
        self._entries.extend(entries)
        self.last_index += len(entries)

    def truncate_from(self, index: int) -> None:
        """Delete the entries from `index` on. They must not be committed."""
        assert index > self.commit, f"entry {index} is committed ({self.commit}) and was to be truncated"
        if index <= max(self.stable, self._persisting_to):
            self._truncate_wanted = index if self._truncate_wanted is None else min(index, self._truncate_wanted)
        del self._entries[index - self._base - 1 :]
        self.last_index = index - 1
        self.stable = min(self.stable, index - 1)
        self._persisting_to = min(self._persisting_to, index - 1)

    def commit_to(self, index: int) -> bool:
        """Raise the commit index; it never falls."""
        assert index <= self.last_index, f"commit {index} is beyond the log's end ({self.last_index})"
        if index <= self.commit:
            return False
        self.commit = index
        return True

    def take_committed(self) -> tuple[LogEntry, ...]:
        """Return the next entries to apply: committed and locally durable, so the state is never ahead of the log."""
        ready = min(self.commit, self.stable, self.handed + APPLY_BATCH_MAX)
        if ready <= self.handed:
            return ()
        entries = self.entries(self.handed + 1, ready)
        self.handed = ready
        return entries

    def applied_to(self, index: int) -> None:
        assert index <= self.handed, f"{index} was applied and never handed out"
        self.applied = max(self.applied, index)

    # --- the disk ---------------------------------------------------------------------------------------------

    @property
    def ready(self) -> int:
        """The number of committed, durable entries that have not yet been handed out to be applied."""
        return min(self.commit, self.stable) - self.handed

    @property
    def is_dirty(self) -> bool:
        return self._reset_wanted or self._truncate_wanted is not None or self.last_index > self.stable

    def take_unstable(self) -> tuple[SnapshotMeta | None, int | None, tuple[LogEntry, ...]]:
        """Return the unwritten log changes: (snapshot to reset to, index to truncate from, entries to append).

        Call `stabilized` once they are durable, before taking more.
        """
        reset = self.snapshot if self._reset_wanted else None
        truncate = None if self._reset_wanted else self._truncate_wanted
        entries = self.entries(self.stable + 1, self.last_index) if self.last_index > self.stable else ()
        self._reset_wanted = False
        self._truncate_wanted = None
        self._persisting_to = self.last_index
        return reset, truncate, entries

    def stabilized(self) -> None:
        """Mark the entries of the last write as durable, except those truncated since."""
        self.stable = max(self.stable, self._persisting_to)

    # --- snapshots --------------------------------------------------------------------------------------------

    def compact(self, snapshot: SnapshotMeta, *, keep_entries: int, keep_bytes: int, retain_after: float = inf) -> int:
        """Discard the entries covered by a durable local snapshot, keeping a tail for slow followers.

        Args:
            snapshot: The new snapshot.
            keep_entries: The number of entries to keep before the snapshot's index.
            keep_bytes: The size limit of those entries.
            retain_after: Also keep all entries after this index.

        Returns:
            The last discarded index.
        """
        assert self.snapshot.index <= snapshot.index <= self.applied, "a snapshot holds what was applied, and no less"
        self.snapshot = snapshot
        cut = min(snapshot.index, self.stable)
        kept = self.entries(max(self._base, cut - keep_entries) + 1, cut)
        cut = int(min(cut - tail_within(kept, keep_bytes), retain_after))
        if cut > self._base:
            self._base_term = self.term_at(cut)
            del self._entries[: cut - self._base]
            self._base = cut
        return self._base

    def restore(self, snapshot: SnapshotMeta) -> None:
        """Replace the log with a snapshot from the leader.

        A snapshot that matches the log is never installed; it only advances the commit index (thesis §5.1).
        """
        assert snapshot.index > self.commit, "a snapshot of what is committed here is not installed"
        assert self.term_at(snapshot.index) != snapshot.term, "the log holds all of that snapshot"
        self._entries = []
        self._base = self.last_index = self.stable = self._persisting_to = snapshot.index
        self._base_term = snapshot.term
        self._reset_wanted = True
        self._truncate_wanted = None
        self.snapshot = snapshot
        self.commit = self.handed = self.applied = snapshot.index


def connects(snapshot: SnapshotMeta, entries: Sequence[LogEntry]) -> bool:
    """Return whether the entries read from disk directly follow the snapshot, or contain its last index and term.

    Raises:
        AssertionError: Entries are missing between the snapshot and the first recovered entry.
    """
    if not entries:
        return False
    assert entries[0].index <= snapshot.index + 1, f"entries {snapshot.index + 1} … {entries[0].index - 1} are missing"
    if entries[0].index == snapshot.index + 1:
        return True
    if entries[-1].index < snapshot.index:
        return False
    return entries[snapshot.index - entries[0].index].term == snapshot.term
