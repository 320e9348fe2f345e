"""Claim: objects are put and got as fast as by SeaweedFS, and each is on two disks before anybody is told.

Three daemons beside a master, three volume servers and a filer with S3, three copies each, on one machine and one disk.
The same clients put new objects and get them again over HTTP; ours wait for fsync on two nodes, theirs for none. How
much memory the largest process took is printed as well. `--count` is the seconds of each row.

Theirs are asked at the filer, ours at the node that leads the bucket's group when a round begins: SeaweedFS under load
keeps the idle daemons from their processors for long enough that another one is elected. What a node that does not lead
makes of the smaller objects is printed, too, and not counted. Both sides may serve from memory: 64 objects are got
again and again, of which a daemon keeps 48 open, and all clients get the same large one.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.machine import ROOT
from bench.meshes import mesh, moment, scratch
from bench.object_load import Connection, Done, Load, noise
from bench.samples import NotMeasuredError, median
from bench.seaweed import BUCKET, SeaweedCluster
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.groups import leader_of_bucket

KIB, MIB = 1024, 1024 * 1024
SIZES = {"4 KiB": 4 * KIB, "1 MiB": MIB, "256 MiB": 256 * MIB}
CLIENTS = (1, 16)
LEAST = 0.5
AS_FAST = 9
"""Of SeaweedFS in each row, and as much as it in at least nine of the twelve."""

ROUNDS = 3
LARGE_BYTES = 64 * MIB
"""From here on one object is enough to be got again and again."""

ROOM_BYTES = 50 * 1024 * MIB
"""Sixteen clients put 4 GiB at once, which is one round of a minute, and six copies."""


@dataclass(frozen=True, slots=True)
class Store:
    """Where objects are put, and how."""

    address: Callable[[], str]
    prefix: str
    token: str
    pids: tuple[int, ...]


def measure(run: Run) -> None:
    ratios: list[float] = []
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        if "256 MiB" in run.parts and shutil.disk_usage(folder).free < ROOM_BYTES:
            raise NotMeasuredError(f"it takes {ROOM_BYTES >> 30} GiB of the disk")
        ours = stack.enter_context(mesh(folder, 3))
        first = ours.nodes[0]
        token = first.client.post("/v1/tokens", {"name": "bench", "scopes": ["data"], "life_ms": 86_400_000})["token"]
        first.client.call("PUT", f"/v1/buckets/{BUCKET}")
        moment("all nodes to know the bucket", lambda: all(_knows(node.client) for node in ours.nodes))
        pids = tuple(node.pid or 0 for node in ours.nodes)
        mine = Store(lambda: leader_of_bucket(ours, BUCKET).addresses["http"], f"/v1/buckets/{BUCKET}/", token, pids)
        follower = replace(mine, address=lambda: _follower(ours).addresses["http"])
        weed = stack.enter_context(SeaweedCluster(folder / "weed"))
        theirs = Store(lambda: weed.address, f"/{BUCKET}/", "", tuple(process.pid for process in weed.processes))
        for name, size_bytes in SIZES.items():
            if name in run.parts:
                for clients in CLIENTS:
                    ratios += row(run, name, size_bytes, clients, (mine, theirs, follower))
        for who, store in (("ours", mine), ("SeaweedFS", theirs)):
            run.note(f"the largest process of {who} took {max(map(peak_mib, store.pids)):.0f} MiB")
    if len(run.parts) == len(SIZES):
        count = sum(each >= 1 for each in ratios)
        run.figure(Figure("as fast as SeaweedFS", count, "rows", f"of {len(ratios)}", AS_FAST, at_least=True))


def _follower(ours: Cluster) -> Daemon:
    leader = leader_of_bucket(ours, BUCKET)
    return next(node for node in ours.nodes if node is not leader)


def _knows(client: object) -> bool:
    buckets = client.get("/v1/buckets")["buckets"]  # type: ignore[attr-defined]
    return any(bucket["name"] == BUCKET for bucket in buckets)


def row(run: Run, name: str, size_bytes: int, clients: int, stores: tuple[Store, Store, Store]) -> list[float]:
    """One size with so many clients: put, and got again. Returns both ratios.

    Args:
        stores: Ours, theirs, and ours by a node that does not lead.
    """

    def loading(method: str, store: Store) -> Callable[[], Done]:
        prefix = f"{store.prefix}{size_bytes}-"
        count = 0 if method == "PUT" else 1 if size_bytes >= LARGE_BYTES else 64
        seconds = float(run.count)
        return lambda: by_clients(
            Load(store.address(), method, prefix, size_bytes, clients, seconds, count, store.token)
        )

    for store in stores[:2]:
        fill(store, size_bytes)
    ratios = []
    for method in ("PUT", "GET"):
        rounds = 1 if method == "PUT" and size_bytes >= LARGE_BYTES and clients > 1 else ROUNDS
        mine, theirs = alternate(rounds, [loading(method, store) for store in stores[:2]])
        middle = median if rounds > 1 else max
        unit, scale = ("operations/s", 1) if size_bytes < MIB else ("MiB/s", size_bytes / MIB)
        rates = [middle([done.operations * scale / done.seconds for done in side]) for side in (mine, theirs)]
        who = "1 client" if clients == 1 else f"{clients} clients"
        basis = f"median of {rounds}" if rounds > 1 else "one round"
        ratios.append(rates[0] / rates[1])
        peer = Peer("SeaweedFS", rates[1])
        run.figure(Figure(f"{method} {name}, {who}", rates[0], unit, basis, LEAST * rates[1], peer, at_least=True))
        slow = [middle([done.p99_s for done in side]) for side in (mine, theirs)]
        run.figure(Figure(f"p99 of {method} {name}, {who}", slow[0], "s", basis, None, Peer("SeaweedFS", slow[1])))
        if size_bytes < LARGE_BYTES:
            done = loading(method, stores[2])()
            rate = done.operations * scale / done.seconds
            run.figure(Figure(f"{method} {name}, {who}, by a follower", rate, unit, "one round", None, peer))
    return ratios


def fill(store: Store, size_bytes: int) -> None:
    """What GET asks for."""
    load = Load(store.address(), "PUT", "", 0, token=store.token)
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


CLAIM = Claim("files", __doc__ or "", measure, smoke=1, full=5, parts=tuple(SIZES))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
