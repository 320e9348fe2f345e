"""The bodies of uploads."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import BinaryIO

from freecloud._shared.sending import body_of
from freecloud.errors import UnreachableError


class FileBody:
    """The rest of a binary file, from the same position for each attempt."""

    def __init__(self, file: BinaryIO, on_sent: Callable[[int], None] | None = None) -> None:
        self._file, self._on_sent = file, on_sent or (lambda size_bytes: None)
        self._start = file.tell() if file.seekable() else None
        self._unsent: tuple[int | None, Iterator[bytes]] | None = None
        self._is_consumed = False

    def __call__(self) -> tuple[int | None, Iterator[bytes]]:
        if self._is_consumed:
            if self._start is None:
                raise UnreachableError("the node refused the upload", why="its source cannot be read a second time")
            self._file.seek(self._start)
            self._unsent, self._is_consumed = None, False
        self._unsent = self._unsent or body_of(self._file, self._on_sent)
        return self._unsent[0], self._consume(self._unsent[1])

    def _consume(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        self._is_consumed = True
        yield from chunks
