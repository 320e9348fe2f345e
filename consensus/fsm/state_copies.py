"""Read views of a state file, their digests, and copies for transfer between nodes.

A copy is a separate encrypted file, streamed after a header that holds its key. The key exists only in memory and on
the encrypted link, so a transfer starts over if either process restarts.

    magic 8 | format 2 | key 32 | the file
"""

from __future__ import annotations

import hashlib
import os
import secrets
import struct
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import msgpack

from consensus.fsm.encrypted_sqlite import KEY_BYTES, connect, copy_into, damaged, translate_errors
from consensus.fsm.state_head import HEAD_TABLE, Head, Tables, read_head
from consensus.log.disk import Disk
from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded

COPY = ".copy"
RECEIVED = "received" + COPY

DROPPED_PREFIX = "gone"
"""Name prefix of tables that each node deletes incrementally at its own pace. Digests skip them."""

ROWS_PER_UPDATE = 256
"""Rows per hash update; with one call per row, the calls would take half of the time."""

_MAGIC = b"fccopy01"
_FORMAT = 1
_STREAM_HEAD = struct.Struct(f"<8sH{KEY_BYTES}s")


@dataclass(frozen=True, slots=True)
class StateDigest:
    """A hash of a state machine's rows, comparable between replicas at the same Raft index and schema version."""

    applied: int
    tables: int  # the schema version, because another release may store the same state differently
    digest: bytes  # 32 bytes; depends only on the rows, not on the page layout


class StateView:
    """A read snapshot of a state file at one index, created on the writer's thread for use on another.

    While it is open, later writes stay in the write-ahead log.
    """

    def __init__(self, path: str, key: bytes, tables: Tables) -> None:
        self._path = path
        with translate_errors(path):
            self._connection = connect(path, key)
            tables.register_functions(self._connection)
            self._connection.execute("BEGIN")
            self.head: Head = read_head(self._connection)

    def __enter__(self) -> StateView:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def rows(self, statement: str, bindings: Sequence[int | str] = ()) -> Iterator[tuple[Any, ...]]:
        """Yield a query's rows as of this view."""
        with translate_errors(self._path):
            yield from self._connection.execute(statement, bindings)

    def digest(self, exclude: frozenset[str] = frozenset()) -> StateDigest:
        """Hash the names and rows, in primary-key order, of all tables except `exclude`."""
        hasher = hashlib.blake2b(digest_size=32)
        with translate_errors(self._path):
            (version,) = next(self._connection.execute(f"SELECT tables FROM {HEAD_TABLE}"))  # noqa: S608  # a constant
            for name in sorted(set(self._tables()) - exclude):
                hasher.update(msgpack.packb(name))
                for rows in self._rows(name):
                    hasher.update(rows)
        assert isinstance(version, int), "the table is STRICT"
        return StateDigest(self.head.applied, version, hasher.digest())

    def copy(self) -> StateCopy:
        """Close this view and copy the current state, which may be newer, to a temporary file. This is slow.

        Raises:
            NoSpace: The copy does not fit on the disk.
        """
        path = Path(self._path).with_name(secrets.token_hex(8) + COPY)
        key = secrets.token_bytes(KEY_BYTES)
        try:
            with translate_errors(self._path), closing(self._connection):
                self._connection.execute("ROLLBACK")
                copy_into(self._connection, str(path), key)
            with translate_errors(str(path)), closing(connect(str(path), key)) as connection:
                head = read_head(connection)
            return StateCopy(path, key, head)
        finally:
            path.unlink(missing_ok=True)  # the open descriptor keeps the data

    def close(self) -> None:
        self._connection.close()

    def _tables(self) -> list[str]:
        found = self._connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name")
        names = [str(name) for (name,) in found]
        return [name for name in names if name != HEAD_TABLE and not name.startswith(("sqlite_", DROPPED_PREFIX))]

    def _rows(self, table: str) -> Iterator[bytes]:
        keys = self._connection.execute("SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk", (table,))
        order = ", ".join(_quoted(str(key)) for (key,) in keys)
        assert order, f"the table {table} has no primary key"
        pack = msgpack.Packer(autoreset=False)
        for number, row in enumerate(
            self._connection.execute(f"SELECT * FROM {_quoted(table)} ORDER BY {order}"),  # noqa: S608  # quoted names
            1,
        ):
            pack.pack(row)
            if number % ROWS_PER_UPDATE == 0:
                yield pack.bytes()
                pack.reset()
        yield pack.bytes()


class StateCopy:
    """A copy of a state file that peers fetch as a byte stream. It uses disk space until it is closed."""

    def __init__(self, path: Path, key: bytes, head: Head) -> None:
        self.head = head
        """The copy's header; log replay continues after its `applied` index."""
        self._start = _STREAM_HEAD.pack(_MAGIC, _FORMAT, key)
        self._file = path.open("rb", buffering=0)
        self.size_bytes = len(self._start) + os.fstat(self._file.fileno()).st_size

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return `size_bytes` bytes of the stream from `offset`; fewer only at its end."""
        start = self._start[offset : offset + size_bytes]
        rest = os.pread(self._file.fileno(), size_bytes - len(start), max(0, offset - len(self._start)))
        return start + rest

    def close(self) -> None:
        """Close the copy, which frees its disk space."""
        self._file.close()


class ReceivedCopy:
    """A copy of a state file that is being received from a peer, in byte order.

    Args:
        disk, folder: The directory of the state that the copy will replace.
    """

    def __init__(self, disk: Disk, folder: Path) -> None:
        self._disk = disk
        self.path = str(folder / RECEIVED)
        self.key = bytes(KEY_BYTES)
        self.size_bytes = 0
        """The number of bytes received, which is also the next offset to request."""
        self._start = b""
        self._disk.remove(RECEIVED)
        self._file = self._disk.create(RECEIVED)

    def write(self, payload: bytes) -> None:
        """Append the next chunk of the SQLite file being downloaded from a peer.

        Raises:
            DamagedError: The stream's header is invalid.
            UpgradeNeeded: A newer version sent the copy.
            NoSpace: The disk is full.
        """
        missing = _STREAM_HEAD.size - len(self._start)
        if missing > 0:
            self._start += payload[:missing]
            if len(self._start) == _STREAM_HEAD.size:
                self._read_start()
        rest = payload[max(0, missing) :]
        self._disk.pwrite(self._file, max(0, self.size_bytes - _STREAM_HEAD.size), rest)
        self.size_bytes += len(payload)

    def close(self) -> None:
        """Delete the temporary download of a peer's SQLite file, after it was installed or abandoned."""
        self._disk.close(self._file)
        self._disk.remove(RECEIVED)

    def _read_start(self) -> None:
        magic, version, self.key = _STREAM_HEAD.unpack(self._start)
        if magic != _MAGIC:
            raise damaged(self.path, "its header is invalid")
        if version > _FORMAT:
            raise UpgradeNeeded("a newer node sent a copy of its state", hint="upgrade this node")


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
