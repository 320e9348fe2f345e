"""SQLite connections that read the replicated tables, and spill sorts and transient tables to encrypted files.

SQLite creates temporary files through the VFS of a connection's main database. So the main database is an in-memory one
with a custom VFS, and the store is attached with the native VFS, which keeps its pages out of Python.

    store    the replicated tables, read-only
    main     the transaction's uncommitted changes (`query.execution.uncommitted.overlay`); in memory
    temp     the views that combine both; in memory
    spill    the tables of `main` that a COPY has made large (`query.spill.database`); attached while there are any

Source: SQLite, "The SQLite OS Interface" and "Temporary Files Used By SQLite".
"""

from __future__ import annotations

from typing import Any

import apsw

from consensus.fsm.encrypted_sqlite import connect_to_read
from query.context import interrupts
from query.errors import SqlUnavailable
from query.spill.files import MIB, Spill, SpillFile

RUN_BYTES = 4 * MIB
"""So much SQLite sorts in one step, which nothing can end: 64 MiB take a second of a processor. Runs are written and
merged through Python, where a statement can be ended."""


class Connections(apsw.VFS):
    """Opens SQLite connections to the node's replicated tables, and is the VFS that encrypts their temporary files."""

    def __init__(self, path: str, key: bytes, spill: Spill) -> None:
        self._path, self._key, self._spill = path, key, spill
        self._name = f"spill-{id(self)}"
        super().__init__(self._name, base="unix")

    @property
    def _run_bytes(self) -> int:
        return min(RUN_BYTES, self._spill.limits.sort_bytes)

    def connect(self) -> apsw.Connection:
        """See `Access.connect`."""
        try:
            connection = connect_to_read(self._path, self._key, vfs=self._name)
        except apsw.CantOpenError as error:
            detail = "Their file is being replaced by another node's copy, or the node has too many open files."
            raise SqlUnavailable("57P03", "cannot open this node's tables", detail=detail) from error
        connection.pragma("cache_size", -(self._run_bytes // 1024))  # the sorter goes by main's
        # `temp` never comes here: a write that fails within Python takes its transaction with it.
        connection.pragma("cache_size", 2, schema="temp")  # for more, 20 pages are set aside at once
        connection.pragma("journal_mode", "memory", schema="temp")
        connection.pragma("cache_spill", False)
        return connection

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> Any:
        """A sorter has the memory of one run besides; a transient table has had 2 MiB, which cannot be set."""
        assert name is None, "only temporary files come here"
        flags[1] = flags[0]
        is_table = flags[0] & apsw.SQLITE_OPEN_TRANSIENT_DB
        return _File(self._spill, self._spill.limits.sort_bytes - (0 if is_table else self._run_bytes))


class _File(SpillFile):
    """A spill file with SQLite's VFS file interface. It is private and temporary, so it needs no locks or syncs."""

    def xRead(self, count: int, offset: int) -> bytes:
        interrupts.check()
        return self.read(count, offset)

    def xWrite(self, payload: bytes, offset: int) -> None:
        interrupts.check()
        self.write(payload, offset)

    xClose = SpillFile.clear

    def xFileSize(self) -> int:
        return self.size_bytes

    def xTruncate(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes

    def xFileControl(self, operation: int, pointer: int) -> bool:
        return False

    def xSync(self, flags: int) -> None:
        """See above."""

    xLock = xUnlock = xSync
