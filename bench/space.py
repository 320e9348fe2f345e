"""Claim: stored files, even small ones, take little more disk space than their contents.

Three daemons store three copies of incompressible objects. The disk usage of their chunk folders is compared with three
times the objects' size, and so is SeaweedFS's. `--count` is the MiB stored for each object size.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import mesh, moment, scratch
from bench.object_load import Connection, Load
from bench.samples import NotMeasuredError
from bench.seaweed import BUCKET, SeaweedCluster
from daemon.config.home import Home
from tests.e2e.cluster import Daemon

KIB, MIB = 1024, 1024 * 1024
COPIES = 3
TARGETS = {"64 KiB": (64 * KIB, 10.0), "1 MiB": (MIB, 1.0)}
"""Percent beyond the copies."""


def measure(run: Run) -> None:
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        ours = stack.enter_context(mesh(folder, COPIES))
        first = ours.nodes[0]
        token = first.client.post("/v1/tokens", {"name": "bench", "scopes": ["data"], "life_ms": 86_400_000})["token"]
        first.client.call("PUT", f"/v1/buckets/{BUCKET}")
        weed = stack.enter_context(SeaweedCluster(folder / "weed"))
        mine = Connection(Load(first.addresses["http"], "PUT", "", 0, token=token))
        theirs = Connection(Load(weed.address, "PUT", "", 0))
        homes = [Home(node.home).chunks for node in ours.nodes]
        put = 1  # so that what is there from the first object on is counted for none
        put_all(mine, f"/v1/buckets/{BUCKET}/first", 64 * KIB, put)
        for name, (size_bytes, target) in TARGETS.items():
            count = run.count * MIB // size_bytes
            before = used_bytes(homes), used_bytes([folder / "weed"])
            put_all(mine, f"/v1/buckets/{BUCKET}/{size_bytes}", size_bytes, count)
            put_all(theirs, f"/{BUCKET}/{size_bytes}", size_bytes, count)
            put += count
            moment("all copies", lambda put=put: all(pieces(node) >= put for node in ours.nodes))
            after = used_bytes(homes), used_bytes([folder / "weed"])
            more = [
                100 * ((end - begin) / (COPIES * count * size_bytes) - 1)
                for begin, end in zip(before, after, strict=True)
            ]
            peer = Peer("SeaweedFS", more[1])
            run.figure(Figure(f"beyond the copies of {name}", more[0], "%", f"{count} objects", target, peer))


def put_all(connection: Connection, prefix: str, size_bytes: int, count: int) -> None:
    for number in range(count):
        if connection.ask("PUT", f"{prefix}-{number}", os.urandom(size_bytes)) not in (200, 201):
            raise NotMeasuredError(f"{prefix}-{number} was not taken")


def pieces(node: Daemon) -> int:
    """Chunks on its disk."""
    return int(node.client.get("/v1/files")["pieces_here"])


def used_bytes(folders: Sequence[Path]) -> int:
    """What the files there take on the disk, once all has been written."""
    os.sync()
    return sum(path.stat().st_blocks * 512 for folder in folders for path in folder.rglob("*") if path.is_file())


CLAIM = Claim("space", __doc__ or "", measure, smoke=16, full=128, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
