"""A node's encrypted SQLite file with all of its shards.

The file is `rows-N.db`. Compaction writes the next N, so that readers of the old file can finish.
"""

from __future__ import annotations

import logging
import re
import shutil
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import quote

import apsw

from consensus.fsm import encrypted_sqlite
from consensus.log.disk import NoSpace, RealDisk, disk_failure
from mesh.errors import DamagedError, DiskError, ProtocolError, UnavailableError
from query.shards.holding import file_sql
from query.shards.holding.backend import (
    Change,
    Check,
    Put,
    adds_index,
    altered_tables,
    fenced,
    page_limit,
    page_of,
)
from query.shards.holding.key_reader import Found, KeyReader, Search
from query.shards.holding.state import COPY, CopyState, CopyUnusable, HeldTable, decode_state
from query.shards.messages import Page, Scan, Scope
from query.store import equal_values
from query.types import Value

logger = logging.getLogger(__name__)

MIB = 1024 * 1024
WRITER_CACHE_BYTES = 4 * MIB
KEY_READER_CACHE_BYTES = 8 * MIB
IDLE_READERS_MAX = 4
FREE_PAGES_KEPT = 32
VACUUM_PAGES = 4096
ATTACHED = "held"

_NAME = re.compile(r"rows-(\d+)\.db")
_SUFFIXES = ("", "-wal", "-shm", "-journal")
_DAMAGE = (apsw.CorruptError, apsw.NotADBError, apsw.FormatError, DamagedError)


class ShardFile:
    """The `Backend` that stores shards in a local SQLite file. The first write creates the file.

    Args:
        free_bytes_min: The disk space that must stay free.
    """

    def __init__(self, folder: Path, key: bytes, free_bytes_min: int = 0) -> None:
        self.free_bytes_min = free_bytes_min
        self._folder, self._key = folder, key
        self._write_lock = threading.RLock()  # taken before `_lock`
        self._lock = threading.Lock()
        self._number = 0
        self._path: Path | None = None
        self._writer: apsw.Connection | None = None
        self._idle: list[apsw.Connection] = []
        self._key_readers: list[KeyReader] = []
        self._is_open = self._is_closed = False

    def state(self) -> CopyState:
        try:
            with self._reading() as (_, state):
                return state
        except CopyUnusable:
            return CopyState()

    def write(self, old: CopyState, new: CopyState, changes: Sequence[Change]) -> int:
        with self._write_lock:
            with self._failures(None):
                self._open()
                if self._path is None and not old.changes:
                    self._create()
            with self._failures(self._path):
                if (writer := self._writer) is None:
                    raise fenced()
                added = 2 * sum(sum(change.sizes) for change in changes if isinstance(change, Put))
                if added := added + (self.used_bytes() // 4 if adds_index(old, new) else 0):
                    self._check_room(added - writer.pragma("freelist_count") * writer.pragma("page_size"))
                writer.execute("BEGIN IMMEDIATE")
                try:
                    return self._commit(writer, old, new, changes)
                finally:
                    if writer.in_transaction:
                        writer.execute("ROLLBACK")

    def _commit(self, writer: apsw.Connection, old: CopyState, new: CopyState, changes: Sequence[Change]) -> int:
        if _read_state(writer).changes != old.changes:
            raise fenced()
        for before, after in altered_tables(old, new):
            for statement in file_sql.alterations(before, after):
                writer.execute(statement)
        purged = sum(file_sql.apply(writer, change) for change in changes)
        writer.execute("UPDATE copy_state SET state = ?", (COPY.encode_oldest(new),))
        writer.execute("COMMIT")
        return purged

    def scan(self, request: Scan, check: Check) -> Page:
        with self._reading() as (connection, state):
            table = check(state, request.scope)
            if table is None:
                return page_of((), 0, state)
            with closing(connection.execute(*file_sql.scan_query(connection, state, table, request))) as rows:
                return page_of(rows, page_limit(request), state)

    def find(self, search: Search, values: Sequence[Value]) -> Found | None:
        """Look rows up by key without waiting for a writer. Return None if `scan` has to read them.

        That includes every failure, which `scan` then meets too, reports and acts on.
        """
        reader = None
        try:
            with self._lock:
                if (path := self._path) is None:
                    return None
                idle = self._key_readers
                reader = idle.pop() if idle else KeyReader(self._connect(path, KEY_READER_CACHE_BYTES), _read_state)
            found = reader.find(search, values)
            with self._lock:
                if idle is self._key_readers and len(idle) < IDLE_READERS_MAX:
                    idle.append(reader)
                    reader = None
        except (apsw.Error, DamagedError, DiskError) as error:
            logger.debug("cannot look up a key in the shard file: %s", error)
            return None
        finally:
            if reader is not None:
                reader.close()
        return found

    @contextmanager
    def attached(self, connection: apsw.Connection, scope: Scope, width: int, check: Check) -> Iterator[str]:
        """Attach the file to another connection, and yield a query for the scope's rows. See `HolderService`."""
        with self._failures(None):
            self._open()
        with self._lock:
            path = self._path
        if path is None:
            raise CopyUnusable("it has no copy of any shard")
        uri = f"file:{quote(str(path))}?mode=ro&vfs={encrypted_sqlite.ENCRYPTING_VFS}&cipher={encrypted_sqlite.CIPHER}"
        try:
            connection.execute(f"ATTACH ? AS {ATTACHED} KEY ?", (uri, f"x'{self._key.hex()}'"), can_cache=False)
        except (*_DAMAGE, apsw.CantOpenError) as error:
            self.state()  # moves the file aside if its first page is damaged
            raise CopyUnusable(f"its file cannot be opened: {error}") from error
        try:
            if path != self._path:  # SQLite may have opened it without its write-ahead log
                raise CopyUnusable("its file has just been replaced")
            connection.execute("BEGIN")
            state = _read_state(connection, ATTACHED)
            yield file_sql.scope_query(state, check(state, scope), scope, width, ATTACHED)
        except _DAMAGE as error:
            self._verify(path)  # the connection reads the store too, and the damage may be there
            raise CopyUnusable(f"a file is damaged: {error}") from error
        finally:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            connection.execute(f"DETACH {ATTACHED}")

    def _verify(self, path: Path) -> None:
        with self._reading() as (connection, _):
            if (found := connection.pragma("quick_check", 1)) != "ok":
                raise encrypted_sqlite.damaged(str(path), str(found))

    def sizes(self, table: HeldTable) -> list[tuple[int, int, int]]:
        with suppress(CopyUnusable), self._reading() as (connection, state):
            if state.table(table.oid) is not None:
                source = f"t{table.oid} INDEXED BY t{table.oid}_shard"
                query = f"SELECT _shard, count(*), sum(_bytes) FROM {source} WHERE _id >= ? GROUP BY _shard"
                return [(shard, rows, size) for shard, rows, size in connection.execute(query, (table.truncated_id,))]
        return []

    def used_bytes(self) -> int:
        path, size = self._path, 0
        for suffix in _SUFFIXES[:2] if path else ():
            with suppress(FileNotFoundError):
                size += Path(f"{path}{suffix}").stat().st_size
        return size

    def tidy(self) -> None:
        with self._write_lock, self._failures(self._path):
            if (writer := self._writer) is None:
                return
            has_shrunk = False
            while writer.pragma("freelist_count") > FREE_PAGES_KEPT:
                writer.execute(f"PRAGMA incremental_vacuum({VACUUM_PAGES})").fetchall()
                has_shrunk = True
            if has_shrunk or self.used_bytes() > writer.pragma("page_count") * writer.pragma("page_size") + MIB:
                writer.set_busy_timeout(0)  # a reader keeps the write-ahead log until the next time
                try:
                    writer.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
                finally:
                    writer.set_busy_timeout(encrypted_sqlite.BUSY_TIMEOUT_MS)

    def compact(self, state: CopyState) -> None:
        with self._write_lock, self._failures(self._path):
            if self._writer is None or self._free_bytes() < self.used_bytes():
                return
            with self._next_file() as fresh:
                encrypted_sqlite.copy_into(self._writer, str(fresh), self._key)

    def set_aside(self, state: CopyState) -> None:
        with self._write_lock, self._failures(None):
            if self._path is not None:
                self._move(self._path, f"ahead-{state.epoch}.db")

    def keep_copy(self, state: CopyState) -> bool:
        with self._write_lock, self._failures(self._path):
            if self._writer is None or self._free_bytes() < self.used_bytes():
                return False
            _remove(kept := self._folder / f"ahead-{state.epoch}.db")  # an interrupted attempt
            encrypted_sqlite.copy_into(self._writer, str(kept), self._key)
            kept.chmod(0o600)
            encrypted_sqlite.sync(str(kept))
            RealDisk(self._folder).sync_folder()
            logger.warning("the mesh continues from an older copy of some shards; the newer rows are kept in %s", kept)
            return True

    def close(self) -> None:
        with self._write_lock:
            self._is_closed = True
            self._switch(None)

    @contextmanager
    def _reading(self) -> Iterator[tuple[apsw.Connection, CopyState]]:
        """Yield a connection in a read transaction. Raises CopyUnusable if there is no file, or it proves damaged."""
        with self._failures(None):
            self._open()
        connection = None
        try:
            while connection is None:
                with self._lock:
                    path, connection = self._path, self._idle.pop() if self._idle else None
                if path is None:
                    raise CopyUnusable("it has no copy of any shard")
                with self._failures(path):
                    connection = connection or self._connect_unless_replaced(path)
            with self._failures(path):
                connection.execute("BEGIN")
                yield connection, _read_state(connection)
        except DamagedError as error:
            raise CopyUnusable("its file is damaged") from error
        finally:
            if connection is not None:
                self._release(connection, path)

    def _connect_unless_replaced(self, path: Path) -> apsw.Connection | None:
        with self._lock:  # the file must not be removed while SQLite opens its write-ahead log
            return self._connect(path) if path == self._path else None

    def _release(self, connection: apsw.Connection, path: Path | None) -> None:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        with self._lock:
            if path == self._path and len(self._idle) < IDLE_READERS_MAX:
                self._idle.append(connection)
                return
        connection.close()

    def _connect(self, path: Path, cache_bytes: int = encrypted_sqlite.CACHE_BYTES) -> apsw.Connection:
        connection = encrypted_sqlite.connect(str(path), self._key, cache_bytes=cache_bytes)
        equal_values.provide(connection)
        return connection

    def _open(self) -> None:
        """Open the newest file, once, and remove what an interrupted compaction has left."""
        if self._is_closed:
            raise UnavailableError("the holder has stopped")
        if self._is_open:
            return
        with self._write_lock:
            found = {int(match[1]): path for path in self._files() if (match := _NAME.fullmatch(path.name))}
            if found and self._path is None:
                self._number = max(found)
                path = found[self._number]
                for other in self._files():
                    if not other.name.startswith(path.name):
                        other.unlink()
                try:
                    self._switch(path)
                except _DAMAGE as error:
                    self._discard(path, error)
            self._is_open = True

    def _files(self) -> list[Path]:
        return list(self._folder.glob("rows-*"))

    def _create(self) -> None:
        RealDisk(self._folder)  # creates the folder durably
        with self._next_file() as fresh:
            fresh.touch(0o600)
            with closing(self._connect(fresh)) as connection:
                connection.pragma("auto_vacuum", "incremental")
                connection.execute("CREATE TABLE copy_state (state BLOB NOT NULL) STRICT")
                connection.execute("INSERT INTO copy_state VALUES (?)", (COPY.encode_oldest(CopyState()),))

    @contextmanager
    def _next_file(self) -> Iterator[Path]:
        """Yield the path to write a file at, and then make that file the current one."""
        self._number += 1
        old, path = self._path, self._folder / f"rows-{self._number}.db"
        fresh = path.with_suffix(".new")
        _remove(path)
        _remove(fresh)
        try:
            yield fresh
            fresh.chmod(0o600)
            with closing(self._connect(fresh)) as connection:
                connection.pragma("journal_mode", "wal")
            encrypted_sqlite.sync(str(fresh))
            fresh.rename(path)
        finally:
            _remove(fresh)
        try:
            RealDisk(self._folder).sync_folder()
            self._switch(path)
        except BaseException:  # the next start opens the new file, so the old one must not be written again
            self._switch(None)
            self._is_open = False
            raise
        if old is not None:
            _remove(old)

    def _switch(self, path: Path | None) -> None:
        writer = None
        if path is not None:
            writer = self._connect(path, WRITER_CACHE_BYTES)
            try:
                _read_state(writer)
                for name, value in (("synchronous", "full"), ("wal_autocheckpoint", 1000), ("secure_delete", "off")):
                    writer.pragma(name, value)
            except BaseException:
                writer.close()
                raise
        with self._lock:
            unused: list[apsw.Connection | KeyReader | None] = [*self._idle, *self._key_readers, self._writer]
            self._path, self._writer, self._idle, self._key_readers = path, writer, [], []
        for connection in unused:
            if connection is not None:
                connection.close()

    def _discard(self, path: Path, error: Exception) -> None:
        logger.error("the shard file %s is damaged (%s); it is now damaged.db, and is copied again", path, error)
        self._move(path, "damaged.db")

    def _move(self, path: Path, name: str) -> None:
        self._switch(None)
        _remove(self._folder / name)
        for suffix in _SUFFIXES[:2]:
            with suppress(FileNotFoundError):
                Path(f"{path}{suffix}").rename(self._folder / f"{name}{suffix}")
        _remove(path)
        RealDisk(self._folder).sync_folder()

    def _free_bytes(self) -> int:
        return shutil.disk_usage(self._folder).free - self.free_bytes_min

    def _check_room(self, size: int) -> None:
        if size > 0 and size > self._free_bytes():
            why = f"it needs {size // MIB + 1} MiB more, and {self.free_bytes_min // MIB} MiB must stay free"
            raise NoSpace("the disk is full", why=why, hint="free some space or add a node; see `freecloud disk`")

    @contextmanager
    def _failures(self, path: Path | None) -> Iterator[None]:
        """Translate the errors of SQLite and the disk. If the file at `path` is damaged, move it aside."""
        name = str(path or self._folder)
        try:
            try:
                yield
            except _DAMAGE as error:
                with self._write_lock:
                    if path is not None and path == self._path:
                        self._discard(path, error)
                raise DamagedError(f"the shard file in {self._folder} is damaged", why=str(error)) from error
        except apsw.Error as error:
            failure = encrypted_sqlite.translate_error(error, name)
            if failure is error:
                raise
            raise (DiskError(failure.what, why=failure.why) if isinstance(failure, DiskError) else failure) from error
        except OSError as error:
            raise disk_failure(error, "use", name) from error


def _read_state(connection: apsw.Connection, schema: str = "main") -> CopyState:
    try:
        ((written,),) = connection.execute(f"SELECT state FROM {schema}.copy_state")
        return decode_state(written)
    except (apsw.SQLError, ValueError, ProtocolError) as error:  # an emptied file is a valid database without tables
        raise DamagedError("the file has no valid header", why=str(error)) from error


def _remove(path: Path) -> None:
    for suffix in _SUFFIXES:
        Path(f"{path}{suffix}").unlink(missing_ok=True)
