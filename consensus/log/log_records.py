"""Converts a Raft group's writes into log records, and replays records into the group's state.

`GroupLog` handles both directions: `metadata` after a write is durable, and `replay` when the log is opened. It holds
entries only during recovery; afterwards it tracks only which segments contain them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import field

from consensus.log.segments import Record, RecordKind
from consensus.raft.messages import EntryKind, HardState, LogEntry
from mesh.dataclass import dataclass
from mesh.errors import DamagedError
from mesh.names import NodeId
from mesh.versioned import Codec

STORED = Codec()
"""The codec for structured record bodies. A single entry's payload is stored unencoded."""

_ENTRY_RECORDS = {
    EntryKind.NORMAL: RecordKind.ENTRY,
    EntryKind.CONFIG: RecordKind.CONFIG_ENTRY,
    EntryKind.NOOP: RecordKind.NOOP_ENTRY,
}
_ENTRY_KINDS = {record: kind for kind, record in _ENTRY_RECORDS.items()}


@STORED.message("log.hard-state")
@dataclass(frozen=True, slots=True)
class StoredHardState:
    term: int
    vote: NodeId | None


@STORED.message("log.entries")
@dataclass(frozen=True, slots=True)
class StoredEntries:
    payloads: tuple[bytes, ...]


RUN_BYTES_MAX = 64 * 1024
"""Limit on the total payload of the entries that are packed into one record."""


@dataclass(frozen=True, slots=True)
class GroupWrite:
    """One Raft group's changes to write to the log.

    They are stored in this order: disaster-recovery epoch, term and vote, reset to a snapshot, truncation, new entries,
    commit index.
    """

    group: int
    hard_state: HardState | None = None
    truncate_from: int | None = None
    entries: tuple[LogEntry, ...] = ()
    reset_to: int = 0  # restart the log after this index, which a durable snapshot covers; 0: no reset
    commit: int = 0  # lets a restarted node apply entries before a leader is elected; 0: unchanged
    epoch: int = 0  # 0: unchanged
    reserved_epoch: int = 0  # the epoch number that a pending recovery has announced; written only with `epoch`

    def with_commit(self, commit: int) -> GroupWrite:
        """Return a copy with a new commit index. `dataclasses.replace` is ten times slower, and this is a hot path."""
        return GroupWrite(
            self.group,
            self.hard_state,
            self.truncate_from,
            self.entries,
            self.reset_to,
            commit,
            self.epoch,
            self.reserved_epoch,
        )

    def is_empty(self) -> bool:
        """Return whether there is nothing to write."""
        return self == GroupWrite(self.group)

    def records(self) -> list[Record]:
        """Return the log records for this write, in order."""
        group = self.group
        records: list[Record] = []
        if self.epoch:
            records.append(Record(RecordKind.EPOCH, group, self.epoch, self.reserved_epoch, b""))
        if self.hard_state is not None:
            records.append(_hard_state_record(group, self.hard_state))
        if self.reset_to:
            records.append(Record(RecordKind.RESET, group, self.reset_to, 0, b""))
        if self.truncate_from is not None:
            records.append(Record(RecordKind.TRUNCATE, group, self.truncate_from, 0, b""))
        if len(self.entries) == 1:  # fast path for the most common, latency-sensitive case
            records.append(_entry_record(group, self.entries))
        else:
            records += [_entry_record(group, run) for run in _runs(self.entries)]
        if self.commit:
            records.append(Record(RecordKind.COMMIT, group, self.commit, 0, b""))
        return records


@dataclass(frozen=True, slots=True)
class Recovered:
    """A group's state as recovered from the log. `entries` start at `base` + 1; a snapshot covers earlier ones."""

    hard_state: HardState
    base: int
    entries: tuple[LogEntry, ...]
    commit: int
    epoch: int
    reserved_epoch: int = 0


def recovered_from(first: GroupWrite) -> Recovered:
    """Build a new Raft group's startup state from its first log write, without reading the log back from disk."""
    return Recovered(first.hard_state or HardState(0, None), 0, first.entries, first.commit, first.epoch)


@dataclass(slots=True)
class GroupLog:
    """One Raft group's metadata in the shared log, such as term, vote and commit index, and the segments it needs."""

    group: int
    hard_state: HardState = field(default_factory=lambda: HardState(0, None))
    base: int = 0  # the last compacted index
    commit: int = 0
    epoch: int = 0
    reserved_epoch: int = 0  # the highest epoch number announced by any recovery
    metadata_segment: int = 0  # the oldest segment that may hold a current metadata record; 0: none written
    last: int = 0  # during recovery, 0 also means that no entry has been read yet
    highest: dict[int, int] = field(default_factory=dict)  # segment → highest live entry in it
    entries: list[LogEntry] = field(default_factory=list)  # only while opening

    def needs(self, segment: int, base_index: int) -> bool:
        """Return whether the segment holds an entry of this group after `base_index`."""
        return self.highest.get(segment, 0) > base_index

    def metadata_records(self) -> list[Record]:
        """Return log records of the group's term, vote and other metadata, to rewrite before a segment is deleted."""
        records = [_hard_state_record(self.group, self.hard_state)]
        if self.epoch:
            records.append(Record(RecordKind.EPOCH, self.group, self.epoch, self.reserved_epoch, b""))
        if self.base:
            records.append(Record(RecordKind.COMPACT, self.group, self.base, 0, b""))
        if self.commit:
            records.append(Record(RecordKind.COMMIT, self.group, self.commit, 0, b""))
        return records

    def carried(self, records: Iterable[Record]) -> list[Record]:
        """Return records that carry the group's live entries to the log's end, so that old segments can be deleted.

        The entries are taken from `records`, newest first, so that a write cut short by a power loss leaves no gap.

        Raises:
            DamagedError: An entry is missing from `records`.
        """
        found = {
            entry.index: entry for record in records if record.group == self.group for entry in _entries_in(record)
        }
        carried = []
        for index in range(self.last, self.base, -1):
            if (entry := found.get(index)) is None:
                raise self._gap(index + 1, self.base)
            body = bytes((_ENTRY_RECORDS[entry.kind],)) + entry.payload
            carried.append(Record(RecordKind.CARRIED, self.group, index, entry.term, body))
        return carried

    def note(self, write: GroupWrite, segment: int) -> None:
        """Update the group's metadata after `write` became durable in `segment`."""
        if write.epoch or write.commit or write.hard_state is not None or write.reset_to:
            self.metadata_segment = self.metadata_segment or segment
        self.hard_state = write.hard_state or self.hard_state
        self.epoch = write.epoch or self.epoch
        self.reserved_epoch = max(self.reserved_epoch, write.reserved_epoch)
        self.commit = max(self.commit, write.commit)
        if write.reset_to:
            self.base = self.last = write.reset_to
            self.highest = {}
        if write.truncate_from is not None:
            self._truncate(write.truncate_from)
        for entry in write.entries:
            if entry.index != self.last + 1:
                raise AssertionError(f"group {self.group}: entry {entry.index} does not follow {self.last}")
            self.last = entry.index
            self.highest[segment] = entry.index

    def replay(self, record: Record, segment: int) -> None:
        """Apply one record read from the log during recovery.

        The log may start in the middle of the group's entries, with the compaction that explains this recorded later.
        So only gaps between entries are detected here; `finish` checks for a gap at the start.
        """
        match record.kind:
            case RecordKind.ENTRY | RecordKind.CONFIG_ENTRY | RecordKind.NOOP_ENTRY | RecordKind.ENTRIES:
                for entry in _entries_in(record):
                    self._replay_entry(entry, segment)
                return
            case RecordKind.CARRIED:
                self._replay_carried(_entries_in(record)[0], segment)
                return
            case RecordKind.TRUNCATE:
                self._truncate(record.index)
                while self.entries and self.entries[-1].index >= record.index:
                    self.entries.pop()
                return
            case RecordKind.HARD_STATE:
                stored = STORED.decode(record.body, StoredHardState)
                self.hard_state = HardState(stored.term, stored.vote)
            case RecordKind.COMPACT:
                self.base = record.index
            case RecordKind.RESET:
                self.base = self.last = record.index
                self.entries, self.highest = [], {}
            case RecordKind.COMMIT:
                self.commit = max(self.commit, record.index)
            case RecordKind.EPOCH:
                self.epoch = record.index
                self.reserved_epoch = max(self.reserved_epoch, record.term)
        self.metadata_segment = self.metadata_segment or segment

    def finish(self) -> None:
        """Complete recovery after the last record: drop compacted entries and check for a gap at the start.

        Raises:
            DamagedError: Entries are missing between the compacted prefix and the first entry in the log.
        """
        self.entries = [entry for entry in self.entries if entry.index > self.base]
        if self.entries and self.entries[0].index != self.base + 1:
            raise self._gap(self.entries[0].index, self.base)
        self.last = self.entries[-1].index if self.entries else self.base

    def recovered(self) -> Recovered:
        """Return the group's state as read from the log at startup. Only the first call includes the entries."""
        entries, self.entries = tuple(self.entries), []
        return Recovered(self.hard_state, self.base, entries, self.commit, self.epoch, self.reserved_epoch)

    def _replay_entry(self, entry: LogEntry, segment: int) -> None:
        if self.last and entry.index != self.last + 1:
            raise self._gap(entry.index, self.last)
        self.entries.append(entry)
        self.last = self.highest[segment] = entry.index

    def _replay_carried(self, entry: LogEntry, segment: int) -> None:
        """Replay an entry that was copied to the log's end to free an old segment, unless the original still exists."""
        if not self.entries or entry.index == self.entries[0].index - 1:
            self.entries.insert(0, entry)
            self.last = self.entries[-1].index
            self.highest[segment] = self.last

    def _truncate(self, first_gone: int) -> None:
        self.last = min(self.last, first_gone - 1)
        self.highest = {segment: min(index, first_gone - 1) for segment, index in self.highest.items()}

    def _gap(self, found: int, last: int) -> DamagedError:
        return DamagedError(
            f"the log of group {self.group} has a gap",
            why=f"entry {found} follows {last}",
            hint="the log was not modified; start with an empty log to resync from the other nodes",
            code="damaged.log",
        )


def _hard_state_record(group: int, hard_state: HardState) -> Record:
    body = STORED.encode(StoredHardState(hard_state.term, hard_state.vote))
    return Record(RecordKind.HARD_STATE, group, 0, hard_state.term, body)


def _entries_in(record: Record) -> list[LogEntry]:
    kind, body = record.kind, record.body
    if kind is RecordKind.ENTRIES:
        payloads = enumerate(STORED.decode(body, StoredEntries).payloads, record.index)
        return [LogEntry(index, record.term, EntryKind.NORMAL, payload) for index, payload in payloads]
    if kind is RecordKind.CARRIED:
        if not body or body[0] not in _ENTRY_KINDS:
            raise DamagedError(f"entry {record.index} of group {record.group} has an unknown type", code="damaged.log")
        kind, body = RecordKind(body[0]), body[1:]
    return [LogEntry(record.index, record.term, _ENTRY_KINDS[kind], body)] if kind in _ENTRY_KINDS else []


def _runs(entries: Sequence[LogEntry]) -> Iterator[Sequence[LogEntry]]:
    """Split entries into runs that each share one record, because encrypting a record costs more than writing it."""
    normal = EntryKind.NORMAL
    start = size = 0
    for position, entry in enumerate(entries):
        size += len(entry.payload)
        first = entries[start]
        if position and not (entry.kind is first.kind is normal and entry.term == first.term and size <= RUN_BYTES_MAX):
            yield entries[start:position]
            start, size = position, len(entry.payload)
    if entries:
        yield entries[start:]


def _entry_record(group: int, run: Sequence[LogEntry]) -> Record:
    first = run[0]
    if len(run) == 1:
        return Record(_ENTRY_RECORDS[first.kind], group, first.index, first.term, first.payload)
    body = STORED.encode(StoredEntries(tuple([entry.payload for entry in run])))
    return Record(RecordKind.ENTRIES, group, first.index, first.term, body)
