"""The outer layer of an incremental backup: an archive's records in a form that restic can deduplicate.

restic compresses and encrypts, so this layer does neither. After MAGIC, the bodies of entries appear as they are, and
every other record follows a MARK. A body has no lengths, because after an insertion they would fall on other bytes
and change every later chunk. A MARK within a body is written as a MARK and a data record.

The bytes 0x00 and 0xF7 are exchanged throughout. restic cuts a chunk at the first run of zeros after 512 KiB, and a tar
archive has so many runs that its cuts would not find their old places again after an insertion.

Source: restic's design document, "Backups and Deduplication".
"""

from __future__ import annotations

import io
import struct
from collections.abc import Callable, Iterator
from typing import BinaryIO

from daemon.backup.archiving.encryption import FRAME_BYTES, damaged
from mesh.errors import UpgradeNeeded

RECORD = struct.Struct(">cI")
DATA = b"D"
RECORD_BYTES_MAX = 16 << 20

MAGIC, VERSION = b"freecloud-records\n", 1
MARK = bytes.fromhex("f5c16e0b92d847a31c7db95e64e8238a")
"""Its first byte does not recur, so two marks cannot overlap."""

EXCHANGE = bytes.maketrans(b"\x00\xf7", b"\xf7\x00")


class MarkedSource(io.BufferedReader):
    """The content of a restic snapshot. A reader accepts this layer from no other source, because it has no MAC."""


class Encoder:
    def __init__(self, write: Callable[[bytes], object]) -> None:
        self._write = write
        self._held = b""  # the end of a body, which may be the beginning of a MARK
        self.size_bytes = 0
        self._emit(MAGIC + bytes([VERSION]))

    def put(self, kind: bytes, payload: bytes | memoryview) -> None:
        if kind != DATA:
            self._emit(self._held + _marked(kind, payload))
            self._held = b""
            return
        *parts, rest = (self._held + payload).split(MARK)
        parts.append(rest[: 1 - len(MARK)])
        self._held = rest[1 - len(MARK) :]
        self._emit(_marked(DATA, MARK).join(parts))

    def finish(self) -> None:
        """Do nothing: the summary has flushed the last body."""

    def _emit(self, content: bytes) -> None:
        self._write(content.translate(EXCHANGE))
        self.size_bytes += len(content)


class Decoder:
    def __init__(self, source: BinaryIO) -> None:
        self._source = source
        self._buffer, self._at = b"", 0
        self.size_bytes = 0
        if self._take(len(MAGIC)) != MAGIC:
            raise damaged("its snapshot does not start with a backup's header")
        if (version := self._take(1)[0]) > VERSION:
            why = f"it has format version {version}, and this version reads up to {VERSION}"
            raise UpgradeNeeded("cannot read this backup", why=why, hint="upgrade freecloud")

    def frames(self) -> Iterator[bytes]:
        """Yield the records as an archive holds them."""
        while True:
            found = self._buffer.find(MARK, self._at)
            if (count := (found if found >= 0 else len(self._buffer) + 1 - len(MARK)) - self._at) > 0:
                yield RECORD.pack(DATA, count) + self._take(count)
            if found >= 0:
                head = self._take(len(MARK) + RECORD.size)[len(MARK) :]
                if (length := RECORD.unpack(head)[1]) > RECORD_BYTES_MAX:
                    raise damaged(f"a record has {length} bytes, and the limit is {RECORD_BYTES_MAX}")
                yield head + self._take(length)
            elif not self._fill():
                break
        if self._at < len(self._buffer):
            raise damaged("it does not end with its summary")

    def _take(self, count: int) -> bytes:
        while len(self._buffer) - self._at < count:
            if not self._fill():
                raise damaged("its last record is incomplete")
        self._at += count
        return self._buffer[self._at - count : self._at]

    def _fill(self) -> bool:
        if block := self._source.read(FRAME_BYTES):
            self._buffer, self._at = self._buffer[self._at :] + block.translate(EXCHANGE), 0
            self.size_bytes += len(block)
        return bool(block)


def _marked(kind: bytes, payload: bytes | memoryview) -> bytes:
    return MARK + RECORD.pack(kind, len(payload)) + payload
