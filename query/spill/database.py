"""A temporary SQLite database on disk, for tables that outgrow memory.

SQLite encrypts it with the store's cipher, under a random key that is never stored. No page passes through Python.
The file loses its name before anything is written, and its journal is in memory.
"""

from __future__ import annotations

import os
import secrets
import tempfile
from urllib.parse import quote

import apsw

from consensus.fsm.encrypted_sqlite import CIPHER, ENCRYPTING_VFS, KEY_BYTES
from query.errors import SqlError
from query.spill.files import MIB, Spill

SCHEMA = "spill"

CACHE_SHARE = 4
"""The page cache gets this fraction of a sort's memory."""

HEADROOM_BYTES = 4 * MIB
"""Reserved ahead of the file's size, so that the limits are met before the disk is full."""

NEVER_PAGES = 2**31 - 1


class SpillDatabase:
    """A temporary on-disk SQLite database, attached to one connection as `spill`, for tables that outgrow memory.

    While attached, it counts towards the limit on temporary disk space (`sql_spill_mib`).
    """

    def __init__(self, connection: apsw.Connection, spill: Spill) -> None:
        self._sqlite, self._spill = connection, spill
        self.room_bytes = 0

    @property
    def is_attached(self) -> bool:
        return SCHEMA in self._sqlite.db_names()

    def attach(self) -> None:
        """Create the database if it is missing. The call can be repeated after a failure."""
        pragma = self._sqlite.pragma
        if not self.is_attached:
            # This lets the new database write out dirty pages, while `temp` still keeps all of its own in memory.
            pragma("cache_spill", NEVER_PAGES, schema="temp")
            self._create()
        pragma("journal_mode", "memory", schema=SCHEMA)
        pragma("locking_mode", "exclusive", schema=SCHEMA)
        pragma("secure_delete", False, schema=SCHEMA)
        pragma("cache_size", -(self._spill.limits.sort_bytes // CACHE_SHARE // 1024), schema=SCHEMA)
        if not self._sqlite.in_transaction:  # SQLite refuses it otherwise, and then syncs once, at the end
            pragma("synchronous", "off", schema=SCHEMA)

    def _create(self) -> None:
        try:
            with tempfile.NamedTemporaryFile(dir=self._spill.folder, prefix="spill-") as file:
                uri = f"file:{quote(os.fspath(file.name))}?mode=rw&vfs={ENCRYPTING_VFS}&cipher={CIPHER}"
                key = f"x'{secrets.token_hex(KEY_BYTES)}'"
                self._sqlite.execute(f"ATTACH ? AS {SCHEMA} KEY ?", (uri, key), can_cache=False)
        except OSError as error:
            raise SqlError("58030", f"could not create temporary file: {error.strerror}") from error

    def reserve(self) -> None:
        """Account for the file's growth. Raises 53400 or 53100 if it may not grow further."""
        if self.is_attached:
            size_bytes = self._sqlite.pragma("page_count", schema=SCHEMA) * self._sqlite.pragma("page_size")
            if size_bytes + HEADROOM_BYTES > self.room_bytes:
                self._spill.make_room(self, size_bytes + HEADROOM_BYTES)

    def detach(self) -> None:
        """Delete the database. No transaction may be open on the connection."""
        if self.is_attached:
            self._sqlite.execute(f"DETACH {SCHEMA}")
        self.room_bytes = 0
