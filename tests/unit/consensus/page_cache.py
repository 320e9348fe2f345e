"""What of a file is in memory. A read that does not wait cannot tell: it has the file read ahead, and on a busy machine
that is often done before it returns."""

from __future__ import annotations

import ctypes
import mmap
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch


def share_in_memory(path: Path) -> float:
    """Of its pages, by mincore(2), which reads none."""
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as mapped:
        pages = ctypes.create_string_buffer(-(-len(mapped) // mmap.PAGESIZE))
        start = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        assert ctypes.CDLL(None).mincore(start, ctypes.c_size_t(len(mapped)), pages) == 0
    return sum(page & 1 for page in pages.raw) / len(pages)


@contextmanager
def nothing_in_memory() -> Iterator[None]:
    """Meanwhile a read that must not wait is told that it would have to."""
    real = os.preadv

    def preadv(descriptor: int, buffers: Any, offset: int, flags: int = 0) -> int:
        if flags & getattr(os, "RWF_NOWAIT", 0):
            raise BlockingIOError
        return real(descriptor, buffers, offset, flags)

    with patch("os.preadv", preadv):
        yield
