"""Opens SQLite files whose pages are encrypted and authenticated, and translates SQLite's errors.

The cipher is AEGIS-256 with a fresh nonce for each page write, also in the write-ahead log, so an altered page is
always detected. An older version of the same page is not; only comparing digests between nodes finds that.

A reader must decrypt pages again after another process has written. With ChaCha20-Poly1305
that costs 18 µs per page and dominates a short statement; with AEGIS it costs 2 µs.

The SQLite library takes 2 MiB of memory, so import this module lazily.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import quote

import apsw

from consensus.fsm.write_out import write_out
from consensus.log.disk import AFTER_A_FAILURE, NoSpace
from mesh.errors import DamagedError, DiskError

KEY_BYTES = 32

CACHE_BYTES = 1024 * 1024
"""Page cache size per connection. A transaction that changes more spills pages before it commits."""

CIPHER, OLD_CIPHER = "aegis", "chacha20"
"""The library's names for the current and the legacy cipher. Version 0.3.0 sends its copies in the legacy one."""

ENCRYPTING_VFS = "multipleciphers-unix"

WAL_BYTES_KEPT = 0
"""The size to which the write-ahead log is truncated when it is reset.

Frames straddle OS pages, so overwriting an uncached frame reads it first, which stalls the event loop on a busy disk.
"""

BUSY_TIMEOUT_MS = 5000
"""SQLite's busy timeout. Connections block each other only briefly, while one of them recovers from a crash."""

_DAMAGE = (apsw.CorruptError, apsw.NotADBError, apsw.FormatError)
_DISK_ERRORS = (apsw.IOError, apsw.CantOpenError, apsw.ReadOnlyError, apsw.PermissionsError, apsw.BusyError)


def connect(path: str, key: bytes, *, cache_bytes: int = CACHE_BYTES) -> apsw.Connection:
    """Open an existing encrypted SQLite file.

    Automatic checkpoints are off, so only `wal_checkpoint` changes the main file (see `consensus.fsm.checkpoint`).
    """
    return _open(path, key, cache_bytes)


def connect_to_read(path: str, key: bytes, *, vfs: str | None = None) -> apsw.Connection:
    """Open an encrypted SQLite file for reading while another process writes to it.

    The file is attached read-only as the database `store`; `main` and `temp` are writable. `vfs` creates temporary
    files and must encrypt them; without it they stay in memory. The writer must open the file first, because only it
    checks for crash damage. This connection needs only the locks on the WAL index, so it holds none that `sync` could
    release.
    """
    connection = apsw.Connection(":memory:", apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_URI, vfs)
    try:
        connection.pragma("temp_store", "memory" if vfs is None else "file")
        _attach(connection, path, key)
    except apsw.Error:
        connection.close()
        raise
    return connection


def _attach(connection: apsw.Connection, path: str, key: bytes) -> None:
    assert len(key) == KEY_BYTES, "a passphrase would take SQLite 30 ms each time"
    connection.set_busy_timeout(BUSY_TIMEOUT_MS)
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    uri = f"file:{quote(path)}?mode=ro&vfs={ENCRYPTING_VFS}&cipher={CIPHER}"  # without the key: errors quote it
    connection.execute("ATTACH ? AS store KEY ?", (uri, f"x'{key.hex()}'"), can_cache=False)
    connection.pragma("cache_size", -(CACHE_BYTES // 1024), schema="store")


def _open(path: str, key: bytes, cache_bytes: int) -> apsw.Connection:
    assert len(key) == KEY_BYTES, "a passphrase would take SQLite 30 ms each time"
    try:
        return _open_with(CIPHER, path, key, cache_bytes)
    except apsw.NotADBError:
        return _open_with(OLD_CIPHER, path, key, cache_bytes)


def _open_with(cipher: str, path: str, key: bytes, cache_bytes: int) -> apsw.Connection:
    connection = apsw.Connection(path, flags=apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_URI)
    try:
        connection.set_busy_timeout(BUSY_TIMEOUT_MS)
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        connection.pragma("cipher", cipher)
        connection.execute(f"PRAGMA key = \"x'{key.hex()}'\"", can_cache=False)
        connection.pragma("cache_size", -(cache_bytes // 1024))  # reads the first page
        connection.pragma("temp_store", "memory")
        connection.pragma("wal_autocheckpoint", 0)
        connection.pragma("journal_size_limit", WAL_BYTES_KEPT)
        connection.pragma("synchronous", "off")  # callers sync explicitly
    except apsw.Error:
        connection.close()
        raise
    return connection


def copy_into(connection: apsw.Connection, path: str, key: bytes) -> None:
    """Copy the connection's current state into a new file, encrypted with `key`.

    Every page is authenticated as it is read. Writers and other threads are not blocked. The copy is not synced.
    """
    connection.execute("VACUUM INTO ?", (f"file:{quote(path)}?cipher={CIPHER}&key=x'{key.hex()}'",), can_cache=False)


def sync(path: str) -> None:
    """Sync a file to disk.

    Closing the descriptor releases SQLite's POSIX locks on the file; the state directory's lock keeps others out.

    Raises:
        DiskError: The process must exit.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            write_out(descriptor)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        raise DiskError(f"cannot sync {path} to disk", why=str(error), hint=AFTER_A_FAILURE) from error


@contextmanager
def translate_errors(path: str) -> Iterator[None]:
    """Translate SQLite errors raised in the block into freecloud errors, using `translate_error`."""
    try:
        yield
    except apsw.Error as error:
        raise translate_error(error, path) from error


def translate_error(error: apsw.Error, path: str) -> Exception:
    """Translate a SQLite error into one of the errors of `consensus.log.disk`.

    Returns:
        DamagedError: `damaged.state`: the file is corrupt, or the key is wrong.
        NoSpace: The disk is full; the transaction was rolled back.
        DiskError: The process must exit.
        The error itself: An invalid statement is a bug, and ends the process.
    """
    if isinstance(error, _DAMAGE):
        return damaged(path, str(error))
    # SQLite reports no room for the index of its write-ahead log as an I/O error.
    if isinstance(error, apsw.FullError) or getattr(error, "extendedresult", 0) == apsw.SQLITE_IOERR_SHMSIZE:
        hint = "free some space (see `freecloud disk`); writes resume automatically"
        return NoSpace("the disk is full", why=f"cannot write {path}", hint=hint)
    if isinstance(error, _DISK_ERRORS):
        return DiskError(f"cannot use {path}", why=str(error), hint=AFTER_A_FAILURE)
    return error


def damaged(path: str, why: str) -> DamagedError:
    """Return the error for a damaged state file."""
    hint = "it will be rebuilt from a snapshot and the Raft log"
    return DamagedError(f"the state in {path} is damaged", why=why, hint=hint, code="damaged.state")
