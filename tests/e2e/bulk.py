"""A large table for COPY, and the peak memory of a node's processes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.cluster import Daemon

COLUMNS = "id bigint, cust int NOT NULL, at timestamp NOT NULL, total numeric(10,2), status text, note text"
ORDERS = f"CREATE TABLE orders ({COLUMNS}, PRIMARY KEY (id))"
CUSTOMERS = 50_000


def order_lines(count: int) -> Iterator[bytes]:
    """Yield that many orders as CSV, about 65 bytes each, in blocks."""
    line = b"%d,%d,2024-03-04 10:%02d:%02d,%d.%02d,s%d,note %016d\n"
    for first in range(0, count, 1000):
        numbers = range(first, min(first + 1000, count))
        yield b"".join(
            line % (n, n % CUSTOMERS, n // 60 % 60, n % 60, n % 1000, n % 100, n % 5, n * 7) for n in numbers
        )


@dataclass(frozen=True, slots=True)
class Peaks:
    """The most resident memory that each process has had, in MiB; 0 if it is not running."""

    daemon: float
    sql: float
    worker: float


def peaks_of(node: Daemon) -> Peaks:
    """Read the peaks of a node. Its worker exits 30 s after the last long statement."""
    assert node.pid is not None, f"no daemon of {node.name} runs"
    sql = [pid for pid in _children(node.pid) if b"query.process" in _read(pid, "cmdline")]
    workers = [worker for pid in sql for template in _children(pid) for worker in _children(template)]
    return Peaks(_peak(node.pid), max(map(_peak, sql), default=0.0), max(map(_peak, workers), default=0.0))


def _read(pid: int, name: str) -> bytes:
    with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
        return Path(f"/proc/{pid}/{name}").read_bytes()
    return b""


def _field(pid: int, name: bytes) -> int:
    return next((int(line.split()[1]) for line in _read(pid, "status").splitlines() if line.startswith(name)), 0)


def _children(parent: int) -> list[int]:
    pids = (int(path.name) for path in Path("/proc").glob("[0-9]*"))
    return [pid for pid in pids if _field(pid, b"PPid:") == parent]


def _peak(pid: int) -> float:
    return _field(pid, b"VmHWM:") / 1024
