"""The S3 parts of `bench.files`: a comparison with SeaweedFS and Garage, and the memory use of a multipart upload.

Each store has three nodes and three copies on this machine. One client signs every request with Signature V4 and an
unsigned payload, and all three stores verify it. freecloud is accessed through a follower of the bucket's Raft group,
and syncs two copies before it responds; by default the other two sync none. Each size starts with empty stores.
"""

from __future__ import annotations

import io
import secrets
import shutil
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from bench.garage import garage_cluster
from bench.harness import Figure, Peer, Run, alternate
from bench.meshes import mesh, scratch
from bench.object_load import noise
from bench.object_stores import CLIENTS, LARGE_BYTES, MIB, SIZES, Store, fill, follower_of, loading, peak_mib
from bench.samples import NotMeasuredError, median
from bench.seaweed import BUCKET, SeaweedCluster
from tests.e2e.s3 import create_key, s3_client

MULTIPART = "S3 multipart"
PARTS = (*(f"S3 {name}" for name in SIZES), MULTIPART)
ROUNDS = 3
LARGE_CLIENTS = (1, 4)
"""Sixteen uploads of 256 MiB would need 36 GiB for a single round of the three stores."""

MULTIPART_MIB = 5 * 1024
DAEMON_MB_MAX = 200
ROOM_BYTES = 40 * 1024 * MIB


def measure(run: Run) -> None:
    ratios: list[float] = []
    for name, size_bytes in SIZES.items():
        if f"S3 {name}" in run.parts:
            with ExitStack() as stack:
                folder = stack.enter_context(scratch())
                if size_bytes >= LARGE_BYTES and shutil.disk_usage(folder).free < ROOM_BYTES:
                    raise NotMeasuredError(f"it takes {ROOM_BYTES >> 30} GiB of the disk")
                stores = _start(stack, folder)
                for store in stores:
                    fill(store, size_bytes)
                for clients in LARGE_CLIENTS if size_bytes >= LARGE_BYTES else CLIENTS:
                    ratios += [_row(run, method, name, clients, stores) for method in ("PUT", "GET")]
    if len(ratios) == 4 * len(SIZES):
        count, most = sum(each >= 1 for each in ratios), len(ratios) // 2 + 1
        run.figure(Figure("S3 as fast as SeaweedFS", count, "rows", f"of {len(ratios)}", most, at_least=True))
    if MULTIPART in run.parts:
        _multipart(run, MULTIPART_MIB if run.count > 1 else 256)


def _start(stack: ExitStack, folder: Path) -> list[Store]:
    ours = stack.enter_context(mesh(folder, 3))
    made = create_key(ours.nodes[0], BUCKET)
    pids, key = tuple(node.pid or 0 for node in ours.nodes), f"{made['access_key_id']}:{made['secret_access_key']}"
    mine = Store(lambda: follower_of(ours).addresses["s3"], f"/{BUCKET}/", "", pids, key)
    key = f"GK{secrets.token_hex(12)}:{secrets.token_hex(32)}"
    weed = stack.enter_context(SeaweedCluster(folder / "weed", key))
    seaweed = Store(lambda: weed.address, f"/{BUCKET}/", "", (), key)
    return [mine, seaweed, stack.enter_context(garage_cluster(folder / "garage", key))]


def _row(run: Run, method: str, name: str, clients: int, stores: list[Store]) -> float:
    """Report one row beside both peers, and return its ratio to SeaweedFS."""
    size_bytes = SIZES[name]
    sides = alternate(ROUNDS, [loading(method, store, size_bytes, clients, run.count) for store in stores])
    unit, scale = ("operations/s", 1) if size_bytes < MIB else ("MiB/s", size_bytes / MIB)
    ours, seaweed, garage = (median([done.operations * scale / done.seconds for done in side]) for side in sides)
    title = f"S3 {method} {name}, {clients} client{'s' * (clients > 1)}"
    for peer in (Peer("SeaweedFS", seaweed), Peer("Garage", garage)):
        run.figure(Figure(title, ours, unit, f"median of {ROUNDS}", None, peer))
    return ours / seaweed


class _Noise(io.RawIOBase):
    """A stream in which every MiB differs, and that takes no disk space."""

    def __init__(self, size_mib: int) -> None:
        self._block, self._size_bytes, self._at = noise(MIB), size_mib * MIB, 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        number, offset = divmod(self._at, MIB)
        count = min(len(buffer), MIB - offset, self._size_bytes - self._at)
        self._block[:8] = number.to_bytes(8, "big")
        buffer[:count] = self._block[offset : offset + count]
        self._at += count
        return count


def _multipart(run: Run, size_mib: int) -> None:
    """Upload with boto3's default settings: parts of 8 MiB, ten at a time."""
    with scratch() as folder, mesh(folder, 3) as ours:
        key = create_key(ours.nodes[0], BUCKET)
        client, began = s3_client(follower_of(ours), key), time.perf_counter()
        client.upload_fileobj(io.BufferedReader(_Noise(size_mib)), BUCKET, "large")
        took_s = time.perf_counter() - began
        peak_mb = max(peak_mib(node.pid or 0) for node in ours.nodes) * MIB / 1e6
        last = client.get_object(Bucket=BUCKET, Key="large", Range=f"bytes=-{MIB}")["Body"].read()
        if int.from_bytes(last[:8], "big") != size_mib - 1:
            raise NotMeasuredError("the object does not end with the last MiB that was sent")
    basis = f"one upload of {size_mib} MiB"
    run.figure(Figure("peak RSS of a daemon during a multipart upload", peak_mb, "MB", basis, DAEMON_MB_MAX))
    run.note(f"the multipart upload ran at {size_mib / took_s:.0f} MiB/s")
