"""The log of all groups of a node: one writer, one fsync a batch.

    log/0000000000000001.log   segments, numbered without gaps; only the last one is written
    log/ballast                space that is given back when the disk is full

All groups' records stand mixed in one chain of segments; opening the store reads them once, and `recovered` hands
each group's part over. From then on the store keeps no entry in memory, only which segment each group still needs.
Compaction removes whole segments from the front; a group's newest small records (hard state, base, commit, epoch)
are written anew before the segment that held them goes.

The store decides nothing about Raft: it writes what it is told, in the order it is told.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

from consensus.log.disk import Disk, File, NoSpace, read_file
from consensus.log.log_groups import GroupLogs
from consensus.log.log_health import Health
from consensus.log.log_records import GroupLog, GroupWrite, Recovered
from consensus.log.preallocate import begin_zeroed, make_zeroed, size_of_file, zero_again
from consensus.log.segments import (
    HEADER_BYTES,
    MARK_BYTES,
    OPENING_BYTES,
    SALT_BYTES,
    STORE_ID_BYTES,
    Record,
    RecordKind,
    Scan,
    SegmentCipher,
    SegmentHeader,
    decode_header,
    encode_header,
)
from mesh.dataclass import dataclass
from mesh.errors import DamagedError

BALLAST = "ballast"
SUFFIX = ".log"
TEMPORARY = ".new"
SPARE = "spare" + TEMPORARY
USED = ".used" + TEMPORARY
"""Of a segment that nobody needs any more, and whose file will be the spare: to give its room back to the file system
and to ask for as much again costs the disk more than the zeroes."""


@dataclass(frozen=True, slots=True)
class LogOptions:
    """Sizes of the files.

    A segment should hold several of the largest batches; small ones come back sooner at compaction. etcd takes
    64 MiB, for one busy group; a ledger writes some KiB a minute. The ballast is two segments, so that with the disk
    full there is room to vote, to hand over and to compact. For `segments_max` see `log_groups`.
    """

    segment_bytes: int = 4 * 1024 * 1024
    ballast_bytes: int = 8 * 1024 * 1024
    segments_max: int = 8


DEFAULT_OPTIONS = LogOptions()


@dataclass(frozen=True, slots=True)
class LogStatistics:
    store_id: bytes
    segments: int
    batches: int
    low_space: bool


@dataclass(frozen=True, slots=True)
class Unit:
    """What one sync makes durable, sealed for the place where it is to stand."""

    records: Sequence[Record]
    sealed: bytes
    chain: int  # behind it


class LogStore:
    """Open with `LogStore.open`; afterwards one thread at a time may call it."""

    def __init__(self, disk: Disk, key: bytes, random_bytes: Callable[[int], bytes], options: LogOptions) -> None:
        self._disk = disk
        self._key = key
        self._random_bytes = random_bytes
        self._options = options
        self._opening = random_bytes(OPENING_BYTES)
        self._groups = GroupLogs()
        self._segments: list[int] = []
        self._health = Health()
        self._batches, self._asked_at = 0, (0, 0)
        self._low_space = False
        self._has_spare = False
        self._lacked_room = False  # for a spare, since this segment was begun
        self._used: deque[str] = deque()  # old files, one at the most, for the next spare
        self._file: File | None = None
        self._cipher: SegmentCipher
        self._end = HEADER_BYTES
        self._remains_to = 0  # so far may reach what found no room, and stands in the file all the same
        self._chain = 0
        self._capacity = 0
        self.store_id = b""
        self.created = False

    @classmethod
    def open(
        cls,
        disk: Disk,
        key: bytes,
        *,
        random_bytes: Callable[[int], bytes],
        options: LogOptions = DEFAULT_OPTIONS,
    ) -> LogStore:
        """The store in this folder; an empty folder becomes a new store with a new `store_id`.

        Args:
            disk: The folder of the log, and of nothing else.
            key: 32 bytes, the node's key for data at rest.
            random_bytes: Where store id, salts and nonces come from; the simulator passes its own.
            options: Sizes.

        Raises:
            DamagedError: Something that was synced is missing or altered. Nothing was changed.
            DiskError: The disk failed.
            NoSpace: A new store, and no room for it.
        """
        store = cls(disk, key, random_bytes, options)
        names = disk.list()
        store._segments = sorted(int(name.removesuffix(SUFFIX), 16) for name in names if name.endswith(SUFFIX))
        if store._segments:
            store._recover()
        else:
            store.created = True
            store.store_id = random_bytes(STORE_ID_BYTES)
            store._add_segment(1, HEADER_BYTES)
        for name in names:
            if name.endswith(TEMPORARY):
                disk.remove(name)
        store._restore_ballast()
        return store

    def groups(self) -> tuple[int, ...]:
        """The groups that the log knows."""
        return tuple(sorted(self._groups))

    @property
    def is_empty(self) -> bool:
        """Nothing was ever written."""
        return not self._groups

    def recovered(self, group: int) -> Recovered:
        """What the log held of this group when it was opened; its entries are handed over once."""
        return self._groups.get(group, GroupLog(group)).recovered()

    def seal(self, batch: Sequence[GroupWrite]) -> Unit:
        """What `write` would write of this batch now."""
        return self._seal([record for write in batch for record in write.records()])

    def write(self, batch: Sequence[GroupWrite], unit: Unit | None = None) -> None:
        """Make all of it durable: one write, one fsync.

        Args:
            batch: What the groups want.
            unit: The same, sealed, if nothing was written since.

        Raises:
            NoSpace: Nothing of it counts as written; the same batch may be tried again later.
            DiskError: The process must end; every later call raises too.
        """
        unit = unit or self.seal(batch)
        if not unit.records:
            return
        with self._health:
            self._append(unit)
            # Behind entries the note that they are committed soon follows, and says as much.
            if self._remains_to > self._end or not any(write.entries for write in batch):
                self._mark()
        for write in batch:
            self._groups[write.group].note(write, self._segments[-1])
        # No compaction follows a snapshot from elsewhere, which replaces a group's log as a whole.
        if any(write.reset_to for write in batch) and (needless := self._groups.needless(self._segments, {})):
            with suppress(NoSpace), self._health:
                self._write_beyond(needless, [])
                self._remove_segments(needless)

    def compact(self, group: int, index: int) -> None:
        """Note that the group needs nothing up to `index` any more, and remove segments that nobody needs.

        Call it only when the snapshot that covers those entries is durable. Raises as `open`.
        """
        log = self._groups[group]
        if index <= log.base:
            return
        if index > log.last:
            raise AssertionError(f"compaction up to {index} of a log that ends at {log.last}")
        self._carry_stuck(but=group)
        needless = self._groups.needless(self._segments, {group: index})
        with self._health:
            self._write_beyond(needless, [Record(RecordKind.COMPACT, group, index, 0, b"")])
            log.base = index
            log.small_in = log.small_in or self._segments[-1]
            self._remove_segments(needless)

    def stragglers(self) -> dict[int, int]:
        """See `GroupLogs.stragglers`."""
        return self._groups.stragglers(self._segments, self._options.segments_max)

    def new_stragglers(self) -> dict[int, int]:
        """The same, if a segment has come or gone since the last call."""
        before, self._asked_at = self._asked_at, (self._segments[0], self._segments[-1])
        return {} if before == self._asked_at else self.stragglers()

    def restore_space(self) -> bool:
        """Put the ballast back if there is room again; True when writes need not be held back (any more)."""
        if self._low_space and self._disk.free_bytes() >= 3 * self._options.ballast_bytes:
            with self._health:
                self._restore_ballast()
        return not self._low_space

    @property
    def low_space(self) -> bool:
        """True since the ballast was given up: go read-only, hand over leadership, say so."""
        return self._low_space

    def statistics(self) -> LogStatistics:
        return LogStatistics(self.store_id, len(self._segments), self._batches, self._low_space)

    @property
    def wants_spare(self) -> bool:
        """Whether it is time for `make_spare`."""
        has_room = not self._low_space and not self._lacked_room
        return has_room and not self._has_spare and 2 * self._end > self._capacity

    def make_spare(self) -> None:
        """Have the file of the next segment ready, for to fill it with zeroes takes as long as many writes.

        One other thread may call it while this store is used: until `_has_spare` is set the files are its own, and from
        then on, until it is taken back, they are the others'.

        Raises:
            DiskError: The process must end; every later call raises too.
        """
        assert not self._has_spare, "the spare may be on its way to be a segment"
        with self._health:
            try:
                if self._used:
                    name = self._used.popleft()
                    zero_again(self._disk, name, self._options.segment_bytes)
                    self._disk.rename(name, SPARE)
                else:
                    make_zeroed(self._disk, SPARE, self._options.segment_bytes)
            except NoSpace:
                self._lacked_room = True  # and others may need the little there is: not again for this segment
            else:
                self._has_spare = True

    def close(self) -> None:
        """Give the file back; everything written is durable already."""
        if self._file is not None:
            self._disk.close(self._file)
            self._file = None

    # --- writing ----------------------------------------------------------------------------------------------

    def _seal(self, records: Sequence[Record]) -> Unit:
        return Unit(records, *self._cipher.seal_unit(records, self._end, self._chain))

    def _append(self, unit: Unit) -> None:
        """Into the current segment if it fits, else into a new one, so that a unit never spans two."""
        needed_bytes = len(unit.sealed) + MARK_BYTES
        if self._end + needed_bytes > self._capacity:
            self._add_segment(self._segments[-1] + 1, HEADER_BYTES + needed_bytes)
            unit = self._seal(unit.records)
        try:
            self._write_unit(unit)
        except NoSpace:  # preallocated, and yet: a file system that copies on write
            self._give_up_ballast()
            self._write_unit(unit)
        self._batches += 1

    def _write_unit(self, unit: Unit) -> None:
        assert self._file is not None
        end = self._end + len(unit.sealed)
        try:
            self._disk.pwrite_synced(self._file, self._end, unit.sealed)
        except NoSpace:
            self._remains_to = max(self._remains_to, end)
            raise
        self._end = end
        self._chain = unit.chain

    def _mark(self) -> None:
        """Say behind the unit that it was synced; the next unit overwrites it, hence the chain leaves it out."""
        assert self._file is not None
        mark, _ = self._cipher.seal_unit([Record(RecordKind.MARK, 0, 0, 0, b"")], self._end, self._chain)
        try:
            self._disk.pwrite(self._file, self._end, mark)
        except NoSpace:
            return  # it only narrows a doubt; the unit itself is durable

    def _add_segment(self, number: int, needed_bytes: int) -> None:
        """Make a segment and write to it from now on; everything before it is synced by now."""
        header = SegmentHeader(number, self.store_id, self._random_bytes(SALT_BYTES), self._chain)
        size_bytes = max(self._options.segment_bytes, needed_bytes)
        try:
            self._make_segment(header, size_bytes)
        except NoSpace:
            self._give_up_ballast()
            self._make_segment(header, size_bytes)
        self._segments.append(number)
        self._use(header, size_bytes, HEADER_BYTES, header.crc)

    def _make_segment(self, header: SegmentHeader, size_bytes: int) -> None:
        name = _name(header.number)
        ready = name + TEMPORARY
        is_spare = self._has_spare and size_bytes == self._options.segment_bytes
        if is_spare:
            ready = SPARE
            begin_zeroed(self._disk, ready, encode_header(header))
        else:
            make_zeroed(self._disk, ready, size_bytes, encode_header(header))
        self._disk.rename(ready, name)
        if is_spare:
            self._has_spare = False  # not before: another thread makes the next one, of the same name
        self._disk.sync_folder()

    def _use(self, header: SegmentHeader, capacity: int, end: int, chain: int) -> None:
        file = self._disk.open(_name(header.number))
        self.close()
        self._file = file
        self._cipher = SegmentCipher(self._key, header, self._opening)
        self._capacity, self._end, self._chain = capacity, end, chain
        self._lacked_room = False
        self._remains_to = 0

    # --- compaction and space ---------------------------------------------------------------------------------

    def _write_beyond(self, needless: Sequence[int], records: list[Record]) -> None:
        """Write these, behind the small records that would go with those segments."""
        moved = [log for log in self._groups.values() if needless and 0 < log.small_in <= needless[-1]]
        if records := [record for log in reversed(moved) for record in log.small_records()] + records:
            self._append(self._seal(records))
            self._mark()
        for log in moved:
            log.small_in = self._segments[-1]

    def _carry_stuck(self, *, but: int) -> None:
        """Write anew the entries of groups that keep the log from shrinking, as far as there is room."""
        for group, segments in self._groups.stuck(self._segments, self._options.segments_max, but=but).items():
            log = self._groups[group]
            records = log.carried(record for number in segments for record in self._records_in(number))
            with self._health, suppress(NoSpace):
                self._append(self._seal(records))
                log.highest = {self._segments[-1]: log.last}

    def _records_in(self, number: int) -> Sequence[Record]:
        raw = read_file(self._disk, _name(number))
        return SegmentCipher(self._key, decode_header(raw[:HEADER_BYTES], number), self._opening).scan(raw).records

    def _remove_segments(self, segments: Sequence[int]) -> None:
        for segment in segments:
            # One by one: were two removals reordered by a crash, the hole between segments would look like damage.
            name = _name(segment)
            is_of_use = not self._used and not self._low_space
            is_of_use = is_of_use and size_of_file(self._disk, name) == self._options.segment_bytes
            if is_of_use:
                self._disk.rename(name, name + USED)
            else:
                self._disk.remove(name)
            self._disk.sync_folder()
            if is_of_use:
                self._used.append(name + USED)  # not before the old name is gone for good: it will be overwritten
            self._segments.remove(segment)
            for log in self._groups.values():
                log.highest.pop(segment, None)

    def _give_up_ballast(self) -> None:
        """Turn the ballast into free space, once, and a file that was to be a spare."""
        while self._used:
            self._disk.remove(self._used.popleft())
        if self._low_space or BALLAST not in self._disk.list():
            raise NoSpace("the disk is full, and the Raft log has no reserve left", hint="free some space")
        self._low_space = True
        self._disk.remove(BALLAST)
        self._disk.sync_folder()

    def _restore_ballast(self) -> None:
        self._low_space = False
        if not self._options.ballast_bytes or BALLAST in self._disk.list():
            return
        try:
            make_zeroed(self._disk, BALLAST + TEMPORARY, self._options.ballast_bytes)
        except NoSpace:
            self._low_space = True
            return
        self._disk.rename(BALLAST + TEMPORARY, BALLAST)
        self._disk.sync_folder()

    # --- opening ----------------------------------------------------------------------------------------------

    def _recover(self) -> None:
        numbers = self._segments
        if numbers != list(range(numbers[0], numbers[0] + len(numbers))):
            raise DamagedError("a segment of the log is missing", why=f"found {numbers}", code="damaged.log")
        self._chain = -1
        for number in numbers:
            raw = read_file(self._disk, _name(number))
            header = decode_header(raw[:HEADER_BYTES], number)
            self._check_follows(header)
            scan = SegmentCipher(self._key, header, self._opening).scan(raw)
            for record in scan.records:
                self._groups[record.group].replay(record, number)
            self._chain = scan.chain
        for log in self._groups.values():
            log.finish()
        self._use(header, len(raw), scan.end, scan.chain)
        self._settle_tail(scan)

    def _check_follows(self, header: SegmentHeader) -> None:
        if self._chain == -1:
            self.store_id = header.store_id
        elif header.previous_crc != self._chain or header.store_id != self.store_id:
            raise DamagedError(
                f"segment {header.number} of the log does not follow the one before it", code="damaged.log"
            )

    def _settle_tail(self, scan: Scan) -> None:
        """Make durable what was read, and zero what an interrupted write left behind it.

        The last unit may stand in the page cache alone: the process was killed before its fsync, or the fsync failed
        and the kernel holds the pages for clean. It is written anew, so that nothing is ever built on it that a
        power cut takes away; every unit before it was synced, or it would be the last. So were names, but for the last.
        """
        assert self._file is not None
        if tail := scan.last_unit + bytes(scan.torn_until - scan.end):
            self._disk.pwrite(self._file, scan.unit_start, tail)
        self._disk.fsync(self._file)
        self._disk.sync_folder()
        self._mark()


def _name(number: int) -> str:
    return f"{number:016x}{SUFFIX}"
