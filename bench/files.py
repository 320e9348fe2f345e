"""Claim: object PUTs and GETs are as fast as SeaweedFS's, and each object is on two disks before it is acknowledged.

Three daemons are compared with a SeaweedFS master, three volume servers and a filer with S3. Both keep three copies on
one machine and one disk. The same clients upload new objects and download them over HTTP. freecloud waits for fsync on
two nodes, SeaweedFS on none. The largest process's memory is also reported. `--count` is the seconds per measurement.

Requests go to SeaweedFS's filer, and to the freecloud node that leads the bucket's Raft group when each round begins,
because SeaweedFS under load starves the idle daemons of CPU for long enough to cause elections. Results for smaller
objects through a follower are reported but not judged. Both systems may serve from memory: 64 objects are read
repeatedly, of which a daemon keeps 48 open, and all clients read the same large one.

The parts that start with "S3" measure the S3 port; see `bench.files_s3`.
"""

from __future__ import annotations

import shutil
import sys
from contextlib import ExitStack
from dataclasses import replace

from bench import files_s3
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.meshes import mesh, moment, scratch
from bench.object_stores import CLIENTS, LARGE_BYTES, MIB, SIZES, Store, fill, follower_of, loading, peak_mib
from bench.samples import NotMeasuredError, median
from bench.seaweed import BUCKET, SeaweedCluster
from tests.e2e.groups import leader_of_bucket

LEAST = 0.5
AS_FAST = 9
"""Of SeaweedFS in each row, and as much as it in at least nine of the twelve."""

ROUNDS = 3
ROOM_BYTES = 50 * 1024 * MIB
"""Sixteen clients put 4 GiB at once, which is one round of a minute, and six copies."""


def measure(run: Run) -> None:
    if any(name in run.parts for name in SIZES):
        measure_native(run)
    files_s3.measure(run)


def measure_native(run: Run) -> None:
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
        follower = replace(mine, address=lambda: follower_of(ours).addresses["http"])
        weed = stack.enter_context(SeaweedCluster(folder / "weed"))
        theirs = Store(lambda: weed.address, f"/{BUCKET}/", "", tuple(process.pid for process in weed.processes))
        for name, size_bytes in SIZES.items():
            if name in run.parts:
                for clients in CLIENTS:
                    ratios += row(run, name, size_bytes, clients, (mine, theirs, follower))
        for who, store in (("ours", mine), ("SeaweedFS", theirs)):
            run.note(f"the largest process of {who} took {max(map(peak_mib, store.pids)):.0f} MiB")
    if all(name in run.parts for name in SIZES):
        count = sum(each >= 1 for each in ratios)
        run.figure(Figure("as fast as SeaweedFS", count, "rows", f"of {len(ratios)}", AS_FAST, at_least=True))


def _knows(client: object) -> bool:
    buckets = client.get("/v1/buckets")["buckets"]  # type: ignore[attr-defined]
    return any(bucket["name"] == BUCKET for bucket in buckets)


def row(run: Run, name: str, size_bytes: int, clients: int, stores: tuple[Store, Store, Store]) -> list[float]:
    """One size with so many clients: put, and got again. Returns both ratios.

    Args:
        stores: Ours, theirs, and ours by a node that does not lead.
    """
    for store in stores[:2]:
        fill(store, size_bytes)
    ratios = []
    for method in ("PUT", "GET"):
        rounds = 1 if method == "PUT" and size_bytes >= LARGE_BYTES and clients > 1 else ROUNDS
        mine, theirs = alternate(
            rounds, [loading(method, store, size_bytes, clients, run.count) for store in stores[:2]]
        )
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
            done = loading(method, stores[2], size_bytes, clients, run.count)()
            rate = done.operations * scale / done.seconds
            run.figure(Figure(f"{method} {name}, {who}, by a follower", rate, unit, "one round", None, peer))
    return ratios


CLAIM = Claim("files", __doc__ or "", measure, smoke=1, full=5, parts=(*SIZES, *files_s3.PARTS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
