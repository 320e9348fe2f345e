"""An in-memory mirror of one group's durable log: its entries, and the configuration at each index.

It is updated only after a write is durable, so everything in it would survive a power cut. It serves peers that pull
the log, and provides the initial state of a Raft replica.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from consensus.log.log_records import GroupWrite
from consensus.raft.messages import RAFT, Configuration, EntryKind, LogEntry, SnapshotMeta, tail_within

NO_MEMBERS = Configuration(frozenset(), frozenset(), frozenset())
NOTHING = SnapshotMeta(0, 0, NO_MEMBERS)
"""The placeholder metadata of a group that has no snapshot yet."""


class LogMirror:
    """One group's durable log, in memory. It holds entries base+1 … last without gaps, and snapshot.index ≥ base.

    Args:
        base: The last compacted index. A snapshot covers the entries up to it.
        entries: The entries after `base`.
        snapshot: The newest durable snapshot. Entries that end before it or conflict with it belong to a replaced log.
    """

    def __init__(self, base: int, entries: Sequence[LogEntry], snapshot: SnapshotMeta) -> None:
        assert all(after.index == before.index + 1 for before, after in pairwise(entries)), "the log has a gap"
        self.snapshot = snapshot
        self._base = base
        self._base_term = snapshot.term if snapshot.index == base else None  # the term of the entry at `base`, if known
        self._entries = list(entries)
        self._configurations: list[tuple[int, Configuration]] = [(snapshot.index, snapshot.configuration)]
        self._note_configurations(entries)

    @property
    def base(self) -> int:
        return self._base

    @property
    def last(self) -> int:
        return self._base + len(self._entries)

    @property
    def reaches_snapshot(self) -> bool:
        """Whether the log follows or contains the newest snapshot's last entry.

        False after a crash between installing a peer's snapshot and resetting the log.
        """
        index = self.snapshot.index
        if self._base == index and not self._entries:
            return True
        return self._base <= index <= self.last and (
            self._base == index or self._entries[index - self._base - 1].term == self.snapshot.term
        )

    def last_entry(self) -> tuple[int, int]:
        """Return the term and index of the last entry."""
        return self.term_at(self.last) or 0, self.last

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`: 0 for index 0, or None if the entry is compacted or absent."""
        if self._base < index <= self.last:
            return self._entries[index - self._base - 1].term
        if index == self.snapshot.index:
            return self.snapshot.term
        if index == self._base and self._base_term is not None:
            return self._base_term
        return 0 if index == 0 else None

    def entries(self, first: int, last: int) -> tuple[LogEntry, ...]:
        """Return the existing entries from `first` to `last` inclusive. `first` must not be compacted."""
        assert first > self._base, f"entry {first} is compacted"
        return tuple(self._entries[first - self._base - 1 : max(0, last - self._base)])

    def batch(self, first: int, last: int, *, entries_max: int, bytes_max: int) -> tuple[LogEntry, ...]:
        """Return as many entries from `first` to `last` as fit the limits, and at least one if any exists."""
        found = self.entries(first, min(last, first + entries_max - 1))
        for count, entry in enumerate(found):
            bytes_max -= entry.size_bytes()
            if bytes_max < 0 and count > 0:
                return found[:count]
        return found

    def cut_before(self, index: int, keep_entries: int, keep_bytes: int) -> int:
        """Return how far to compact after a snapshot at `index`, keeping a tail for peers that pull the log."""
        first = max(self._base, index - keep_entries)
        return index - tail_within(self.entries(first + 1, index), keep_bytes)

    @property
    def latest_configuration(self) -> Configuration:
        """The newest configuration, committed or not."""
        return self._configurations[-1][1]

    def configuration_at(self, index: int) -> Configuration:
        """Return the configuration in effect at `index`, which a snapshot at that index must include."""
        return next(members for at, members in reversed(self._configurations) if at <= index)

    # --- updates after durable writes ---------------------------------------------------------------------------

    def note_written(self, write: GroupWrite) -> None:
        """Update this in-memory copy of the log with a write that has become durable."""
        if write.reset_to:
            self._base_term = self.term_at(write.reset_to)
            self._base, self._entries = write.reset_to, []
            self._configurations = self._configurations[:1]
        if write.truncate_from is not None:
            first_gone = write.truncate_from
            del self._entries[max(0, first_gone - self._base - 1) :]
            kept = [(at, members) for at, members in self._configurations[1:] if at < first_gone]
            self._configurations = [self._configurations[0], *kept]
        if write.entries:
            assert write.entries[0].index == self.last + 1, f"{write.entries[0].index} follows {self.last}"
            self._entries.extend(write.entries)
            self._note_configurations(write.entries)

    def note_snapshot(self, snapshot: SnapshotMeta) -> None:
        """Record a newer durable snapshot, without dropping any entries."""
        self.snapshot = snapshot
        later = [(at, members) for at, members in self._configurations if at > snapshot.index]
        self._configurations = [(snapshot.index, snapshot.configuration), *later]

    def note_compacted(self, index: int) -> None:
        """Drop the entries up to `index`, which a snapshot must cover."""
        assert index <= self.snapshot.index, "only what a snapshot stands for is compacted"
        if index > self._base:
            self._base_term = self.term_at(index)
            del self._entries[: index - self._base]
            self._base = index

    def _note_configurations(self, entries: Sequence[LogEntry]) -> None:
        config = EntryKind.CONFIG
        for entry in entries:
            if entry.kind is config and entry.index > self.snapshot.index:
                self._configurations.append((entry.index, RAFT.decode(entry.payload, Configuration)))
