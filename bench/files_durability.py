"""Claim: killing any node during uploads, overwrites and deletes never loses or corrupts an acknowledged write.

Five daemons garbage-collect unreferenced data within seconds. Two clients write their own keys through any node and
record the results. Three more put (also conditionally), delete, read and list a few shared objects. The daemons are
killed in turn with kill -9 at random times, and restarted. At the end, every node must return every object as recorded,
and the shared objects' history must be linearizable. `--count` is the number of kills. No other system is compared.
"""

from __future__ import annotations

import random
import sys
from contextlib import ExitStack

from bench.harness import Claim, Figure, Run, main
from bench.meshes import moment, scratch, unmeasured
from tests.e2e import contending_clients
from tests.e2e.cluster import cluster
from tests.e2e.file_clients import BUCKETS, Filer, kill_in_the_middle
from tests.e2e.partitions import agree

NODES, FILERS, RIVALS = 5, 2, 3
SEED = 67
TELL_EVERY = 10


def measure(run: Run) -> None:
    rng = random.Random(SEED)
    books = contending_clients.Books()
    with scratch() as folder, unmeasured(), cluster(folder / "mesh") as ours:
        ours.environment = contending_clients.HASTY
        nodes = ours.start(NODES)
        for bucket in (*BUCKETS, contending_clients.BUCKET):
            nodes[0].client.call("PUT", f"/v1/buckets/{bucket}")
        with ExitStack() as stack:
            for number in range(RIVALS):
                stack.enter_context(contending_clients.Rival(number, nodes, books))
            filers = [stack.enter_context(Filer(number, nodes)) for number in range(FILERS)]
            for number in range(1, run.count + 1):
                kill_in_the_middle(rng.choice(nodes), filers)
                if number % TELL_EVERY == 0:
                    run.note(f"{number} kills, {sum(filer.changes for filer in filers)} changes answered")
        moment("all to agree", lambda: agree(nodes))  # type: ignore[arg-type]  # each is asked by its API alone
        wrong = [what for filer in filers for what in filer.wrong(nodes)]
        strange, collected = books.wrong(nodes), contending_clients.collected(nodes)
    for each in (*wrong, *strange):
        run.note(each)
    basis = f"{run.count} kills"
    run.figure(Figure("objects that are not what was answered", len(wrong), "", basis, target=1, counted=True))
    run.figure(Figure("keys whose history is not linearizable", len(strange), "", basis, target=1, counted=True))
    for what, count in {
        "changes answered": sum(filer.changes for filer in filers) + books.answered("write"),
        "of these on a condition": books.answered("write", on_condition=True),
        "listings": books.listings,
        "pieces thrown away": collected,
    }.items():
        run.figure(Figure(what, count, "", basis))


CLAIM = Claim("files_durability", __doc__ or "", measure, smoke=3, full=200)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
