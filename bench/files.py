"""PUT and GET through the S3 port, beside Garage.

Each store has three nodes and three copies on this machine. One client signs every request with Signature V4 and an
unsigned payload, and both stores verify it. freecloud is accessed through a follower of the bucket's Raft group, and
syncs two copies before it responds; by default Garage syncs none. `--count` is the seconds of each round.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Sequence
from itertools import product

from bench.garage import garage_cluster
from bench.harness import Claim, Run, alternate, main
from bench.meshes import mesh, scratch
from bench.object_stores import BUCKET, CLIENTS, MIB, SIZES, Store, fill, follower_of, loading
from tests.e2e.s3 import create_key

ROUNDS = 3


def measure(run: Run) -> None:
    garage_key = f"GK{secrets.token_hex(12)}:{secrets.token_hex(32)}"
    with scratch() as folder, mesh(folder, 3) as ours, garage_cluster(folder / "garage", garage_key) as garage:
        made = create_key(ours.nodes[0], BUCKET)
        key = f"{made['access_key_id']}:{made['secret_access_key']}"
        stores = Store(lambda: follower_of(ours).addresses["s3"], f"/{BUCKET}/", key), garage
        for name in run.parts:
            for store in stores:
                fill(store, SIZES[name])
            for clients, method in product(CLIENTS, ("PUT", "GET")):
                _compare(run, method, name, clients, stores)


def _compare(run: Run, method: str, name: str, clients: int, stores: Sequence[Store]) -> None:
    size_bytes, title = SIZES[name], f"{method} {name}, {clients} client{'s' * (clients > 1)}"
    run.note(title)
    sides = alternate(ROUNDS, [loading(method, store, size_bytes, clients, run.count) for store in stores])
    unit, scale = ("a second", 1) if size_bytes < MIB else ("MiB/s", size_bytes / MIB)
    ours, garage = ([done.operations * scale / done.seconds for done in side] for side in sides)
    run.medians(title, ours, unit=unit, peer=("Garage", garage))


CLAIM = Claim("files", __doc__ or "", measure, smoke=1, full=5, parts=tuple(SIZES))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
