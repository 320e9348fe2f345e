"""The state of one group on the disk: tables in a sealed file of SQLite, and how far the log is applied in them.

The log is the truth, and durable before anything is applied. So the file may lag behind it, and no transaction waits
for the disk: a crash leaves the state of an earlier index, never half of one, and its head says which. From
there the log is applied again. What the log may forget is told by `durable` alone, which only `settle` moves. Why that
is safe is told in `state_settling`.

    0000000c.state      the twelfth file of this state: a snapshot that is taken over begins another
    0000000c.mark       how far it was settled

A damaged file raises `DamagedError` where it is read, or when it is opened. It is then thrown away, and the state is
filled as that of a new replica is: from a snapshot and the log.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

import apsw

from consensus.fsm.checkpoint import LOG, LOG_INDEX, open_checked, settle, shorten_log
from consensus.fsm.commit_aside import CommitAside
from consensus.fsm.sealed_sqlite import connect, copy_into, failure, sync, told
from consensus.fsm.state_copies import COPY, ReceivedCopy, StateView
from consensus.fsm.state_files import file_name, newest, remove_all_but
from consensus.fsm.state_head import Head, Tables, bring_up_to_date, create_tables, read_head, write_head
from consensus.log.disk import AFTER_A_FAILURE, NoSpace, RealDisk
from mesh.errors import DiskError

TEMPORARY = ".new"

PREPARED = "prepared" + COPY

SETTLE_PAGES = 1000
"""So many pages in the write-ahead log are worth a `settle` (4 MiB; SQLite's own default)."""

LOG_PAGES_MAX = 16 * SETTLE_PAGES
"""With so many it is time to write nothing while `settle` runs: the log has to end somewhere.

SQLite begins a new log only when the whole one is in the file, and a writer who never pauses is always ahead of that.
"""

Value = int | float | str | bytes | None
Rows = Generator[tuple[Value, ...], None, None]


class SqliteState:
    """One for a folder at a time. All is for one thread but `make`, `settle`, `prepare`, and what `view` returns.

    Args:
        folder: Of this state and of nothing else.
        key: 32 bytes, of this node alone. Another one for each state and each memory of the node: what belongs to
            another log does not open then.
        tables: What the state is made of.

    Raises:
        DamagedError: `damaged.state`; `throw_away` it. So does all that reads or writes.
        UpgradeNeeded: A newer program wrote it.
        DiskError: The process has to end. So does all that reads or writes.
    """

    def __init__(self, folder: Path, key: bytes, tables: Tables) -> None:
        self._disk = RealDisk(folder)
        self.folder = folder
        self._key = key
        self._tables = tables
        self._connection: apsw.Connection | None = None
        self._settling = threading.Lock()
        self._is_changing = False
        self._doom: BaseException | None = None  # what was raised within a batch of this batch
        self._before = 0, 0, b""  # `applied`, `term` and `note` when it began
        self._aside: CommitAside | None = None  # of this batch
        self._is_deferred = False  # batches have ended, and their transaction is still open
        self._loss: Exception | None = None  # of such batches: the tables are behind what was answered
        self.may_defer: Callable[[], bool] = lambda: False
        """Asked at the end of a batch that can wait. Who says yes has to `flush` soon (`deferred_commits`)."""
        self._changes = 0
        self._logged_pages = 0  # that are not settled; all of the log, if some are not
        self._log_pages = 0
        self._log_pages_max = LOG_PAGES_MAX
        self._last_writes: list[Callable[[], None]] = []
        self._on_opened: list[Callable[[apsw.Connection], None]] = [tables.provide]
        self._on_rest: list[Callable[[], None]] = []
        self.applied = 0
        """The last entry of the log that is in the tables; 0: none."""
        self.term = 0
        """Of that entry."""
        self.note = b""
        """What the driver wants to find with the state; set within a `batch`, and true whenever that is."""
        self.durable = 0
        """Up to which entry the log may be forgotten."""
        self.generation = 0
        """Another one each time the tables have become what no statement here made them: caches are void then."""
        self._is_still_read = False  # the log, when it was to be cut
        self._number = newest(self._disk)  # of the file; 0: there is none yet
        self._path = str(folder / file_name(self._number))
        remove_all_but(self._disk, self._number, and_copies=True)
        if self._number:
            self._opened()

    # --- reading ----------------------------------------------------------------------------------------------

    def rows(self, statement: str, bindings: Sequence[Value] = ()) -> Rows:
        """What a statement finds, within a `batch` also what it has changed. To be used up before anything changes."""
        with told(self._path):
            yield from self._opened().execute(statement, bindings)

    def row(self, statement: str, bindings: Sequence[Value] = ()) -> tuple[Value, ...] | None:
        """The first row that a statement finds, or None."""
        try:
            return self._opened().execute(statement, bindings).fetchone()
        except apsw.Error as error:
            raise failure(error, self._path) from error

    @property
    def connection(self) -> apsw.Connection:
        """For what needs more of SQLite than rows, such as changesets. Its errors are to be told by `sealed_sqlite`."""
        return self._opened()

    @property
    def path(self) -> str:
        """Of the file, which is there then; another one once a copy from elsewhere has taken its place."""
        self._opened()
        return self._path

    def view(self) -> StateView:
        """The state as the last batch has left it, for another thread; the writer goes on meanwhile. To be closed soon:
        the log grows."""
        self.flush()
        self._opened()
        return StateView(self._path, self._key, self._tables)

    # --- changing ---------------------------------------------------------------------------------------------

    @contextmanager
    def batch(self, *, can_wait: bool = False) -> Iterator[None]:
        """One transaction for all that is applied within; a batch within a batch is a part of it.

        Whatever is raised within undoes all of it, and `applied` is what it was before: the log goes on from there.

        Args:
            can_wait: Its commit may be deferred. Then nothing is raised within but what ends the process.

        Raises:
            NoSpace: The disk is full; it is to be tried again later.
        """
        if self._is_changing:
            try:
                with told(self._path):  # here, so that whoever made this change learns that the file is damaged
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
        """Commit what was deferred: other connections see it then.

        Raises:
            DiskError, DamagedError: That has failed, now or before. The next start has it from the log.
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
        if self.is_overdue:  # nobody has helped
            self.settle()
        self._before = self.applied, self.term, self.note
        self._is_changing, self._doom = True, None
        try:
            connection.execute("BEGIN IMMEDIATE")
        except BaseException as error:
            self._roll_back(error)
            raise

    def _commit(self) -> None:
        """End what was begun; if that raises, it is undone."""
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

    def commit_aside(self) -> CommitAside:
        """The last thing within a `batch`, whose end tells what came of it. Whoever reads here meanwhile waits."""
        if self._aside is None:
            self._aside = CommitAside(self._write_last())
        return self._aside

    def _write_last(self) -> apsw.Connection:
        if self._doom is not None:  # somebody went on without a part of it
            raise self._doom
        for write in self._last_writes:
            write()
        connection = self._opened()
        write_head(connection, self._tables, Head(self._changes + 1, self.applied, self.term, self.note))
        return connection

    def _roll_back(self, why: BaseException) -> None:
        """Undo what was begun. If that is for an error of SQLite, what that means is raised."""
        connection = self._opened()
        self.applied, self.term, self.note = self._before
        self.generation += 1
        cause = failure(why, self._path) if isinstance(why, apsw.Error) else why
        if self._is_deferred or self._aside is not None:  # the file is behind what is said of it, or ahead
            self._loss = DiskError(f"cannot write {self._path}", why=str(cause), hint=AFTER_A_FAILURE)
        try:
            if connection.in_transaction:  # else SQLite has undone it already
                connection.execute("ROLLBACK")
        finally:
            self._is_changing = self._is_deferred = False
        if self._loss is not None and isinstance(cause, NoSpace):  # to try again would leave a gap
            raise self._loss from why
        if cause is not why:
            raise cause from why

    @property
    def is_changing(self) -> bool:
        """Whether a `batch` is open."""
        return self._is_changing

    def run(self, statement: str, bindings: Sequence[Value] = ()) -> None:
        """Change something, within a `batch`."""
        assert self._is_changing, "a change belongs to the entry that makes it"
        self._opened().execute(statement, bindings)

    def run_each(self, statement: str, bindings: Iterable[Sequence[Value]]) -> None:
        """The same for each of these, within a `batch`."""
        assert self._is_changing, "a change belongs to the entry that makes it"
        self._opened().executemany(statement, bindings)

    def before_commit(self, write: Callable[[], None]) -> None:
        """Have this called at the end of each batch: for what changes with every entry, and is written once for all."""
        self._last_writes.append(write)

    def on_opened(self, prepare: Callable[[apsw.Connection], None]) -> None:
        """Have this called with each connection that writes, before anybody uses it; with the present one at once."""
        self._on_opened.append(prepare)
        if self._connection is not None:
            prepare(self._connection)

    def on_rest(self, forget: Callable[[], None]) -> None:
        """Have this called when the file is closed: whoever remembers rows lets go of them."""
        self._on_rest.append(forget)

    def advance(self, index: int, term: int) -> None:
        """The entry at this index is applied. It is written down at the end of the `batch`."""
        assert self._is_changing, "the index is written with what it stands for"
        self.applied, self.term = index, term

    # --- the disk ---------------------------------------------------------------------------------------------

    @property
    def is_unsettled(self) -> bool:
        """Whether enough was written for a `settle`."""
        return self._logged_pages >= SETTLE_PAGES

    @property
    def log_pages(self) -> int:
        """How long the write-ahead log is, settled or not."""
        return self._log_pages

    @property
    def is_overdue(self) -> bool:
        """Whether the next batch has to `settle` first. That keeps the loop waiting for the disk, so a thread should do
        it, and nothing be applied meanwhile."""
        return self._logged_pages > self._log_pages_max and not (self._is_changing or self._is_deferred)

    def mind_long_log(self) -> None:
        """For the writer's thread, behind a `settle`. If that has left a long log to be begun anew, another one is
        overdue, which cuts it: else the next batch would, and the loop wait a millisecond for each MiB."""
        if self._logged_pages or self._log_pages < SETTLE_PAGES or self._is_changing or self._is_deferred:
            return
        if self._is_still_read:  # a page more while that lasts, and no batch can begin it anew before the next `settle`
            self._begin()
            self._commit()
        else:
            self._logged_pages, self._log_pages_max = self._log_pages, 0

    def settle(self) -> None:
        """Make durable, without the group's log, what was applied until now; `durable` says how far that went. For
        any thread."""
        with self._settling:
            if self._number == 0:
                return
            is_alone = self.is_overdue  # nobody writes until this is over
            settled = settle(self._disk, Path(self._path), self._key)
            if settled is not None:
                self.durable = settled.head.applied
                if settled.is_copied and settled.head.changes == self._changes:
                    self._is_still_read = is_alone and not shorten_log(self._path, self._key)
                    if is_alone and not self._is_still_read:
                        self._log_pages = 0
                    self._logged_pages = 0  # the next to write begins the log anew
            if is_alone:  # if the log is still there, somebody reads of it
                self._log_pages_max = max(LOG_PAGES_MAX, 2 * self._log_pages)

    def rest(self) -> None:
        """Close the file. Whatever needs it opens it again, in some milliseconds."""
        assert not self._is_changing, "a transaction is under way"
        if self._is_deferred:
            self.flush()
        if self._connection is not None:
            self._connection.close()
            self._connection = None
            for forget in self._on_rest:
                forget()

    # --- becoming another -------------------------------------------------------------------------------------

    def receive(self) -> ReceivedCopy:
        """Where a copy from elsewhere is put, piece by piece; one at a time."""
        return ReceivedCopy(self._disk, self.folder)

    def prepare(self, received: ReceivedCopy) -> Head:
        """Make a file of a copy that came from elsewhere, check each page of it, and leave the state alone.

        It takes long: for any thread, one at a time.

        Returns:
            What `become` will make of this state.

        Raises:
            DamagedError: It is no copy of such a state, or not what was sent.
            UpgradeNeeded: A newer program made it.
            NoSpace: There is no room for it.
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
        """Take the prepared file for the state: a rename, so that a crash leaves the one or the other."""
        with self._settling:
            self.rest()
            self._put_in_place(PREPARED)
            self._opened()
            self.durable = self.applied
            self.generation += 1

    def throw_away(self) -> None:
        """Be empty, as a new one is."""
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
        """Have a file if there is none yet. It takes some syncs, for which the loop is not to wait: for any thread."""
        if self._number:
            return
        with self._settling:
            if not self._number:  # else somebody was quicker
                self._create()

    def _create(self) -> None:
        temporary = file_name(1) + TEMPORARY
        remove_all_but(self._disk, 0)  # what a try on a full disk has left
        self._disk.close(self._disk.create(temporary))
        path = str(self.folder / temporary)
        with told(path), closing(connect(path, self._key)) as connection:
            create_tables(connection, self._tables)
        self._finish(temporary)
        self._put_in_place(temporary)

    def _finish(self, temporary: str) -> None:
        """Make a new file durable, and one that this program can use."""
        path = str(self.folder / temporary)
        with told(path), closing(connect(path, self._key)) as connection:
            bring_up_to_date(connection, self._tables)
            connection.pragma("journal_mode", "wal")  # the file remembers it
        for suffix in (LOG, LOG_INDEX):
            self._disk.remove(temporary + suffix)
        sync(path)

    def _put_in_place(self, temporary: str) -> None:
        number = self._number + 1
        self._disk.rename(temporary, file_name(number))
        self._disk.sync_folder()
        self._path, self._logged_pages = str(self.folder / file_name(number)), 0
        self._number = number  # last: another thread may look whether there is one
        remove_all_but(self._disk, number)
