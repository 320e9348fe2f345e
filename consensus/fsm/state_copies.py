"""A state for others: a view of it at one index, its digest, and copies that travel in pieces.

A copy is a sealed file of its own. On its way it is a stream of bytes: a head with the key that opens the file, then
the file. The key is on no disk: whoever takes or gives a copy has it in memory, and links are encrypted. So a copy ends
with the process, and is begun anew.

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

from consensus.fsm.sealed_sqlite import KEY_BYTES, OLD_CIPHER, connect, copy_into, damaged, told
from consensus.fsm.state_head import HEAD_TABLE, Head, Tables, read_head
from consensus.log.disk import Disk
from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded

COPY = ".copy"
RECEIVED = "received" + COPY

LEAVING = "gone"
"""Tables whose names begin so are being deleted bit by bit, by each node when it likes: no part of a digest."""

ROWS_AT_ONCE = 256
"""Are hashed together: one call for each would take half of the time."""

_MAGIC = b"fccopy01"
_FORMAT = 1
_STREAM_HEAD = struct.Struct(f"<8sH{KEY_BYTES}s")


@dataclass(frozen=True, slots=True)
class StateDigest:
    """To be compared only where the first two are equal."""

    applied: int
    tables: int  # their version: another program may have other tables for the same state
    digest: bytes  # 32 bytes; equal for equal rows, whatever pages they lie in


class StateView:
    """What a state was at one index. Made by the state's own thread, used by another one.

    While it is open, what is written meanwhile stays in the write-ahead log.
    """

    def __init__(self, path: str, key: bytes, tables: Tables) -> None:
        self._path = path
        with told(path):
            self._connection = connect(path, key)
            tables.provide(self._connection)
            self._connection.execute("BEGIN")
            self.head: Head = read_head(self._connection)

    def __enter__(self) -> StateView:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def rows(self, statement: str, bindings: Sequence[int | str] = ()) -> Iterator[tuple[Any, ...]]:
        """What a statement finds."""
        with told(self._path):
            yield from self._connection.execute(statement, bindings)

    def digest(self, leave_out: frozenset[str] = frozenset()) -> StateDigest:
        """The digest of all tables but these: their names, and their rows in the order of their primary keys."""
        said = hashlib.blake2b(digest_size=32)
        with told(self._path):
            (version,) = next(self._connection.execute(f"SELECT tables FROM {HEAD_TABLE}"))  # noqa: S608  # a constant
            for name in sorted(set(self._tables()) - leave_out):
                said.update(msgpack.packb(name))
                for rows in self._rows(name):
                    said.update(rows)
        assert isinstance(version, int), "the table is STRICT"
        return StateDigest(self.head.applied, version, said.digest())

    def copy(self) -> StateCopy:
        """A copy of the state as it is by now, not older than this view; with it the view ends. Takes long, and room.

        Raises:
            NoSpace: There is none.
        """
        path = Path(self._path).with_name(secrets.token_hex(8) + COPY)
        key = secrets.token_bytes(KEY_BYTES)
        try:
            with told(self._path), closing(self._connection):
                self._connection.execute("ROLLBACK")
                copy_into(self._connection, str(path), key, cipher=OLD_CIPHER)  # older programs fetch it, too
            with told(str(path)), closing(connect(str(path), key)) as connection:
                head = read_head(connection)
            return StateCopy(path, key, head)
        finally:
            path.unlink(missing_ok=True)  # it lives as long as it is open

    def close(self) -> None:
        """Let go of it."""
        self._connection.close()

    def _tables(self) -> list[str]:
        found = self._connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name")
        names = [str(name) for (name,) in found]
        return [name for name in names if name != HEAD_TABLE and not name.startswith(("sqlite_", LEAVING))]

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
            if number % ROWS_AT_ONCE == 0:
                yield pack.bytes()
                pack.reset()
        yield pack.bytes()


class StateCopy:
    """A copy that others fetch, as a stream of bytes. It takes room on the disk until it is closed."""

    def __init__(self, path: Path, key: bytes, head: Head) -> None:
        self.head = head
        """What it holds: a log that goes on behind `applied` fits it."""
        self._start = _STREAM_HEAD.pack(_MAGIC, _FORMAT, key)
        self._file = path.open("rb", buffering=0)
        self.size_bytes = len(self._start) + os.fstat(self._file.fileno()).st_size

    def read(self, offset: int, size_bytes: int) -> bytes:
        """So many bytes of the stream; fewer only at its end."""
        start = self._start[offset : offset + size_bytes]
        rest = os.pread(self._file.fileno(), size_bytes - len(start), max(0, offset - len(self._start)))
        return start + rest

    def close(self) -> None:
        """Nobody fetches it any more."""
        self._file.close()


class ReceivedCopy:
    """A copy that is on its way here, in the order of its bytes.

    Args:
        disk, folder: Of the state that it is for.
    """

    def __init__(self, disk: Disk, folder: Path) -> None:
        self._disk = disk
        self.path = str(folder / RECEIVED)
        self.key = bytes(KEY_BYTES)
        self.size_bytes = 0
        """What has arrived, and where to go on."""
        self._start = b""
        self._disk.remove(RECEIVED)
        self._file = self._disk.create(RECEIVED)

    def write(self, payload: bytes) -> None:
        """Take what follows.

        Raises:
            DamagedError: It is no copy of a state.
            UpgradeNeeded: A newer program sent it.
            NoSpace: There is no room for it.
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
        """It was taken over, or is of no use."""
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
