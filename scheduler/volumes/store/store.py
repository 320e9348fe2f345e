"""A store: applies committed frames from its ring to meta.db and the data files, and makes checkpoints.

After a crash, meta.db and the data files hold the checkpoint and any part of the later committed changes. Those
changes are still in the ring, and each is an assignment, so replaying them gives the same result as the first time.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Self

from mesh.errors import ConflictError, DamagedError, MissingError, ProtocolError
from scheduler.volumes.store import digests, frames, log_file
from scheduler.volumes.store.changes import Change, Comparison, DropInode, Inode, SetLength, Write
from scheduler.volumes.store.content import Content
from scheduler.volumes.store.data_files import DataFiles, Unsynced, sync_path
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.frames import START, FrameId, Term
from scheduler.volumes.store.log_file import RING_BYTES, WHOLE, LogFile, State
from scheduler.volumes.store.meta import Meta
from scheduler.volumes.store.ring import Ring

LOG, META, DATA = "log", "meta.db", "data"
NEW_LOG, NEW_META = "log.new", "meta.new"


class Checkpoint:
    def __init__(self, applied: FrameId, store: Path, unsynced: Unsynced) -> None:
        self.id = applied
        self.store = store
        self.unsynced = unsynced
        self.is_flushed = False

    def flush(self) -> None:
        """Wait until the store's files are durable. It may run in a thread while the store is in use."""
        try:
            self.unsynced.flush()
            with suppress(FileNotFoundError):  # the store was closed, which moves the WAL into meta.db
                sync_path(self.store / f"{META}-wal")  # SQLite holds no lock on this file that closing it would release
            sync_path(self.store)
        except OSError as error:
            raise failure(f"cannot flush {self.store}", error) from error
        self.is_flushed = True


class Store:
    """An open store, for one thread. The caller holds its lock, and closes it after any DiskError."""

    def __init__(self, path: Path, log: LogFile, ring: Ring, meta: Meta) -> None:
        self.path = path
        self.log = log
        self.ring = ring
        self._start_at_checkpoint(meta)

    def _start_at_checkpoint(self, meta: Meta) -> None:
        self.meta = meta
        self.content = Content(DataFiles(self.path / DATA), meta)
        self.applied = self.checkpoint_id
        self.content.position = self.applied.position
        self.difference = ""
        """What a comparison has found to differ from the primary's store."""
        self._ahead_through = self.ring.last.position  # an earlier process may have applied frames up to here
        self._unfinished: Checkpoint | None = None
        self._terms = [term for term in meta.terms() if term.first_position <= self.applied.position]

    @staticmethod
    def exists(path: Path) -> bool:
        return (path / LOG).exists()

    @classmethod
    def create(cls, path: Path, group: str, root: Inode | None = None, *, ring_bytes: int = RING_BYTES) -> Self:
        """Create and open a store that has only a root directory, or without `root`, one that needs a whole copy."""
        if cls.exists(path):
            raise ConflictError(f"cannot create the store {path}", why="it exists")
        with closing(begin_creation(path)) as meta:
            if root is not None:
                meta.apply(root)
            meta.commit(START)
        copy_since = WHOLE if root is None else None
        finish_creation(path, State.new(group, ring_bytes)._replace(copy_since=copy_since))
        return cls.open(path, group)

    @classmethod
    def open(cls, path: Path, group: str) -> Self:
        """Open a store, and replay the frames that meta.db knows as committed. Later ones wait in the ring.

        Raises:
            MissingError: There is no store.
            ConflictError: It belongs to another group.
            DamagedError, UpgradeNeeded, DiskError: It cannot be read.
        """
        if not cls.exists(path):
            raise MissingError(f"cannot open the store {path}", why="it does not exist")
        with ExitStack() as cleanup:
            log = cleanup.enter_context(closing(LogFile(path / LOG)))
            if log.state.group != group:
                why = f"it belongs to group {log.state.group}, not {group}"
                raise ConflictError(f"cannot open the store {path}", why=why)
            log.settle()
            if log.state.is_linked:
                from scheduler.volumes.store.adoption import take_over_files

                take_over_files(path / DATA, log)
            ring = Ring(log)
            meta = cleanup.enter_context(closing(Meta(path / META)))
            if log.state.copy_since is None:
                _check_positions(path, log.state, ring, meta)
            ring.seal()
            store = cls(path, log, ring, meta)
            cleanup.callback(store.close)
            while not store.needs_copy and store.applied.position < meta.last_applied.position:
                store.apply_next()
            cleanup.pop_all()
        return store

    def close(self) -> None:
        """Close the store without a checkpoint."""
        self.content.files.close()
        self.meta.close()
        self.log.close()

    # State.

    @property
    def checkpoint_id(self) -> FrameId:
        return self.log.state.checkpoint

    @property
    def highest_epoch(self) -> int:
        return max(self.log.state.highest_epoch, self.ring.last.epoch)

    @property
    def led_epoch(self) -> int:
        return self.log.state.led_epoch

    def record_epoch(self, epoch: int, *, is_leading: bool = False) -> None:
        """Durably raise the highest epoch that this store has seen, and perhaps the highest that it has led."""
        state = self.log.state._replace(highest_epoch=max(epoch, self.log.state.highest_epoch))
        if is_leading:
            state = state._replace(led_epoch=max(epoch, state.led_epoch))
        if state != self.log.state:
            self.log.save(state)

    @property
    def needs_copy(self) -> bool:
        return self.log.state.copy_since is not None

    @property
    def copy_since(self) -> int:
        """The position after which a copy for this store must include all changes."""
        since = self.log.state.copy_since
        return self.checkpoint_id.position if since is None else since

    @property
    def is_complete(self) -> bool:
        """Whether the store has all that it needs to replay to the end of its ring."""
        return not self.needs_copy and self.ring.synced >= self.log.state.complete_at

    @property
    def is_exact(self) -> bool:
        """Whether the content is exactly that of `applied`. After a crash or a copy, parts of it may be ahead."""
        return not self.needs_copy and self.applied.position >= max(self._ahead_through, self.log.state.complete_at)

    @property
    def content_end(self) -> int:
        """The last frame whose content the files may hold. Unlike a primary's newest frames, no restart loses it."""
        return max(self.applied.position, min(self._ahead_through, self.ring.last.position))

    def require_whole_copy(self) -> None:
        """Mark the store as incomplete, until a copy has compared or replaced all of it."""
        self.log.save(self.log.state._replace(copy_since=WHOLE))

    def history(self) -> list[Term]:
        """Return the terms of all frames up to the end of the ring."""
        terms = list(self._terms)
        for term in self.ring.terms:
            if term.first_position > self.applied.position and not _continues(terms, term):
                terms.append(term)
        return terms

    # Frames.

    def read(self, inode: int, offset: int, size: int) -> bytes:
        """Return up to `size` bytes of committed content; the rest are zeros. The store must be exact."""
        return self.content.read(inode, offset, size)

    def truncate(self, position: int) -> None:
        """Durably discard the uncommitted frames after a position.

        Raises:
            ProtocolError: One of them is known to be committed.
        """
        if position >= self.ring.last.position:
            return
        if position < self.applied.position:
            why = f"position {self.applied.position} is committed, and the log would end at {position}"
            raise ProtocolError(f"cannot truncate the log of {self.path}", why=why)
        self.ring.truncate(position)

    def apply_next(self, changes: Sequence[Change] | None = None, *, has_metadata: bool = False) -> None:
        """Apply the frame after `applied`, which must be committed, and synced in this ring.

        Args:
            changes: The frame's changes, if the caller has them.
            has_metadata: They were passed to `meta.apply` already, as on the primary that made them.
        """
        position = self.applied.position + 1
        assert position <= self.ring.synced and not self.needs_copy, "a replay must find every applied frame"
        if changes is None:
            changes = frames.changes_of(self.ring.read(position))
        self.content.position, self.content.is_exact = position, self.is_exact
        if not has_metadata:
            self._apply_metadata(changes)
        for change in changes:
            if type(change) is Write:
                self.content.write(*change)
            elif type(change) is SetLength:
                self.content.set_length(*change)
            elif type(change) is DropInode:
                self.content.drop(change.inode)
        term = self.ring.term_at(position)
        if not _continues(self._terms, term):
            self.meta.add_term(term)
            self._terms.append(term)
        self.applied = FrameId(term.epoch, position)

    def _apply_metadata(self, changes: Sequence[Change]) -> None:
        inodes: dict[int, Inode] = {}
        for change in changes:
            if type(change) is Inode:
                inodes[change.number] = change
            elif type(change) is Comparison:
                self._compare(change)
            elif type(change) is not Write:
                self.meta.apply(change)
                if type(change) is DropInode:
                    inodes.pop(change.inode, None)
        self.meta.set_inodes(inodes)

    def _compare(self, theirs: Comparison) -> None:
        if theirs.position == self.applied.position and self.is_exact:
            self.content.save_checksums()
            if digests.of_rows(self.meta, theirs.table, theirs.after, theirs.rows_max).digest != theirs.digest:
                self.difference = f"the table {theirs.table} differs from the primary's at position {theirs.position}"

    # Checkpoints.

    def begin_checkpoint(self) -> Checkpoint:
        """Commit meta.db. It must hold no change beyond `applied`, so a primary first waits for all its frames."""
        if not self.needs_copy:
            self.content.save_checksums()
            self.meta.commit(self.applied)
        if self._unfinished is not None:  # this checkpoint replaces it
            for inode in self._unfinished.unsynced.inodes:
                self.content.files.mark_unsynced(inode)
        self._unfinished = Checkpoint(self.applied, self.path, self.content.files.take_unsynced())
        return self._unfinished

    def finish_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Free the ring up to a checkpoint that has been flushed, unless a later one or a copy has replaced it."""
        assert checkpoint.is_flushed
        if checkpoint is not self._unfinished:
            return
        self._unfinished = None
        if checkpoint.id.position > self.checkpoint_id.position and not self.needs_copy:
            self.ring.release(checkpoint.id.position)

    def checkpoint(self) -> None:
        checkpoint = self.begin_checkpoint()
        checkpoint.flush()
        self.finish_checkpoint(checkpoint)

    def install_copy(self, base: FrameId, end: int) -> None:
        """Continue from the flushed copy in `NEW_META`, whose frames from `base` to `end` are still to be applied."""
        assert self.needs_copy, "a crash in this method must lead to another copy"
        self.content.files.close()
        self.meta.close()
        try:
            _remove_meta(self.path, keeps_database=True)
            sync_path(self.path)
            (self.path / NEW_META).replace(self.path / META)
            sync_path(self.path)
        except OSError as error:
            raise failure(f"cannot replace {self.path / META}", error) from error
        state = self.log.state._replace(
            checkpoint_epoch=base.epoch,
            checkpoint_position=base.position,
            highest_epoch=self.highest_epoch,
            copy_since=None,
            complete_at=end,
        )
        damaged = self.content.damaged
        self.ring.restart(state)
        self._start_at_checkpoint(Meta(self.path / META))
        self.content.damaged = damaged


def _continues(terms: list[Term], term: Term) -> bool:
    return bool(terms) and terms[-1][1:] == term[1:]


def _check_positions(path: Path, state: State, ring: Ring, meta: Meta) -> None:
    """Refuse a store that has lost frames or metadata which it had synced."""
    what = f"cannot open the store {path}"
    synced = max(ring.lost_through, meta.last_applied.position)
    if synced > ring.last.position:
        raise DamagedError(what, why=f"its log is damaged after position {ring.last.position} of {synced}")
    if meta.last_applied.position < state.checkpoint_position:
        why = f"{META} is at position {meta.last_applied.position}, before the checkpoint {state.checkpoint_position}"
        raise DamagedError(what, why=why)


def _remove_meta(path: Path, *, keeps_database: bool = False) -> None:
    (path / f"{META}-wal").unlink(missing_ok=True)
    if not keeps_database:
        (path / META).unlink(missing_ok=True)


def begin_creation(path: Path) -> Meta:
    """Create the folders and an empty meta.db. They are no store until `finish_creation` has added the log."""
    try:
        path.mkdir(0o700, parents=True, exist_ok=True)
        (path / DATA).mkdir(0o700, exist_ok=True)
        _remove_meta(path)
    except OSError as error:
        raise failure(f"cannot create the store {path}", error) from error
    return Meta(path / META, is_new=True)


def finish_creation(path: Path, state: State) -> None:
    """Flush the closed meta.db, and add the log. The data files must be durable already."""
    try:
        log_file.create(path / NEW_LOG, state)
        sync_path(path / META)
        sync_path(path)
        (path / NEW_LOG).replace(path / LOG)
        for folder in (path, path.parent, path.parent.parent):
            sync_path(folder)
    except OSError as error:
        raise failure(f"cannot create the store {path}", error) from error
