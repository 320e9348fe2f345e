"""A state machine's tables and applied index, stored in an encrypted SQLite file.

The Raft log is authoritative and is durable before anything is applied, so transactions here never sync. A crash leaves
the complete state of an earlier index, which the header row names, and replay continues from there. The Raft log may be
compacted only up to `durable`, which a checkpoint (`checkpoint`) advances. `consensus.fsm.checkpoint` explains why that
is safe.

    0000000c.state      the twelfth file of this state; installing a peer's copy starts a new one
    0000000c.mark       its checkpoint marker

A damaged file raises `DamagedError` when it is opened or read. It is then discarded, and the state is rebuilt like a
new replica's, from a snapshot and the log.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import apsw

from consensus.fsm.background_commit import BackgroundCommit
from consensus.fsm.checkpoint import WAL, WAL_INDEX, checkpoint, open_checked, truncate_wal
from consensus.fsm.encrypted_sqlite import connect, copy_into, sync, translate_error, translate_errors
from consensus.fsm.state_copies import COPY, ReceivedCopy, StateView
from consensus.fsm.state_files import file_name, newest, remove_all_but
from consensus.fsm.state_head import Head, Tables, create_tables, read_head, upgrade_schema, write_head
from consensus.log.disk import AFTER_A_FAILURE, NoSpace, RealDisk
from mesh.errors import DiskError

TEMPORARY = ".new"

PREPARED = "prepared" + COPY

CHECKPOINT_PAGES = 1000
"""The write-ahead log size, in pages, that warrants a checkpoint (4 MiB; SQLite's own default)."""

WAL_PAGES_MAX = 16 * CHECKPOINT_PAGES
"""The write-ahead log size, in pages, at which writes pause for a checkpoint.

SQLite resets the WAL only when all of it is checkpointed, which never happens if the writer never pauses.
"""

PAGE_BYTES = 4096

WAL_SHARE = 4
"""The WAL takes at most one such part of the free disk space, because its checkpoint and the Raft log need as much."""

Value = int | float | str | bytes | None
Rows = Generator[tuple[Value, ...]]


class ReportedEntry(NamedTuple):
    """A Raft entry whose result was returned before its transaction committed."""

    entry_index: int
    term: int
    apply_again: Callable[[], object]


class SqliteState:
    """An encrypted SQLite file that holds a state machine's tables. Open only one per directory at a time.

    Use it from one thread, except for `create_file`, `checkpoint`, `prepare` and the result of `view`.

    Args:
        folder: A directory used only for this state.
        key: 32 bytes, unique to this node, this state and the node's Raft log, so that a file that belongs to another
            log cannot be opened.
        tables: The schema.

    Raises:
        DamagedError: `damaged.state`; call `reset`. Any read or write may raise this too.
        UpgradeNeeded: A newer version wrote the file.
        DiskError: The process must exit. Any read or write may raise this too.
    """

    def __init__(self, folder: Path, key: bytes, tables: Tables) -> None:
        self._disk = RealDisk(folder)
        self.folder = folder
        self._key = key
        self._tables = tables
        self._connection: apsw.Connection | None = None
        self._checkpoint_lock = threading.Lock()
        self._in_transaction = False
        self._nested_error: BaseException | None = None  # an error from a nested batch, which aborts the outer one
        self._before = 0, 0, b""  # `applied`, `term` and `metadata` at the start of the transaction
        self._background_commit: BackgroundCommit | None = None  # the current batch's background commit
        self._is_deferred = False  # batches have ended, and their transaction is still open
        self._deferred_error: Exception | None = None  # deferred batches were lost after their results were returned
        self._reported: list[ReportedEntry] = []  # of the open transaction, or of the one that a full disk undid
        self.is_behind = False
        """Whether a full disk has undone entries whose results were returned. `flush` applies them again."""
        self.on_behind: Callable[[], None] = lambda: None
        self.may_defer: Callable[[], bool] = lambda: False
        """Decides whether a `can_wait` batch's commit is deferred. After True, its owner must call `flush` soon."""
        self._changes = 0
        self._pending_pages = 0  # the WAL's length in pages, or 0 if all of it is checkpointed
        self._wal_pages = 0
        self._wal_pages_max = self._wal_limit()
        self._commit_hooks: list[Callable[[], None]] = []
        self._on_opened: list[Callable[[apsw.Connection], None]] = [tables.register_functions]
        self._on_close: list[Callable[[], None]] = []
        self.applied = 0
        """The index of the last entry applied to the tables; 0 if none."""
        self.term = 0
        """The term of the last applied entry."""
        self.metadata = b""
        """Opaque caller metadata stored with the state. Set it inside a `batch`; it commits or rolls back with it."""
        self.durable = 0
        """The last checkpointed index, up to which the Raft log may be compacted."""
        self.generation = 0
        """Incremented when a rollback or a file replacement changes the tables, which invalidates caches."""
        self._is_wal_pinned = False  # a reader prevented the last WAL truncation
        self._number = newest(self._disk)  # the file's number; 0 if there is none yet
        self._path = str(folder / file_name(self._number))
        remove_all_but(self._disk, self._number, and_copies=True)
        if self._number:
            self._opened()

    # --- reading ----------------------------------------------------------------------------------------------

    def rows(self, statement: str, bindings: Sequence[Value] = ()) -> Rows:
        """Yield a query's rows, including uncommitted changes. Consume them all before the next write."""
        with translate_errors(self._path):
            yield from self._opened().execute(statement, bindings)

    def row(self, statement: str, bindings: Sequence[Value] = ()) -> tuple[Value, ...] | None:
        """Return a query's first row, or None."""
        try:
            return self._opened().execute(statement, bindings).fetchone()
        except apsw.Error as error:
            raise translate_error(error, self._path) from error

    @property
    def connection(self) -> apsw.Connection:
        """The raw connection, for features such as changesets. Pass its errors to `translate_error`."""
        return self._opened()

    @property
    def path(self) -> str:
        """The path of the file, which is created if necessary. It changes when a peer's copy is installed."""
        self._opened()
        return self._path

    def view(self) -> StateView:
        """Return a read snapshot for another thread. Close it soon, because writes continue and the WAL grows."""
        self.flush()
        self._opened()
        return StateView(self._path, self._key, self._tables)

    # --- changing ---------------------------------------------------------------------------------------------

    @contextmanager
    def batch(self, *, can_defer: bool = False) -> Iterator[None]:
        """Run the block in one transaction; a nested batch joins the outer one.

        Any exception rolls everything back, including `applied`, so applying resumes from the earlier index.

        Args:
            can_defer: The commit may be deferred. The block must then raise only `NoSpace` or errors that end the
                process, and be followed by `note_reported`.

        Raises:
            NoSpace: The disk is full; retry later.
        """
        if self._in_transaction:
            try:
                with translate_errors(self._path):  # translate here, so that the inner caller sees the damage
                    yield
            except BaseException as error:
                self._nested_error = self._nested_error or error
                raise
            return
        if can_defer and self._is_deferred:
            self._in_transaction = True
        else:
            self._begin()
        try:
            yield
        except BaseException as error:
            self._roll_back(error)
            raise
        if can_defer and self._nested_error is None and self.may_defer():
            self._is_deferred, self._in_transaction = True, False
        else:
            self._commit()

    def flush(self) -> None:
        """Commit deferred changes, making them visible to other connections.

        Raises:
            NoSpace: The file `is_behind` until a later call succeeds.
            DiskError, DamagedError: This or an earlier deferred commit failed. The next boot replays the changes.
        """
        if self._deferred_error is not None:
            raise self._deferred_error
        if self._is_deferred:
            assert not self._in_transaction, "a batch that can wait is one call"
            self._in_transaction = True
            self._commit()
        elif self.is_behind:
            self._apply_again()

    def note_reported(self, entry: ReportedEntry) -> None:
        """Remember an applied entry until it is committed, because its result cannot be taken back."""
        if self._in_transaction or self._is_deferred:
            self._reported.append(entry)

    @property
    def last_reported(self) -> ReportedEntry | None:
        """The newest applied entry that is not committed yet. Any thread may read this."""
        return next(iter(self._reported[-1:]), None)

    def forget_undone(self) -> None:
        """Give up the entries that a full disk has undone, because a peer's state replaces them."""
        if self.is_behind:
            self._reported, self.is_behind = [], False

    def _apply_again(self) -> None:
        self._open_transaction()
        try:
            for entry in self._reported:
                entry.apply_again()
        except BaseException as error:
            self._roll_back(error)
            raise
        self._commit()

    def _begin(self) -> None:
        self.flush()
        self._open_transaction()

    def _open_transaction(self) -> None:
        connection = self._opened()
        if self.is_checkpoint_overdue:  # no background checkpoint ran in time
            self.checkpoint()
        self._before = self.applied, self.term, self.metadata
        self._in_transaction, self._nested_error = True, None
        try:
            connection.execute("BEGIN IMMEDIATE")
        except BaseException as error:
            self._roll_back(error)
            raise

    def _commit(self) -> None:
        """Commit the open transaction, or roll it back if the commit fails."""
        background, self._background_commit = self._background_commit, None
        try:
            if background is None:
                self._prepare_commit().execute("COMMIT")
            else:
                background.finish()
        except BaseException as error:
            self._roll_back(error)
            raise
        self._changes += 1
        self._in_transaction = self._is_deferred = self.is_behind = False
        self._reported.clear()

    def commit_in_background(self) -> BackgroundCommit:
        """Start the open transaction's COMMIT in a thread. Reads wait for it.

        Call this last inside `with batch()`; leaving that block raises any error of the commit.
        """
        if self._background_commit is None:
            self._background_commit = BackgroundCommit(self._prepare_commit())
        return self._background_commit

    def _prepare_commit(self) -> apsw.Connection:
        if self._nested_error is not None:  # a nested batch failed, and its caller carried on
            raise self._nested_error
        for write in self._commit_hooks:
            write()
        connection = self._opened()
        write_head(connection, self._tables, Head(self._changes + 1, self.applied, self.term, self.metadata))
        return connection

    def _roll_back(self, why: BaseException) -> None:
        """Roll back the open transaction. If the cause `why` is a SQLite error, raise it as a freecloud error."""
        connection = self._opened()
        self.applied, self.term, self.metadata = self._before
        self.generation += 1
        cause = translate_error(why, self._path) if isinstance(why, apsw.Error) else why
        is_retried = isinstance(cause, NoSpace)
        if (self._is_deferred and not is_retried) or self._background_commit is not None:
            # The file may not match the reported state.
            self._deferred_error = DiskError(f"cannot write {self._path}", why=str(cause), hint=AFTER_A_FAILURE)
        try:
            if connection.in_transaction:  # else SQLite has undone it already
                connection.execute("ROLLBACK")
        finally:
            self._in_transaction = self._is_deferred = False
        if is_retried:
            self._count_undone_pages()
        if self._deferred_error is not None and is_retried:
            raise self._deferred_error from why
        if self._reported and not self.is_behind:
            self.is_behind = True
            self.on_behind()
        if cause is not why:
            raise cause from why

    def _count_undone_pages(self) -> None:
        """Count the pages that a failed transaction left in the WAL, so that a checkpoint gives their space back."""
        wal = Path(self._path + WAL)
        if wal.exists() and (pages := wal.stat().st_size // PAGE_BYTES) >= CHECKPOINT_PAGES:
            self._pending_pages = self._wal_pages = pages

    @property
    def in_transaction(self) -> bool:
        """Whether a write transaction's block (`with batch()`) is in progress."""
        return self._in_transaction

    def run(self, statement: str, bindings: Sequence[Value] = ()) -> None:
        """Execute a write statement in the transaction that `batch` opened."""
        assert self._in_transaction, "a change belongs to the entry that makes it"
        self._opened().execute(statement, bindings)

    def run_each(self, statement: str, bindings: Iterable[Sequence[Value]]) -> None:
        """Execute a write statement once per set of bindings, in the transaction that `batch` opened."""
        assert self._in_transaction, "a change belongs to the entry that makes it"
        self._opened().executemany(statement, bindings)

    def before_commit(self, write: Callable[[], None]) -> None:
        """Register a callback to run before each commit, for values that are written once per batch."""
        self._commit_hooks.append(write)

    def on_opened(self, prepare: Callable[[apsw.Connection], None]) -> None:
        """Register a callback that sets up each write connection before use, starting with the one already open."""
        self._on_opened.append(prepare)
        if self._connection is not None:
            prepare(self._connection)

    def on_close(self, callback: Callable[[], None]) -> None:
        """Register a callback to run when the file is closed, so that row caches can be freed."""
        self._on_close.append(callback)

    def advance(self, index: int, term: int) -> None:
        """Set the index and term of the last applied Raft entry; they are saved when the transaction commits."""
        assert self._in_transaction, "the index is written with what it stands for"
        self.applied, self.term = index, term

    # --- the disk ---------------------------------------------------------------------------------------------

    @property
    def needs_checkpoint(self) -> bool:
        """Whether enough was written to warrant a checkpoint."""
        return self._pending_pages >= CHECKPOINT_PAGES

    @property
    def wal_pages(self) -> int:
        """The length of the write-ahead log in pages, checkpointed or not."""
        return self._wal_pages

    @property
    def size_bytes(self) -> int:
        """The size of the file and its write-ahead log."""
        paths = (Path(self._path), Path(self._path + WAL))
        return sum(path.stat().st_size for path in paths if path.exists())

    @property
    def growth_bytes(self) -> int:
        """The bytes by which the next checkpoint will grow the file, for pages that only the write-ahead log has."""
        row = self.row("PRAGMA page_count")
        assert row is not None and isinstance(row[0], int), "the pragma has one row"
        return max(0, row[0] * PAGE_BYTES - Path(self._path).stat().st_size)

    def _wal_limit(self) -> int:
        """Return the length, in pages, that a new write-ahead log may reach before writes pause for a checkpoint."""
        share_pages = self._disk.free_bytes() // WAL_SHARE // PAGE_BYTES
        return min(WAL_PAGES_MAX, max(CHECKPOINT_PAGES, share_pages))

    @property
    def is_checkpoint_overdue(self) -> bool:
        """Whether the next write would block on a WAL checkpoint. If so, pause writes and run it in a thread."""
        return self._pending_pages > self._wal_pages_max and not (self._in_transaction or self._is_deferred)

    def schedule_wal_truncation(self) -> None:
        """If a checkpoint left a long WAL, hold back writes until another background checkpoint has truncated it.

        Otherwise the next transaction would truncate the WAL, blocking the event loop for a millisecond per MiB. Call
        this on the writer's thread.
        """
        if self._pending_pages or self._wal_pages < CHECKPOINT_PAGES or self._in_transaction or self._is_deferred:
            return
        if self._is_wal_pinned:  # append a page, so that no batch can reset the WAL before the next checkpoint
            self._begin()
            self._commit()
        else:
            self._pending_pages, self._wal_pages_max = self._wal_pages, 0

    def checkpoint(self) -> None:
        """Checkpoint the applied entries, so that they no longer need the Raft log, and advance `durable`.

        Any thread may call this.
        """
        with self._checkpoint_lock:
            if self._number == 0:
                return
            is_exclusive = self.is_checkpoint_overdue  # writes are paused until this checkpoint ends
            result = checkpoint(self._disk, Path(self._path), self._key)
            if result is not None:
                self.durable = result.head.applied
                if result.is_copied and result.head.changes == self._changes:
                    self._is_wal_pinned = is_exclusive and not truncate_wal(self._path, self._key)
                    if is_exclusive and not self._is_wal_pinned:
                        self._wal_pages = 0
                    self._pending_pages = 0  # the next write resets the WAL
            if is_exclusive:  # if the WAL is still long, a reader is using it
                self._wal_pages_max = max(self._wal_limit(), 2 * self._wal_pages)

    def close_file(self) -> None:
        """Close the file. It is reopened on demand, which takes a few milliseconds."""
        assert not self._in_transaction, "a transaction is under way"
        if self._is_deferred:
            with suppress(NoSpace):  # the next `flush` applies the entries again
                self.flush()
        if self._connection is not None:
            self._connection.close()
            self._connection = None
            for callback in self._on_close:
                callback()

    # --- replacing the state ------------------------------------------------------------------------------------

    def receive(self) -> ReceivedCopy:
        """Return a writer for downloading a peer's copy of the SQLite file. Only one may be open at a time."""
        return ReceivedCopy(self._disk, self.folder)

    def prepare(self, received: ReceivedCopy) -> Head:
        """Verify every page of a peer's copy and re-encrypt it into a staging file, leaving the state unchanged.

        This is slow. Any thread may call it, one at a time.

        Returns:
            The header that the state will have after `install_prepared`.

        Raises:
            DamagedError: The copy is invalid or was corrupted in transit.
            UpgradeNeeded: A newer version made the copy.
            NoSpace: The disk is full.
        """
        self._disk.remove(PREPARED)
        try:
            with translate_errors(received.path), closing(connect(received.path, received.key)) as connection:
                head = read_head(connection)
                self._tables.register_functions(connection)
                copy_into(connection, str(self.folder / PREPARED), self._key)
            self._finish(PREPARED)
        except BaseException:
            self._disk.remove(PREPARED)
            raise
        return head

    def install_prepared(self) -> None:
        """Atomically replace the SQLite file with the peer's copy that `prepare` verified and staged."""
        with self._checkpoint_lock:
            self.close_file()
            self.forget_undone()
            self._install(PREPARED)
            self._opened()
            self.durable = self.applied
            self.generation += 1

    def reset(self) -> None:
        """Delete the state file and reset to an empty state."""
        with self._checkpoint_lock:
            self.close_file()
            self.forget_undone()
            self._number = self._changes = self.applied = self.term = self.durable = self._pending_pages = 0
            self.metadata = b""
            self.generation += 1
            remove_all_but(self._disk, 0)

    # --- the file ---------------------------------------------------------------------------------------------

    def _opened(self) -> apsw.Connection:
        if self._background_commit is not None:
            self._background_commit.wait()
        if self._connection is None:
            self.create_file()
            with translate_errors(self._path):
                connection = open_checked(self._disk, Path(self._path), self._key)
                try:
                    head = upgrade_schema(connection, self._tables)
                except BaseException:
                    connection.close()
                    raise
            connection.set_wal_hook(self._on_wal_commit)
            self._changes, self.applied, self.term, self.metadata = head.changes, head.applied, head.term, head.metadata
            self._connection = connection
            with translate_errors(self._path):
                for prepare in self._on_opened:
                    prepare(connection)
        return self._connection

    def _on_wal_commit(self, connection: apsw.Connection, database: str, pages: int) -> int:
        if pages < self._wal_pages:
            self._wal_pages_max = self._wal_limit()
        self._pending_pages = self._wal_pages = pages
        return apsw.SQLITE_OK

    def create_file(self) -> None:
        """Create the file if it does not exist. This syncs several times, so prefer calling it in a thread."""
        if self._number:
            return
        with self._checkpoint_lock:
            if not self._number:  # else another thread created it first
                self._create()

    def _create(self) -> None:
        temporary = file_name(1) + TEMPORARY
        remove_all_but(self._disk, 0)  # leftovers of an attempt on a full disk
        self._disk.close(self._disk.create(temporary))
        path = str(self.folder / temporary)
        with translate_errors(path), closing(connect(path, self._key)) as connection:
            create_tables(connection, self._tables)
        self._finish(temporary)
        self._install(temporary)

    def _finish(self, temporary: str) -> None:
        """Upgrade a new file's schema, switch it to WAL mode and sync it."""
        path = str(self.folder / temporary)
        with translate_errors(path), closing(connect(path, self._key)) as connection:
            upgrade_schema(connection, self._tables)
            connection.pragma("journal_mode", "wal")  # persisted in the file
        for suffix in (WAL, WAL_INDEX):
            self._disk.remove(temporary + suffix)
        sync(path)

    def _install(self, temporary: str) -> None:
        number = self._number + 1
        self._disk.rename(temporary, file_name(number))
        self._disk.sync_folder()
        self._path, self._pending_pages = str(self.folder / file_name(number)), 0
        self._number = number  # last, because `create_file` reads it without the lock
        remove_all_but(self._disk, number)
