"""SQLite files in which every page is sealed and checked, and what their errors mean here.

The cipher is AEGIS-256 with a fresh nonce for each written page, in the write-ahead log as well: a page that was
altered is never read as something else. A page cannot be told from an older one of its own; whoever relies
on that compares digests.

Whoever reads what another process has written since opens its pages anew. With ChaCha20-Poly1305, which older programs
took, that is 18 µs a page, and most of what a short statement takes; with AEGIS it is 2.

Nothing else in consensus imports the library. It takes 2 MiB, so who uses this module imports it at first need.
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
"""Of pages in each connection. A transaction that changes more writes some of them before its end."""

CIPHER, OLD_CIPHER = "aegis", "chacha20"
"""As the library calls them; a file keeps the one that it was made with."""

SEALING_VFS = "multipleciphers-unix"

LOG_BYTES_KEPT = 0
"""Of a write-ahead log, when it is begun anew. Its frames lie across the system's pages, so to write over one that the
system has forgotten is to read it first: the loop stood still for that, behind whatever else the disk had to do."""

PATIENCE_MS = 5000
"""Connections to one file are in each other's way for moments only: while one recovers what a crash has left."""

_DAMAGE = (apsw.CorruptError, apsw.NotADBError, apsw.FormatError)
_OF_THE_DISK = (apsw.IOError, apsw.CantOpenError, apsw.ReadOnlyError, apsw.PermissionsError, apsw.BusyError)


def connect(path: str, key: bytes, *, cache_bytes: int = CACHE_BYTES) -> apsw.Connection:
    """Open an existing file; nothing of it is read yet, so even a wrong key is noticed later.

    Nothing is brought from the write-ahead log into the file but by `wal_checkpoint` (see `state_settling`).
    """
    return _open(path, key, cache_bytes)


def connect_to_read(path: str, key: bytes, *, vfs: str | None = None) -> apsw.Connection:
    """The same for another process, beside the one that writes. The file is the database `store` there; `main` and
    `temp` can be written. Temporary files are made by `vfs`, which has to seal them; without one there are none.

    It must not come before the writer has opened the file, who alone can tell whether a crash has left it whole. It
    keeps no lock on the file that `sync` could lose: those on the index of the write-ahead log are all that it needs.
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
    connection.set_busy_timeout(PATIENCE_MS)
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)

    def attach(cipher: str) -> None:
        uri = f"file:{quote(path)}?mode=ro&vfs={SEALING_VFS}&cipher={cipher}"  # without the key: errors quote it
        connection.execute("ATTACH ? AS store KEY ?", (uri, f"x'{key.hex()}'"), can_cache=False)

    try:
        attach(CIPHER)
    except apsw.NotADBError:
        attach(OLD_CIPHER)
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
        connection.set_busy_timeout(PATIENCE_MS)
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        connection.pragma("cipher", cipher)
        connection.execute(f"PRAGMA key = \"x'{key.hex()}'\"", can_cache=False)
        connection.pragma("cache_size", -(cache_bytes // 1024))  # reads the first page
        connection.pragma("temp_store", "memory")
        connection.pragma("wal_autocheckpoint", 0)
        connection.pragma("journal_size_limit", LOG_BYTES_KEPT)
        connection.pragma("synchronous", "off")  # whoever wants a file durable says so
    except apsw.Error:
        connection.close()
        raise
    return connection


def copy_into(connection: apsw.Connection, path: str, key: bytes, *, cipher: str = CIPHER) -> None:
    """Write all that the connection sees at this moment into a new file, sealed under another key.

    Every page is checked on the way. Writers go on meanwhile, other threads too. The copy is not durable yet.
    """
    connection.execute("VACUUM INTO ?", (f"file:{quote(path)}?cipher={cipher}&key=x'{key.hex()}'",), can_cache=False)


def sync(path: str) -> None:
    """Make durable what was written to this file.

    To close it lets go of the locks by which SQLite keeps other processes away from it. The lock of the home does that.

    Raises:
        DiskError: The process has to end.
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
def told(path: str) -> Iterator[None]:
    """Turns what SQLite raises within into this program's errors, by `failure`."""
    try:
        yield
    except apsw.Error as error:
        raise failure(error, path) from error


def failure(error: apsw.Error, path: str) -> Exception:
    """What an error of SQLite means, in the words of `consensus.log.disk`.

    Returns:
        DamagedError: `damaged.state`: the file is not what was written, or the key is not its own.
        NoSpace: The disk is full; the transaction did not happen.
        DiskError: The process has to end.
        The error itself: A wrong statement is a mistake in this program, and ends it.
    """
    if isinstance(error, _DAMAGE):
        return damaged(path, str(error))
    # SQLite reports no room for the index of its write-ahead log as an I/O error.
    if isinstance(error, apsw.FullError) or getattr(error, "extendedresult", 0) == apsw.SQLITE_IOERR_SHMSIZE:
        hint = "free some space; writes resume automatically"
        return NoSpace("the disk is full", why=f"cannot write {path}", hint=hint)
    if isinstance(error, _OF_THE_DISK):
        return DiskError(f"cannot use {path}", why=str(error), hint=AFTER_A_FAILURE)
    return error


def damaged(path: str, why: str) -> DamagedError:
    """The error for a file that cannot be relied on."""
    hint = "it will be rebuilt from a snapshot and the Raft log"
    return DamagedError(f"the state in {path} is damaged", why=why, hint=hint, code="damaged.state")
