"""The faults of the endurance run. Each lasts for the length of a `with` block, and then repairs only what it broke."""

from __future__ import annotations

import errno
import itertools
import os
import random
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from bench.endurance.machines import Mesh, kill_machine, signal_machine
from tests.e2e.cluster import Daemon, forget, wait_until
from tests.e2e.internet import Node
from tests.e2e.mounts import PowerDisk

SECONDS = (5, 15, 30, 45)
DOUBLE_EVERY = 4


@contextmanager
def kill(mesh: Mesh, node: Node) -> Iterator[None]:
    """Kill only the daemon. Its apps go on."""
    node.kill_daemon()
    yield
    mesh.restart(node)


@contextmanager
def stop(mesh: Mesh, node: Node) -> Iterator[None]:
    node.signal_daemon(signal.SIGTERM)
    yield
    wait_until(f"{node.name} exits", lambda: node.pid is None)
    mesh.restart(node)


@contextmanager
def power_cut(mesh: Mesh, node: Node) -> Iterator[None]:
    """Kill every process without closing its connections, and drop the writes that were not synced."""
    with partition(mesh, node):
        kill_machine(node)
        if disk := mesh.disks.get(node.name):
            drop_unsynced(disk, node)
        yield
    mesh.restart(node)


def drop_unsynced(disk: PowerDisk, node: Daemon) -> None:
    disk.cut()
    disk.restore()
    # A real power cut changes the kernel's boot id, which makes the node ignore these unsynced notes.
    for note in ("saved.json", "work/notes.json"):
        for path in node.home.glob(f"volumes/*/.state/*/{note}"):
            path.unlink()


@contextmanager
def lost_raft_state(mesh: Mesh, node: Node) -> Iterator[None]:
    kill_machine(node)
    forget(node)
    yield
    mesh.restart(node)


@contextmanager
def pause(mesh: Mesh, node: Node) -> Iterator[None]:
    """Freeze every process of the machine."""
    signal_machine(node.machine, signal.SIGSTOP)
    yield
    signal_machine(node.machine, signal.SIGCONT)


@contextmanager
def partition(mesh: Mesh, node: Node) -> Iterator[None]:
    node.machine.block()
    yield
    node.machine.unblock()


@contextmanager
def partial_partition(mesh: Mesh, node: Node) -> Iterator[None]:
    """Cut a server off from the next one. The third still reaches both."""
    other = mesh.servers[(mesh.servers.index(node) + 1) % len(mesh.servers)]
    node.machine.block(address=other.machine.site.public_address)
    yield
    node.machine.unblock()


@contextmanager
def full_disk(mesh: Mesh, node: Node) -> Iterator[None]:
    """Take all free space at once."""
    filler = mesh.disks[node.name].folder / "filler"
    with filler.open("wb") as file:
        size = 1 << 30
        while size >= 4096:
            try:
                os.posix_fallocate(file.fileno(), filler.stat().st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                size //= 2
    try:
        yield
    finally:
        filler.unlink()


@dataclass(frozen=True, slots=True)
class Fault:
    kind: Callable[[Mesh, Node], AbstractContextManager[None]]
    node: str

    def __str__(self) -> str:
        return f"{self.kind.__name__.replace('_', ' ')} of {self.node}"

    def inject(self, mesh: Mesh) -> AbstractContextManager[None]:
        nodes = {node.name: node for node in mesh.trusted} | {"hosted": mesh.hosted}
        return self.kind(mesh, nodes[self.node])


@dataclass(frozen=True, slots=True)
class Round:
    faults: tuple[Fault, ...]
    seconds: float

    def __str__(self) -> str:
        return f"{' and '.join(map(str, self.faults))} for {self.seconds:.0f} s"


FAULTS = (
    *(Fault(kind, node) for kind in (pause, partition, partial_partition) for node in ("n1", "n2", "n3")),
    *(Fault(kind, node) for kind in (kill, power_cut, full_disk) for node in ("n2", "n3")),
    *(Fault(kind, node) for kind in (power_cut, partition) for node in ("laptop", "hosted")),
    Fault(pause, "laptop"),
    Fault(stop, "n2"),
    Fault(lost_raft_state, "n3"),
)


def rounds(rng: random.Random) -> Iterator[Round]:
    """Yield every fault once in a random order, again and again. Some rounds add a fault of another node."""
    numbers = itertools.count(1)
    while True:
        for fault in rng.sample(FAULTS, len(FAULTS)):
            second = rng.choice([other for other in FAULTS if other.node != fault.node])
            yield Round((fault,) if next(numbers) % DOUBLE_EVERY else (fault, second), rng.choice(SECONDS))
