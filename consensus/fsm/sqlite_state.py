"""A state machine's tables and applied index, stored in an encrypted SQLite file.

The Raft log is authoritative and is durable before anything is applied, so transactions here never sync. A crash leaves
the complete state of an earlier index, which the header row names, and replay continues from there. The Raft log may be
compacted only up to `durable`, which a checkpoint (`settle`) advances. `consensus.fsm.checkpoint` explains why that is
safe.

    0000000c.state      the twelfth file of this state; installing a peer's copy starts a new one
    0000000c.mark       its checkpoint marker

A damaged file raises `DamagedError` when it is opened or read. It is then discarded, and the state is rebuilt like a
new replica's, from a snapshot and the log.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

import apsw

from consensus.fsm.background_commit import BackgroundCommit
from consensus.fsm.checkpoint import LOG, LOG_INDEX, open_checked, settle, shorten_log
from consensus.fsm.encrypted_sqlite import connect, copy_into, failure, sync, told
from consensus.fsm.state_copies import COPY, ReceivedCopy, StateView
from consensus.fsm.state_files import file_name, newest, remove_all_but
from consensus.fsm.state_head import Head, Tables, bring_up_to_date, create_tables, read_head, write_head
from consensus.log.disk import AFTER_A_FAILURE, NoSpace, RealDisk
from mesh.errors import DiskError

TEMPORARY = ".new"

PREPARED = "prepared" + COPY

SETTLE_PAGES = 1000
"""The write-ahead log size, in pages, that warrants a checkpoint (4 MiB; SQLite's own default)."""

LOG_PAGES_MAX = 16 * SETTLE_PAGES
"""The write-ahead log size, in pages, at which writes pause for a checkpoint.

SQLite resets the WAL only when all of it is checkpointed, which never happens if the writer never pauses.
"""

Value = int | float | str | bytes | None
Rows = Generator[tuple[Value, ...], None, None]


class SqliteState:
    """An encrypted SQLite file that holds a state machine's tables. Open only one per directory at a time.

    Use it from one thread, except for `make`, `settle`, `prepare` and the result of `view`.

    Args:
        folder: A directory used only for this state.
        key: 32 bytes, unique to this node, this state and the node's Raft log, so that a file that belongs to another
            log cannot be opened.
        tables: The schema.

    Raises:
        DamagedError: `damaged.state`; call `throw_away`. Any read or write may raise this too.
        UpgradeNeeded: A newer version wrote the file.
        DiskError: The process must exit. Any read or write may raise this too.
    """

    def __init__(self, folder: Path, key: bytes, tables: Tables) -> None:
        self._disk = RealDisk(folder)
        self.folder = folder
        self._key = key
        self._tables = tables
        self._connection: apsw.Connection | None = None
        self._settling = threading.Lock()
        self._is_changing = False
        self._doom: BaseException | None = None  # an error from a nested batch, which aborts the outer one
        self._before = 0, 0, b""  # `applied`, `term` and `note` at the start of the transaction
        self._aside: BackgroundCommit | None = None  # the current batch's background commit
        self._is_deferred = False  # batches have ended, and their transaction is still open
        self._loss: Exception | None = None  # deferred batches were lost after their results were returned
        self.may_defer: Callable[[], bool] = lambda: False
        """Decides whether a `can_wait` batch's commit is deferred. After True, its owner must call `flush` soon."""
        self._changes = 0
        self._logged_pages = 0  # the WAL's length in pages, or 0 if all of it is checkpointed
        self._log_pages = 0
        self._log_pages_max = LOG_PAGES_MAX
        self._last_writes: list[Callable[[], None]] = []
        self._on_opened: list[Callable[[apsw.Connection], None]] = [tables.provide]
        self._on_rest: list[Callable[[], None]] = []
        self.applied = 0
        """The index of the last entry applied to the tables; 0 if none."""
        self.term = 0
        """The term of the last applied entry."""
        self.note = b""
        """Opaque caller metadata stored with the state. Set it inside a `batch`; it commits or rolls back with it."""
        self.durable = 0
        """The last checkpointed index, up to which the Raft log may be compacted."""
        self.generation = 0
        """Incremented when a rollback or a file replacement changes the tables, which invalidates caches."""
        self._is_still_read = False  # a reader prevented the last WAL truncation
        self._number = newest(self._disk)  # the file's number; 0 if there is none yet
        self._path = str(folder / file_name(self._number))
        remove_all_but(self._disk, self._number, and_copies=True)
        if self._number:
            self._opened()

    # --- reading ----------------------------------------------------------------------------------------------

    def rows(self, statement: str, bindings: Sequence[Value] = ()) -> Rows:
        """Yield a query's rows, including uncommitted changes. Consume them all before the next write."""
        with told(self._path):
            yield from self._opened().execute(statement, bindings)

    def row(self, statement: str, bindings: Sequence[Value] = ()) -> tuple[Value, ...] | None:
        """Return a query's first row, or None."""
        try:
            return self._opened().execute(statement, bindings).fetchone()
        except apsw.Error as error:
            raise failure(error, self._path) from error

    @property
    def connection(self) -> apsw.Connection:
        """The raw connection, for features such as changesets. The caller must translate its errors with `failure`."""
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
    def batch(self, *, can_wait: bool = False) -> Iterator[None]:
        """Run the block in one transaction; a nested batch joins the outer one.

        Any exception rolls everything back, including `applied`, so applying resumes from the earlier index.

        Args:
            can_wait: The commit may be deferred. The block must then raise only errors that end the process.

        Raises:
            NoSpace: The disk is full; retry later.
        """
        if self._is_changing:
            try:
                with told(self._path):  # translate here, so that the inner caller sees the damage
                    yield
            except BaseException as error:
                self._doom = self._doom or error
                raise
            return
        if can_wait and self._is_deferred:
            self._is_changing = True
        else:
            self._begin()
        try:
            yield
        except BaseException as error:
            self._roll_back(error)
            raise
        if can_wait and self._doom is None and self.may_defer():
            self._is_deferred, self._is_changing = True, False
        else:
            self._commit()

    def flush(self) -> None:
        """Commit deferred changes, making them visible to other connections.

        Raises:
            DiskError, DamagedError: This or an earlier deferred commit failed. The next boot replays the changes.
        """
        if self._loss is not None:
            raise self._loss
        if self._is_deferred:
            assert not self._is_changing, "a batch that can wait is one call"
            self._is_changing = True
            self._commit()

    def _begin(self) -> None:
        self.flush()
        connection = self._opened()
        if self.is_overdue:  # no background checkpoint ran in time
            self.settle()
        self._before = self.applied, self.term, self.note
        self._is_changing, self._doom = True, None
        try:
            connection.execute("BEGIN IMMEDIATE")
        except BaseException as error:
            self._roll_back(error)
            raise

    def _commit(self) -> None:
        """Commit the open transaction, or roll it back if the commit fails."""
        aside, self._aside = self._aside, None
        try:
            if aside is None:
                self._write_last().execute("COMMIT")
            else:
                aside.finish()
        except BaseException as error:
            self._roll_back(error)
            raise
        self._changes += 1
        self._is_changing = self._is_deferred = False

    def commit_aside(self) -> BackgroundCommit:
        """Start the open transaction's COMMIT in a thread. Reads wait for it.

        Call this last inside `with batch()`; leaving that block raises any error of the commit.
        """
        if self._aside is None:
            self._aside = BackgroundCommit(self._write_last())
        return self._aside

    def _write_last(self) -> apsw.Connection:
        if self._doom is not None:  # a nested batch failed, and its caller carried on
            raise self._doom
        for write in self._last_writes:
            write()
        connection = self._opened()
        write_head(connection, self._tables, Head(self._changes + 1, self.applied, self.term, self.note))
        return connection

    def _roll_back(self, why: BaseException) -> None:
        """Roll back the open transaction. If the cause `why` is a SQLite error, raise it as a freecloud error."""
        connection = self._opened()
        self.applied, self.term, self.note = self._before
        self.generation += 1
        cause = failure(why, self._path) if isinstance(why, apsw.Error) else why
        if self._is_deferred or self._aside is not None:  # the file may not match the reported state
            self._loss = DiskError(f"cannot write {self._path}", why=str(cause), hint=AFTER_A_FAILURE)
        try:
            if connection.in_transaction:  # else SQLite has undone it already
                connection.execute("ROLLBACK")
        finally:
            self._is_changing = self._is_deferred = False
        if self._loss is not None and isinstance(cause, NoSpace):  # a retry would skip the lost entries
            raise self._loss from why
        if cause is not why:
            raise cause from why

    @property
    def is_changing(self) -> bool:
        """Whether a write transaction's block (`with batch()`) is in progress."""
        return self._is_changing

    def run(self, statement: str, bindings: Sequence[Value] = ()) -> None:
        """Execute a write statement in the transaction that `batch` opened."""
        assert self._is_changing, "a change belongs to the entry that makes it"
        self._opened().execute(statement, bindings)

    def run_each(self, statement: str, bindings: Iterable[Sequence[Value]]) -> None:
        """Execute a write statement once per set of bindings, in the transaction that `batch` opened."""
        assert self._is_changing, "a change belongs to the entry that makes it"
        self._opened().executemany(statement, bindings)

    def before_commit(self, write: Callable[[], None]) -> None:
        """Register a callback to run before each commit, for values that are written once per batch."""
        self._last_writes.append(write)

    def on_opened(self, prepare: Callable[[apsw.Connection], None]) -> None:
        """Register a callback that sets up each write connection before use, starting with the one already open."""
        self._on_opened.append(prepare)
        if self._connection is not None:
            prepare(self._connection)

    def on_rest(self, forget: Callable[[], None]) -> None:
        """Register a callback to run when the file is closed, so that row caches can be freed."""
        self._on_rest.append(forget)

    def advance(self, index: int, term: int) -> None:
        """Set the index and term of the last applied Raft entry; they are saved when the transaction commits."""
        assert self._is_changing, "the index is written with what it stands for"
        self.applied, self.term = index, term

    # --- the disk ---------------------------------------------------------------------------------------------

    @property
    def is_unsettled(self) -> bool:
        """Whether enough was written to warrant a checkpoint."""
        return self._logged_pages >= SETTLE_PAGES

    @property
    def log_pages(self) -> int:
        """The length of the write-ahead log in pages, checkpointed or not."""
        return self._log_pages

    @property
    def is_overdue(self) -> bool:
        """Whether the next write would block on a WAL checkpoint. If so, pause writes and run it in a thread."""
        return self._logged_pages > self._log_pages_max and not (self._is_changing or self._is_deferred)

    def mind_long_log(self) -> None:
        """If a checkpoint left a long WAL, hold back writes until another background checkpoint has truncated it.

        Otherwise the next transaction would truncate the WAL, blocking the event loop for a millisecond per MiB. Call
        this on the writer's thread.
        """
        if self._logged_pages or self._log_pages < SETTLE_PAGES or self._is_changing or self._is_deferred:
            return
        if self._is_still_read:  # append a page, so that no batch can reset the WAL before the next checkpoint
            self._begin()
            self._commit()
        else:
            self._logged_pages, self._log_pages_max = self._log_pages, 0

    def settle(self) -> None:
        """Checkpoint the applied entries, so that they no longer need the Raft log, and advance `durable`.

        Any thread may call this.
        """
        with self._settling:
            if self._number == 0:
                return
            is_alone = self.is_overdue  # writes are paused until this checkpoint ends
            settled = settle(self._disk, Path(self._path), self._key)
            if settled is not None:
                self.durable = settled.head.applied
                if settled.is_copied and settled.head.changes == self._changes:
                    self._is_still_read = is_alone and not shorten_log(self._path, self._key)
                    if is_alone and not self._is_still_read:
                        self._log_pages = 0
                    self._logged_pages = 0  # the next write resets the WAL
            if is_alone:  # if the WAL is still long, a reader is using it
                self._log_pages_max = max(LOG_PAGES_MAX, 2 * self._log_pages)

    def rest(self) -> None:
        """Close the file. It is reopened on demand, which takes a few milliseconds."""
        assert not self._is_changing, "a transaction is under way"
        if self._is_deferred:
            self.flush()
        if self._connection is not None:
            self._connection.close()
            self._connection = None
            for forget in self._on_rest:
                forget()

    # --- replacing the state ------------------------------------------------------------------------------------

    def receive(self) -> ReceivedCopy:
        """Return a writer for downloading a peer's copy of the SQLite file. Only one may be open at a time."""
        return ReceivedCopy(self._disk, self.folder)

    def prepare(self, received: ReceivedCopy) -> Head:
        """Verify every page of a peer's copy and re-encrypt it into a staging file, leaving the state unchanged.

        This is slow. Any thread may call it, one at a time.

        Returns:
            The header that the state will have after `become`.

        Raises:
            DamagedError: The copy is invalid or was corrupted in transit.
            UpgradeNeeded: A newer version made the copy.
            NoSpace: The disk is full.
        """
        self._disk.remove(PREPARED)
        try:
            with told(received.path), closing(connect(received.path, received.key)) as connection:
                head = read_head(connection)
                self._tables.provide(connection)
                copy_into(connection, str(self.folder / PREPARED), self._key)
            self._finish(PREPARED)
        except BaseException:
            self._disk.remove(PREPARED)
            raise
        return head

    def become(self) -> None:
        """Atomically replace the SQLite file with the peer's copy that `prepare` verified and staged."""
        with self._settling:
            self.rest()
            self._put_in_place(PREPARED)
            self._opened()
            self.durable = self.applied
            self.generation += 1

    def throw_away(self) -> None:
        """Delete the state file and reset to an empty state."""
        with self._settling:
            self.rest()
            self._number = self._changes = self.applied = self.term = self.durable = self._logged_pages = 0
            self.note = b""
            self.generation += 1
            remove_all_but(self._disk, 0)

    # --- the file ---------------------------------------------------------------------------------------------

    def _opened(self) -> apsw.Connection:
        if self._aside is not None:
            self._aside.wait()
        if self._connection is None:
            self.make()
            with told(self._path):
                connection = open_checked(self._disk, Path(self._path), self._key)
                try:
                    head = bring_up_to_date(connection, self._tables)
                except BaseException:
                    connection.close()
                    raise
            connection.set_wal_hook(self._note_logged)
            self._changes, self.applied, self.term, self.note = head.changes, head.applied, head.term, head.note
            self._connection = connection
            with told(self._path):
                for prepare in self._on_opened:
                    prepare(connection)
        return self._connection

    def _note_logged(self, connection: apsw.Connection, database: str, pages: int) -> int:
        if pages < self._log_pages:
            self._log_pages_max = LOG_PAGES_MAX
        self._logged_pages = self._log_pages = pages
        return apsw.SQLITE_OK

    def make(self) -> None:
        """Create the file if it does not exist. This syncs several times, so prefer calling it in a thread."""
        if self._number:
            return
        with self._settling:
            if not self._number:  # else another thread created it first
                self._create()

    def _create(self) -> None:
        temporary = file_name(1) + TEMPORARY
        remove_all_but(self._disk, 0)  # leftovers of an attempt on a full disk
        self._disk.close(self._disk.create(temporary))
        path = str(self.folder / temporary)
        with told(path), closing(connect(path, self._key)) as connection:
            create_tables(connection, self._tables)
        self._finish(temporary)
        self._put_in_place(temporary)

    def _finish(self, temporary: str) -> None:
        """Upgrade a new file's schema, switch it to WAL mode and sync it."""
        path = str(self.folder / temporary)
        with told(path), closing(connect(path, self._key)) as connection:
            bring_up_to_date(connection, self._tables)
            connection.pragma("journal_mode", "wal")  # persisted in the file
        for suffix in (LOG, LOG_INDEX):
            self._disk.remove(temporary + suffix)
        sync(path)

    def _put_in_place(self, temporary: str) -> None:
        number = self._number + 1
        self._disk.rename(temporary, file_name(number))
        self._disk.sync_folder()
        self._path, self._logged_pages = str(self.folder / file_name(number)), 0
        self._number = number  # last, because `make` reads it without the lock
        remove_all_but(self._disk, number)
