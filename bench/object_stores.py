"""The stores that `bench.files` compares, and the load that it puts on each."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

from bench.machine import ROOT
from bench.object_load import Connection, Done, Load, noise
from bench.samples import NotMeasuredError
from bench.seaweed import BUCKET
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.groups import leader_of_bucket

KIB, MIB = 1024, 1024 * 1024
SIZES = {"4 KiB": 4 * KIB, "1 MiB": MIB, "256 MiB": 256 * MIB}
CLIENTS = (1, 16)

LARGE_BYTES = 64 * MIB
"""From this size on, GET reads one object again and again instead of 64."""


@dataclass(frozen=True, slots=True)
class Store:
    """Where objects are put, and how."""

    address: Callable[[], str]
    prefix: str
    token: str
    pids: tuple[int, ...]
    key: str = ""


def follower_of(ours: Cluster) -> Daemon:
    leader = leader_of_bucket(ours, BUCKET)
    return next(node for node in ours.nodes if node is not leader)


def loading(method: str, store: Store, size_bytes: int, clients: int, seconds: float) -> Callable[[], Done]:
    """Return a function that runs one round."""
    prefix = f"{store.prefix}{size_bytes}-"
    count = 0 if method == "PUT" else 1 if size_bytes >= LARGE_BYTES else 64
    return lambda: by_clients(
        Load(store.address(), method, prefix, size_bytes, clients, seconds, count, store.token, store.key)
    )


def fill(store: Store, size_bytes: int) -> None:
    """What GET asks for."""
    load = Load(store.address(), "PUT", "", 0, token=store.token, key=store.key)
    connection = Connection(load)
    for number in range(1 if size_bytes >= LARGE_BYTES else 64):
        path = f"{store.prefix}{size_bytes}-{number}"
        if connection.ask("PUT", path, noise(size_bytes)) not in (200, 201):
            raise NotMeasuredError(f"{load.address} does not take {path}")


def by_clients(load: Load) -> Done:
    """What clients of another process got done.

    Raises:
        NotMeasuredError: One of them was refused.
    """
    os.sync()  # else the system writes what SeaweedFS has left in memory while we wait for the same disk
    command = [sys.executable, "-m", "bench.object_load"]
    done = subprocess.run(command, input=json.dumps(asdict(load)), cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        raise NotMeasuredError(f"the clients failed: {done.stderr.strip()[-600:]}")
    return Done(**json.loads(done.stdout))


def peak_mib(pid: int) -> float:
    """The most memory that a process has had."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) / 1024
    return 0.0
