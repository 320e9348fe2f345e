"""Claim: thousands of flipped bits on the nodes' disks never cause a wrong byte or a missing object.

Three daemons hold files of many sizes in all Raft groups. In each round, one daemon is stopped and 100 bits are flipped
in its log, snapshots, index and chunks. It must restart without manual repair, and every object is then read through it
and verified. `--count` is the number of rounds. No other system is compared.
"""

from __future__ import annotations

import io
import random
import sys
from collections import Counter

from bench.harness import Claim, Figure, Run, main
from bench.meshes import mesh, moment, scratch, unmeasured
from daemon.cluster.quarantine import quarantined_states
from daemon.config.home import Home
from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError
from storage.index.indexes import slot_of
from tests.e2e.bit_flips import rot, start_again
from tests.e2e.cluster import Daemon
from tests.e2e.groups import BUCKETS, found_all, groups_of

NODES, FLIPS = 3, 100
SIZES = (0, 100, 4_000, 70_000, 1_300_000, 3_000_000)
OBJECTS = 60
SEED = 67


def measure(run: Run) -> None:
    rng = random.Random(SEED)
    expected = {f"f{number}": rng.randbytes(SIZES[number % len(SIZES)]) for number in range(OBJECTS)}
    wrong: Counter[str] = Counter()
    told = 0
    with scratch() as folder, mesh(folder, NODES) as ours, unmeasured():
        nodes = ours.nodes
        found_all(nodes[0])
        for key, content in expected.items():
            nodes[0].client.send_file("PUT", place_of(key), io.BytesIO(content))
        moment("three copies", lambda: len({node.client.get("/v1/files")["pieces_here"] for node in nodes}) == 1)
        for number in range(run.count):
            # One that learns anew has no vote yet: were the next one spoilt now, the majority would be lost.
            moment("all vote", lambda: all(map(sees_all_vote, nodes)))
            node = nodes[number % NODES]
            node.destroy()
            expected[f"meanwhile{number % NODES}"] = content = rng.randbytes(4_000)  # it has a change to apply
            other = nodes[(number + 1) % NODES].client
            other.send_file("PUT", place_of(f"meanwhile{number % NODES}"), io.BytesIO(content))
            hit = rot(node.home, rng, FLIPS)
            if said := start_again(node):
                told += 1
                run.note(f"round {number + 1}: {said}")
            moment("all see all", lambda: all(ours.alive(each) == NODES for each in nodes))
            found = Counter(judge(node, key, content) for key, content in expected.items())
            wrong.update(found)
            run.note(f"round {number + 1}: {len(hit)} files were hit; {dict(found)}")
        anew = sum(len(quarantined_states(Home(node.home))) for node in nodes)
    basis = f"{run.count * FLIPS} flipped bits, {run.count} starts, {sum(wrong.values())} objects read"
    run.figure(Figure("objects with a wrong byte", wrong["wrong"], "", basis, target=1, counted=True))
    run.figure(Figure("objects that were not given", wrong["missing"], "", basis, target=1, counted=True))
    run.figure(Figure("starts that asked for a hand", told, "", basis, target=1, counted=True))
    run.figure(Figure("starts that learnt everything anew", anew, "", basis))


def place_of(key: str) -> str:
    """In a bucket of any group."""
    return path_of(BUCKETS[slot_of(key)], key)


def sees_all_vote(node: Daemon) -> bool:
    voters = [node.status()["quorum"]["voters"], *(group["voters"] for group in groups_of(node) if not group["moving"])]
    return [len(each) for each in voters] == [NODES] * (1 + len(BUCKETS))


def judge(node: Daemon, key: str, content: bytes) -> str:
    """What this node gives for an object."""
    try:
        given = b"".join(node.client.content("GET", place_of(key)))
    except FreecloudError:
        return "missing"
    return "right" if given == content else "wrong"


CLAIM = Claim("bit_flips", __doc__ or "", measure, smoke=3, full=100)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
