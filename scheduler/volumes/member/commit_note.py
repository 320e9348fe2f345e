"""The file `committed` in a store: a position and its checksum. Losing it only makes a follower know less."""

from __future__ import annotations

import os
from pathlib import Path
from zlib import crc32

from scheduler.volumes.store.data_files import sync_path, write_all
from scheduler.volumes.store.failures import failure

NAME = "committed"
POSITION_BYTES = 8


class CommitNote:
    """Its methods raise DiskError. `write` may run in a thread."""

    def __init__(self, store: Path) -> None:
        self._path = store / NAME

    def read(self) -> int:
        try:
            data = self._path.read_bytes()
        except FileNotFoundError:
            return 0
        except OSError as error:
            raise failure(f"cannot read {self._path}", error) from error
        position = int.from_bytes(data[:POSITION_BYTES])
        return position if data == _encode(position) else 0

    def write(self, position: int) -> None:
        try:
            is_new = not self._path.exists()
            descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                write_all(descriptor, _encode(position), 0)
                os.fdatasync(descriptor)
            finally:
                os.close(descriptor)
            if is_new:
                sync_path(self._path.parent)
        except OSError as error:
            raise failure(f"cannot write {self._path}", error) from error


def _encode(position: int) -> bytes:
    data = position.to_bytes(POSITION_BYTES)
    return data + crc32(data).to_bytes(4)
