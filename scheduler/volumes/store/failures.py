"""Turns errors of the operating system and of SQLite into this program's errors."""

from __future__ import annotations

import errno
import sqlite3

from mesh.errors import DamagedError, DiskError, FailedError


class DiskFullError(DiskError):
    """The store's disk has no space left."""


def failure(what: str, error: OSError | sqlite3.Error) -> FailedError:
    """Return the error to raise. After any of them, the store must be closed and opened again."""
    if isinstance(error, OSError):
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            return DiskFullError(what, why="the disk is full")
        return DiskError(what, why=error.strerror or str(error))
    primary_code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    if primary_code == sqlite3.SQLITE_FULL:
        return DiskFullError(what, why="the disk is full")
    if primary_code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR):
        return DamagedError(what, why=str(error))
    return DiskError(what, why=str(error))
