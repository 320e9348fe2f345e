"""Doubles of a store and of a file system. A file has one value, which each write replaces."""

from __future__ import annotations

import copy
from collections import defaultdict, deque
from dataclasses import dataclass, field
from hashlib import blake2b

import msgpack

from scheduler.volumes.member.interfaces import Limits
from scheduler.volumes.member.messages import WHOLE
from scheduler.volumes.store import frames
from scheduler.volumes.store.changes import Write
from scheduler.volumes.store.frames import START, FrameId, Term

RING_BYTES = 16_000
LIMITS = Limits(
    frame_bytes=400,
    uncommitted_bytes=2000,
    batch_interval_s=0.1,
    batch_bytes=800,
    note_delay_s=0.2,
    silence_s=2.0,
    checkpoint_s=1.0,
    checkpoint_bytes=4000,
    primary_ring_bytes=10_000,
    follower_ring_bytes=12_000,
    apply_bytes=1000,
)
FIRST_FILES = {1: b"from the plain folder"}


class Journal:
    """All frames that any primary has made, by writer and position. No member can see this."""

    def __init__(self):
        self.parents = {}
        self.files = {None: FIRST_FILES}
        self.disks = defaultdict(set)  # the nodes that have ever synced a frame

    def add(self, frame, parent):
        header = frames.peek(frame)
        key = (header.writer, header.position)
        if key not in self.parents:
            self.parents[key] = parent
            self.files[key] = self.files[parent] | {each.inode: each.data for each in frames.changes_of(frame)}
        assert self.parents[key] == parent, "a frame was appended to another history"

    def lineage(self, key):
        keys = set()
        while key is not None:
            keys.add(key)
            key = self.parents[key]
        return keys


@dataclass
class Meta:
    applied: FrameId = START
    terms: list[Term] = field(default_factory=list)
    changed_at: dict[int, int] = field(default_factory=dict)

    def clone(self):
        return Meta(self.applied, list(self.terms), dict(self.changed_at))


@dataclass
class Platter:
    """What a store has written, of which a power cut keeps only the synced part."""

    copy_since: int | None = WHOLE
    copy_end: int = 0
    highest_epoch: int = 0
    led_epoch: int = 0
    checkpoint: Meta = field(default_factory=Meta)
    ring: list[bytes] = field(default_factory=list)  # the frames after the checkpoint
    synced: int = 0
    noted: int = 0
    files: dict[int, bytes] = field(default_factory=dict)
    flushed_files: dict[int, bytes] = field(default_factory=dict)

    @classmethod
    def converted(cls):
        meta = Meta(changed_at=dict.fromkeys(FIRST_FILES, 0))
        return cls(None, checkpoint=meta, files=dict(FIRST_FILES), flushed_files=dict(FIRST_FILES))

    def cut_power(self, random):
        durable = self.synced - self.checkpoint.applied.position
        del self.ring[random.randint(durable, len(self.ring)) :]
        self.files = self.flushed_files | {key: value for key, value in self.files.items() if random.random() < 0.5}

    def backup(self):
        return copy.deepcopy(self)


class Storage:
    """An open store. `world.on_apply` sees every frame that reaches the files."""

    def __init__(self, node):
        self.node_id, self.platter, self.world = node.id, node.platter, node.world
        self.is_syncing = self.is_checkpointing = self.is_installing = self.is_noting = self.is_full = False
        self.jobs = []  # of (time, function)
        self.incoming = None
        self.open_copies = 0
        self._open()

    def _open(self):
        platter = self.platter
        self.meta, self.committed_meta = platter.checkpoint.clone(), platter.checkpoint
        self.older = deque()  # the frames before the checkpoint that are not overwritten yet
        self.terms = list(self.meta.terms)
        for frame in platter.ring:
            add_term(self.terms, frames.peek(frame))
        self.used = sum(map(len, platter.ring))
        self.last = frames.peek(platter.ring[-1]).id if platter.ring else self.meta.applied
        self._set_synced(self.last)
        self.ahead_through = self.last.position

    def _set_synced(self, frame):
        for position in range(max(self.synced, self.checkpointed) + 1, frame.position + 1):
            self.world.journal.disks[self.key(position)].add(self.node_id)
        self.last_synced, self.platter.synced, self.is_syncing = frame, frame.position, False

    def _later(self, seconds, function):
        self.jobs.append((self.world.now + seconds, function))

    def run_jobs(self):
        due = [job for job in self.jobs if job[0] <= self.world.now]
        for job in due:
            self.jobs.remove(job)
            job[1]()
        return bool(due)

    synced = property(lambda self: self.platter.synced)
    noted = property(lambda self: self.platter.noted)
    checkpointed = property(lambda self: self.platter.checkpoint.applied.position)
    applied = property(lambda self: self.meta.applied.position)
    first = property(lambda self: self.checkpointed + 1 - len(self.older))
    copy_end = property(lambda self: self.platter.copy_end)
    highest_epoch = property(lambda self: max(self.platter.highest_epoch, self.last.epoch))
    led_epoch = property(lambda self: self.platter.led_epoch)
    needs_copy = property(lambda self: self.platter.copy_since is not None or self.incoming is not None)
    is_receiving_copy = property(lambda self: self.incoming is not None and not self.is_installing)
    is_complete = property(lambda self: not self.needs_copy and self.synced >= self.copy_end)

    @property
    def copy_since(self):
        return self.checkpointed if self.platter.copy_since is None else self.platter.copy_since

    @property
    def is_exact(self):
        return not self.needs_copy and self.applied >= max(self.ahead_through, self.copy_end)

    def key(self, position):
        """Return the journal's name of this log's frame at a position."""
        terms = [term for term in self.terms if term.first_position <= position]
        return (terms[-1].writer, position) if terms else None

    def record_epoch(self, epoch, *, is_leading):
        self.platter.highest_epoch = epoch
        if is_leading:
            self.platter.led_epoch = epoch

    def history(self):
        return list(self.terms)

    def has_room(self, size):
        return self.used + size <= RING_BYTES

    def bytes_after(self, position):
        return self.used - sum(map(len, self.platter.ring[: position - self.checkpointed]))

    def append(self, frame):
        header = frames.peek(frame)
        assert self.has_room(len(frame)), "the ring overflowed"
        assert header.previous == self.last and not self.needs_copy
        self.world.journal.add(frame, self.key(self.last.position))
        add_term(self.terms, header)
        self.platter.ring.append(frame)
        self.last = header.id
        self.used += len(frame)
        excess = self.used + sum(map(len, self.older)) - RING_BYTES
        while excess > 0:
            excess -= len(self.older.popleft())

    def read(self, position):
        assert self.first <= position <= self.last.position
        index = position - self.checkpointed - 1
        return self.platter.ring[index] if index >= 0 else self.older[index]

    def truncate(self, position):
        assert position >= self.applied, "an applied frame was dropped"
        assert not self.is_syncing
        self.world.events["truncation"] += 1
        ring = self.platter.ring
        del ring[position - self.checkpointed :]
        self.terms = [term for term in self.terms if term.first_position <= position]
        self.used = sum(map(len, ring))
        self.last = frames.peek(ring[-1]).id if ring else self.platter.checkpoint.applied
        self._set_synced(self.last)

    def start_sync(self):
        assert not self.is_syncing
        last, self.is_syncing = self.last, True
        self._later(self.world.flush_seconds(), lambda: self._set_synced(last))

    def start_note(self, position):
        assert not self.is_noting
        self.is_noting = True

        def finish():
            self.platter.noted, self.is_noting = position, False

        self._later(self.world.flush_seconds(), finish)

    def apply_next(self):
        position = self.applied + 1
        assert position <= self.synced and not self.needs_copy, "a frame was applied before its sync"
        frame = self.read(position)
        self.world.on_apply(self.key(position))
        for change in frames.changes_of(frame):
            self.platter.files[change.inode] = change.data
            self.meta.changed_at[change.inode] = position
        add_term(self.meta.terms, frames.peek(frame))
        self.meta.applied = frames.peek(frame).id
        if self.is_exact:
            assert self.platter.files == self.world.journal.files[self.key(position)], "the files mix two histories"
        return len(frame)

    def apply_own(self, changes):
        assert changes == frames.changes_of(self.read(self.applied + 1))
        self.apply_next()

    def start_checkpoint(self):
        assert not self.is_checkpointing and not self.needs_copy
        meta, files = self.meta.clone(), dict(self.platter.files)
        self.committed_meta, self.is_checkpointing = meta, True
        self.world.on_checkpoint(self)

        def finish():
            platter = self.platter
            count = meta.applied.position - self.checkpointed
            self.older.extend(platter.ring[:count])
            del platter.ring[:count]
            self.used = sum(map(len, platter.ring))
            platter.checkpoint, platter.flushed_files, self.is_checkpointing = meta, files, False

        self._later(5 * self.world.flush_seconds(), finish)

    def open_copy(self, since):
        self.world.events["whole copy" if since <= 0 else "incremental copy"] += 1
        return CopySource(self, since)

    def begin_copy(self, since):
        assert since <= self.copy_since and not self.is_checkpointing and not self.is_syncing and not self.is_noting
        self.platter.copy_since, self.platter.noted, self.incoming = since, 0, Meta()

    def receive_copy(self, data):
        kind, *fields = msgpack.unpackb(data, strict_map_key=False)
        files = self.platter.files
        if kind == "meta":
            self.incoming = Meta(FrameId(*fields[0]), [Term(*each) for each in fields[1]], fields[2])
            for inode in files.keys() - fields[2].keys():
                del files[inode]
        elif kind == "question":
            return msgpack.packb([digest(files.get(inode)) for inode in fields[0]])
        elif kind == "file":
            files[fields[0]] = fields[1]
        else:
            self.is_installing = True
            self._later(5 * self.world.flush_seconds(), lambda: self._install(fields[0]))
        return None

    def _install(self, end):
        platter = self.platter
        platter.checkpoint, platter.ring, platter.flushed_files = self.incoming, [], dict(platter.files)
        platter.copy_since, platter.copy_end = None, end
        self.incoming, self.is_installing = None, False
        self._open()

    def abandon_copy(self):
        if not self.is_installing:
            self.incoming = None


def add_term(terms, header):
    if not terms or terms[-1][1:] != (header.epoch, header.writer):
        terms.append(Term(header.position, header.epoch, header.writer))


def digest(content):
    return content and blake2b(content, digest_size=6).digest()


class CopySource:
    """Sends the metadata of the last checkpoint, and then each changed file that the receiver lacks at that moment."""

    def __init__(self, storage, since):
        self._storage, self._messages = storage, self._all_messages(storage, since if since > 0 else WHOLE)
        self.is_waiting, self._digests = False, None
        storage.open_copies += 1

    def take_answer(self, answer):
        self.is_waiting, self._digests = False, msgpack.unpackb(answer)

    def _all_messages(self, storage, since):
        base = storage.committed_meta
        yield "meta", base.applied, base.terms, base.changed_at
        changed = [inode for inode, at in base.changed_at.items() if max(at, storage.meta.changed_at[inode]) > since]
        self.is_waiting = True
        yield "question", changed
        for inode, theirs in zip(changed, self._digests, strict=True):
            if theirs != digest(storage.platter.files[inode]):
                yield "file", inode, storage.platter.files[inode]
        yield "end", max(storage.applied, storage.ahead_through)

    def next_message(self):
        message = next(self._messages, None)
        return message and msgpack.packb(message)

    def close(self):
        self._storage.open_copies -= 1


class Files:
    """A mount with an app on it. `on_synced` gets the position of each sync that returns."""

    def __init__(self, on_synced):
        self._on_synced = on_synced
        self._changes, self._waiting = [], deque()
        self.pending_bytes = self.written_bytes = 0
        self.is_paused = self.is_stopped = self._wants_sync = False

    has_changes = property(lambda self: bool(self._changes))
    is_frame_due = property(lambda self: self._wants_sync or self.pending_bytes >= LIMITS.frame_bytes)

    def write(self, inode, data, *, then_sync):
        """Return False if the write would have to wait."""
        if self.is_paused or self.is_stopped or self.pending_bytes >= LIMITS.frame_bytes:
            return False
        self._changes.append(Write(inode, 0, data))
        self.pending_bytes += len(data) + 10
        self.written_bytes += len(data)
        self._wants_sync = self._wants_sync or then_sync
        return True

    def take_changes(self, position):
        if self._wants_sync:
            self._waiting.append(position)
        changes, self._changes, self.pending_bytes, self._wants_sync = self._changes, [], 0, False
        return changes

    def answer_waiters(self, position):
        while self._waiting and self._waiting[0] <= position:
            self._on_synced(self._waiting.popleft())

    def committed(self, position):
        assert not self._waiting or self._waiting[0] > position

    def pause(self):
        self.is_paused = True

    def resume(self):
        self.is_paused = False

    def begin_stop(self):
        self.is_stopped = True
