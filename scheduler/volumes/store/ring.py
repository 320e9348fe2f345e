"""The ring: the frames since the last checkpoint, and older ones until they are overwritten.

Each frame is stored in a record with a random tag and the tag of its predecessor. The ring ends at the first record
that is torn or has another link. Tags are drawn anew after each opening and truncation, so neither stale records nor
file content that imitates a record can continue the chain.
"""

from __future__ import annotations

import _thread
import struct
from array import array
from bisect import bisect_left
from typing import NamedTuple
from zlib import crc32

from mesh.errors import DamagedError, ExhaustedError, ProtocolError
from scheduler.volumes.store import frames
from scheduler.volumes.store.frames import FrameHeader, FrameId, Term
from scheduler.volumes.store.log_file import LogFile, State, new_tag

_FIELDS = struct.Struct("<QQQQ")  # marker, link, tag, synced position; then a checksum of these and the frame's header
RECORD_BYTES = _FIELDS.size + 4
_EMPTY_FRAME_BYTES = frames.HEADER_BYTES + 1
_PAGE_BYTES = 4096
"""A record that enters a page fills it with zeros, because the kernel would read the page to write a part of it."""
_WINDOW_BYTES = 256 << 10
_SEARCHED_BYTES = frames.FRAME_BYTES_MAX + 4 * _WINDOW_BYTES
_BARRIER_SHARE = 256
"""This fraction of the ring is kept for empty frames. A new primary must commit one before it can free any space."""


class _Record(NamedTuple):
    link: int
    tag: int
    synced: int
    """The position that was durable when this record was written."""
    header: FrameHeader


class Ring:
    """Only `sync` may run in another thread. Opening a ring reads it, and writes nothing."""

    def __init__(self, file: LogFile) -> None:
        self._file = file
        self.capacity = file.state.ring_bytes
        self._sync_lock = _thread.allocate_lock()
        self._start_empty()
        self.lost_through = self._scan()
        """If not 0, the ring ends at a damaged frame, although frames up to this position had been synced."""

    def _start_empty(self) -> None:
        state = self._file.state
        self.last = state.checkpoint
        self.synced = self.last.position
        self.terms: list[Term] = []
        """The first one may have begun before its `first_position`."""
        self._offsets = array("Q", [state.ring_start])  # of each known record, and of the end
        self._last_tag = state.checkpoint_tag
        self._tag_base = new_tag()

    def _scan(self) -> int:
        self._follow_chain()
        synced = self._synced_beyond_end()
        if synced > self.last.position:
            self._follow_chain()  # a member may be appending while another process reads
        return synced if synced > self.last.position else 0

    def _follow_chain(self) -> None:
        limit = self._offsets[0] + self.capacity
        while (record := self._record_at(self._offsets[-1])) is not None and record.link == self._last_tag:
            if record.header.previous != self.last or self._offsets[-1] + RECORD_BYTES + record.header.size > limit:
                raise DamagedError(f"cannot read {self._file.path}", why="its frames are out of order")
            try:
                frames.verify(self._file.read(self._offsets[-1] + RECORD_BYTES, record.header.size))
            except DamagedError:
                return
            self._add(record.header, record.tag)

    def _synced_beyond_end(self) -> int:
        """Tell damage from a torn write: return the highest position that a record behind the end knows as synced."""
        marker = self._file.state.marker.to_bytes(8, "little")
        end = self._offsets[-1]
        limit = min(end + _SEARCHED_BYTES, self._offsets[0] + self.capacity)
        synced = 0
        for start in range(end, limit, _WINDOW_BYTES):
            window = self._file.read(start, min(_WINDOW_BYTES + len(marker), limit - start))
            found = -1
            while (found := window.find(marker, found + 1)) >= 0:
                if (record := self._record_at(start + found)) is not None:
                    synced = max(synced, record.synced)
        return synced

    def _record_at(self, offset: int) -> _Record | None:
        data = self._file.read(offset, RECORD_BYTES + frames.HEADER_BYTES)
        fields, header = data[: _FIELDS.size], data[RECORD_BYTES:]
        if data[_FIELDS.size : RECORD_BYTES] != crc32(header, crc32(fields)).to_bytes(4):
            return None
        _, link, tag, synced = _FIELDS.unpack(fields)
        return _Record(link, tag, synced, frames.peek(header))

    def _add(self, header: FrameHeader, tag: int) -> None:
        if not self.terms or self.terms[-1][1:] != (header.epoch, header.writer):
            self.terms.append(Term(header.position, header.epoch, header.writer))
        self._offsets.append(self._offsets[-1] + RECORD_BYTES + header.size)
        self._last_tag = tag
        self.last = header.id

    def seal(self) -> None:
        """Make the end that was found durable. Otherwise a later write could complete a torn record."""
        self._file.write(self._offsets[-1], bytes(RECORD_BYTES))
        self.sync()

    @property
    def first(self) -> int:
        """The oldest position that can be read; `last.position + 1` if there is none."""
        overwritten = bisect_left(self._offsets, self._offsets[-1] + _PAGE_BYTES - self.capacity)
        return self._first_indexed() + overwritten

    def _first_indexed(self) -> int:
        return self.last.position + 2 - len(self._offsets)

    def _offset_of(self, position: int) -> int:
        return self._offsets[position - self.last.position - 2]

    @property
    def free_bytes(self) -> int:
        """The size of the largest frame with changes that fits before the next checkpoint."""
        return max(0, self._unused_bytes() - self.capacity // _BARRIER_SHARE)

    def _unused_bytes(self) -> int:
        """Leave room for the frame's record, and for the zeros after it."""
        return self.capacity - (self._offsets[-1] - self._file.state.ring_start) - RECORD_BYTES - _PAGE_BYTES

    def has_room(self, size: int) -> bool:
        return size <= (self._unused_bytes() if size <= _EMPTY_FRAME_BYTES else self.free_bytes)

    def bytes_after(self, position: int) -> int:
        """Return how much of the ring the later frames take; more than its capacity if some are gone."""
        count, offsets = self.last.position - position, self._offsets
        if count >= len(offsets):
            return self.capacity + 1
        return offsets[-1] - offsets[-1 - count] if count > 0 else 0

    def append(self, frame: bytes) -> None:
        """Write a verified frame, without syncing it.

        Raises:
            ProtocolError: It does not follow the last frame, or the store needs a copy.
            ExhaustedError: The ring needs a checkpoint.
        """
        header = frames.peek(frame)
        if header.previous != self.last or header.epoch < self.last.epoch:
            why = f"frame {tuple(header.id)} follows {tuple(header.previous)}, but the log ends at {tuple(self.last)}"
            raise ProtocolError(f"cannot append to {self._file.path}", why=why)
        if self._file.state.copy_since is not None:
            raise ProtocolError(f"cannot append to {self._file.path}", why="the store needs a copy first")
        if not self.has_room(len(frame)):
            why = f"the frame has {len(frame)} bytes, and {self.free_bytes} are free"
            raise ExhaustedError(f"cannot append to {self._file.path}", why=why)
        tag = self._tag_base + header.position
        fields = _FIELDS.pack(self._file.state.marker, self._last_tag, tag, self.synced)
        checksum = crc32(frame[: frames.HEADER_BYTES], crc32(fields))
        start, size = self._offsets[-1], RECORD_BYTES + len(frame)
        padding = -(start + size) % _PAGE_BYTES if size > -start % _PAGE_BYTES else 0
        self._file.write(start, b"".join((fields, checksum.to_bytes(4), frame, bytes(padding))))
        self._add(header, tag)

    def sync(self) -> int:
        """Make the frames durable that were appended before the call, and return the position of the last one."""
        with self._sync_lock:
            position = self.last.position
            self._file.sync()
            self.synced = position
        return position

    def read(self, position: int) -> bytes:
        """Return the frame at a position from `first` to `last`.

        Raises:
            DamagedError: The frame on disk is damaged.
        """
        assert self.first <= position <= self.last.position, "the caller checks the range"
        start = self._offset_of(position) + RECORD_BYTES
        frame = self._file.read(start, self._offset_of(position + 1) - start)
        if frames.verify(frame).position != position:
            raise DamagedError(f"cannot read {self._file.path}", why=f"another frame is at position {position}")
        return frame

    def term_at(self, position: int) -> Term:
        """Return the term of a frame that this ring has held since it was opened."""
        for term in reversed(self.terms):
            if term.first_position <= position:
                return term
        raise AssertionError(f"position {position} precedes the ring")

    def _id_and_tag(self, position: int) -> tuple[FrameId, int]:
        state = self._file.state
        if position == state.checkpoint_position:
            return state.checkpoint, state.checkpoint_tag
        record = self._record_at(self._offset_of(position))
        if record is None or record.header.position != position:
            raise DamagedError(f"cannot read {self._file.path}", why=f"the record at position {position} is damaged")
        return record.header.id, record.tag

    def truncate(self, position: int) -> None:
        """Durably discard the frames after a position, which must not precede the checkpoint."""
        assert self._file.state.checkpoint_position <= position <= self.last.position
        last, tag = self._id_and_tag(position)
        self._file.save(self._file.state._replace(marker=new_tag()))
        with self._sync_lock:
            del self._offsets[: self.first - self._first_indexed()]  # the discarded frames may have overwritten some
            del self._offsets[len(self._offsets) - (self.last.position - position) :]
            self.last, self._last_tag, self._tag_base = last, tag, new_tag()
            self.synced = min(self.synced, position)
            self.terms = [term for term in self.terms if term.first_position <= position]
        self.seal()

    def release(self, position: int) -> None:
        """Record a checkpoint, so that the frames up to this position may be overwritten."""
        checkpoint, tag = self._id_and_tag(position)
        state = self._file.state._replace(
            checkpoint_epoch=checkpoint.epoch,
            checkpoint_position=position,
            checkpoint_tag=tag,
            ring_start=self._offset_of(position + 1),
        )
        self._file.save(state)
        del self._offsets[: self.first - self._first_indexed()]

    def restart(self, state: State) -> None:
        """Discard all frames and save a state, in one step. The next frame follows that state's checkpoint."""
        with self._sync_lock:
            self._file.save(state._replace(checkpoint_tag=new_tag(), marker=new_tag(), ring_start=self._offsets[-1]))
            self._start_empty()
