"""Claim: a file of any size is uploaded and downloaded with bounded daemon memory.

Three daemons store three copies of one incompressible object. It is uploaded through one node, downloaded through
another, and compared with what was sent. `--count` is its size in GiB. Memory is compared with a fixed limit, not with
another system.
"""

from __future__ import annotations

import io
import os
import sys
import time
from collections.abc import Callable, Iterable

from bench.harness import Claim, Figure, Run, main
from bench.meshes import mesh, scratch, unmeasured
from bench.processes import peak_mib

MIB = 1 << 20
BUCKET = "streams"
PATH = f"/v1/buckets/{BUCKET}/large"
MEMORY_MIB = 150.0
LIMIT_S = 3600.0


class Endless(io.RawIOBase):
    """So many MiB, each unlike all others, and none of them shorter when it is packed."""

    def __init__(self, count: int) -> None:
        self._noise = os.urandom(MIB - 8)
        self._count = count
        self._given = 0
        self._rest = memoryview(b"")

    def piece(self, number: int) -> bytes:
        return number.to_bytes(8, "big") + self._noise

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: bytearray | memoryview) -> int:  # type: ignore[override]
        if not self._rest and self._given < self._count:
            self._rest = memoryview(self.piece(self._given))
            self._given += 1
        taken = min(len(buffer), len(self._rest))
        buffer[:taken] = self._rest[:taken]
        self._rest = self._rest[taken:]
        return taken

    def is_same(self, pieces: Iterable[bytes]) -> bool:
        """Whether these are the same bytes once more."""
        held, number = bytearray(), 0
        for piece in pieces:
            held += piece
            while len(held) >= MIB:
                if held[:MIB] != self.piece(number):
                    return False
                del held[:MIB]
                number += 1
        return number == self._count and not held


def measure(run: Run) -> None:
    size_mib = run.count * 1024
    with scratch() as folder, unmeasured(), mesh(folder, 3) as ours:
        first, second, *_ = ours.nodes
        first.client.call("PUT", f"/v1/buckets/{BUCKET}")
        content = Endless(size_mib)
        _, put_s = timed(lambda: first.client.send_file("PUT", PATH, io.BufferedReader(content), timeout=LIMIT_S))
        same, got_s = timed(lambda: content.is_same(second.client.content("GET", PATH, timeout=LIMIT_S)))
        peak = max(peak_mib(node.pid) for node in ours.nodes if node.pid is not None)
    basis = f"{run.count} GiB"
    run.figure(Figure("files that came back as something else", int(not same), "", basis, 1, counted=True))
    run.figure(Figure("the most memory of a daemon", peak, "MiB", basis, MEMORY_MIB))
    run.figure(Figure("put", size_mib / put_s, "MiB/s", basis))
    run.figure(Figure("got back", size_mib / got_s, "MiB/s", basis))


def timed[T](do: Callable[[], T]) -> tuple[T, float]:
    """What comes of it, and how many seconds it takes."""
    began = time.perf_counter()
    return do(), time.perf_counter() - began


CLAIM = Claim("streaming", __doc__ or "", measure, smoke=1, full=10)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
