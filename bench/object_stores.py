"""The stores that `bench.files` compares, and the load that it puts on each."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass

from bench.machine import ROOT
from bench.object_load import Connection, Done, Load, noise
from bench.samples import NotMeasuredError
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.groups import leader_of_bucket

BUCKET = "bench"
KIB, MIB = 1024, 1024 * 1024
SIZES = {"4 KiB": 4 * KIB, "1 MiB": MIB}
CLIENTS = (1, 16)

READ_OBJECTS = 64
"""GET reads these again and again, so a store may serve them from memory."""


@dataclass(frozen=True, slots=True)
class Store:
    """Where objects are put, and how."""

    address: Callable[[], str]
    prefix: str
    key: str  # ID:SECRET


def follower_of(ours: Cluster) -> Daemon:
    leader = leader_of_bucket(ours, BUCKET)
    return next(node for node in ours.nodes if node is not leader)


def loading(method: str, store: Store, size_bytes: int, clients: int, seconds: float) -> Callable[[], Done]:
    """Return a function that runs one round."""
    prefix = f"{store.prefix}{size_bytes}-"
    count = 0 if method == "PUT" else READ_OBJECTS
    return lambda: by_clients(Load(store.address(), method, prefix, size_bytes, clients, seconds, count, store.key))


def fill(store: Store, size_bytes: int) -> None:
    """What GET asks for."""
    load = Load(store.address(), "PUT", "", 0, key=store.key)
    connection = Connection(load)
    for number in range(READ_OBJECTS):
        path = f"{store.prefix}{size_bytes}-{number}"
        if connection.ask("PUT", path, noise(size_bytes)) not in (200, 201):
            raise NotMeasuredError(f"{load.address} does not take {path}")


def by_clients(load: Load) -> Done:
    """What clients of another process got done.

    Raises:
        NotMeasuredError: One of them was refused.
    """
    os.sync()  # else the system writes what the peer has left in memory while we wait for the same disk
    command = [sys.executable, "-m", "bench.object_load"]
    done = subprocess.run(command, input=json.dumps(asdict(load)), cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        raise NotMeasuredError(f"the clients failed: {done.stderr.strip()[-600:]}")
    return Done(**json.loads(done.stdout))
