"""Random schedules of upload, delete, collect, copy and crash: `python -m tests.sim.collecting --seeds 1000`.

Four nodes keep objects that have pieces in common, some of them for hours on their way; in half of all schedules also
what they were, which is restored and removed for good, and all is sealed anew. They look for missing copies and for
what no object needs as they always do, and at other moments, too; and they are killed at any moment, with and without
their disk's memory of what was not synced. In the long schedules three nodes that are not trusted hold further copies,
and one of them may keep nothing and say it does. Then all is left alone for two hours. Every object that there is must
open, byte for byte; and every piece must be on the nodes that are to hold it, and needed by an object; and who lied is
found.

Most schedules are short: those find more planted bugs in the same time (`collecting_bugs`).

`--seed N` runs one schedule and tells what happens in it.
"""

from __future__ import annotations

import argparse
import gc
import hashlib
import math
import multiprocessing
import os
import random
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

import trio
import trio.testing

from consensus.layout.table import COPIES
from consensus.ledger.ledger_entries import ForPart
from mesh.errors import FreecloudError
from storage.chunks.chunks import ChunkCipher
from storage.index.index_entries import (
    FILES,
    ChangeBucket,
    MakeBucket,
    SetVersioning,
    StoredObject,
    Version,
    Versioning,
)
from storage.index.index_rules import PART, version_name
from storage.objects.incoming import Upload
from storage.objects.objects import Objects
from storage.objects.uploads import LATE_S, UPLOAD_S_MAX
from storage.objects.versions import Versions
from storage.replication.rendezvous import ranked
from tests.saved_progress import KeptLines, code_digest
from tests.sim.file_nodes import CHUNK_BYTES, FileNode, GuestNode, Life, Shape, World, made_up
from tests.unit.storage.fake_files import FakeKeys, FakeLedger

BUCKET, BUCKET_ID = "photos", "0" * 32
KEYS = ("one", "two", "three")
STEPS_MAX = 24
PAUSE_S_MAX = 2700.0
"""Between two steps; two of three have next to none."""

LONG_EVERY = 20
"""Schedules that have all steps, and guests; they take as long as five of the others, which have 3 to 10."""

ALONE_S = 2 * 3600.0
CHANGE_S = 30.0

NICER = 10

CRASHES = 0.1
"""Of all steps."""

KEEP_VERSIONS = 0.5
"""Of all schedules."""

MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None  # the index is not tried here

Say = Callable[[str], None]
Step = Callable[[str, Life], Awaitable[None]]


class Schedule:
    """One seed's."""

    def __init__(self, world: World, say: Say) -> None:
        self._world = world
        self._rng = world.rng
        self._say = say
        self._pieces = [self._rng.randbytes(CHUNK_BYTES) for _ in range(6)]

    async def run(self) -> list[str]:
        """What is wrong in the end."""
        world, rng = self._world, self._rng
        for node in (*world.nodes.values(), *world.guests.values()):
            await world.nursery.start(node.run)
        await world.keys.make(BUCKET_ID, deadline=math.inf)
        await world.ledger.propose(ForPart(PART, FILES.encode(MakeBucket(BUCKET, BUCKET_ID))), deadline=math.inf)
        without_old_copies = ChangeBucket(BUCKET, keeps_old_copies=False)  # they would stay for a week
        await world.ledger.propose(ForPart(PART, FILES.encode(without_old_copies)), deadline=math.inf)
        steps: tuple[Step, ...] = (*[self._upload] * 4, self._delete, self._collect, self._copy)
        if rng.random() < KEEP_VERSIONS:
            await world.ledger.propose(
                ForPart(PART, FILES.encode(SetVersioning(BUCKET, Versioning.ON))), deadline=math.inf
            )
            steps = (*steps, self._delete, self._restore, *[self._remove_version] * 3, self._rekey)
        async with trio.open_nursery() as nursery:
            for _ in range(world.shape.steps):
                await trio.sleep(rng.choice((0.0, 0.1, rng.uniform(0, PAUSE_S_MAX))))
                node, step = rng.choice(list(world.nodes.values())), rng.choice(steps)
                if rng.random() < CRASHES:
                    nursery.start_soon(self._crash, rng.choice((node, rng.choice(list(world.servers.values())))))
                    continue
                nursery.start_soon(self._take, step, node)
        await trio.sleep(LATE_S)
        self._say("left alone")
        world.lost = 0.0
        await trio.sleep(ALONE_S)
        return await self._wrong()

    async def _take(self, step: Step, node: FileNode) -> None:
        """Within the node's life, which may end meanwhile."""
        life, who = node.life, node.id[0]
        if life is None:
            return
        done = trio.Event()

        async def do() -> None:
            try:
                await step(who, life)
            except FreecloudError as error:
                self._say(f"{who} {step.__name__.strip('_')}: {error}")
            finally:
                done.set()

        life.nursery.start_soon(do)
        await done.wait()

    # --- steps ------------------------------------------------------------------------------------------------

    async def _upload(self, who: str, life: Life) -> None:
        key = self._rng.choice(KEYS)
        chosen = [self._rng.randrange(len(self._pieces)) for _ in range(self._rng.choice((1, 1, 2, 5, 12)))]
        pause_s = self._rng.choice((0.0, 0.0, self._rng.uniform(0, 1.1 * UPLOAD_S_MAX / 2 / len(chosen))))
        self._say(f"{who} uploads {key}: {chosen}, {pause_s:.0f} s each")

        async def pieces() -> AsyncIterator[bytes]:
            for number in chosen:
                yield self._pieces[number]
                await trio.sleep(pause_s)

        stored = await life.files.put(BUCKET, key, pieces(), Upload("text/plain"), change_s=CHANGE_S)
        self._say(f"{who} has uploaded {key}: {stored.etag[:8]}")

    async def _delete(self, who: str, life: Life) -> None:
        key = self._rng.choice(KEYS)
        await life.files.delete(BUCKET, key, deadline=trio.current_time() + CHANGE_S)
        self._say(f"{who} has deleted {key}")

    async def _restore(self, who: str, life: Life) -> None:
        """Nothing is uploaded then: what collects has to know that old versions need their pieces."""
        version = self._rng.choice(_versions(life) or [None])
        if version is not None:
            key, name = version.record.key, version_name(version.number)
            await Versions(life.files).restore(BUCKET, key, name, deadline=trio.current_time() + CHANGE_S)
            self._say(f"{who} has restored {key} as of {name}")

    async def _remove_version(self, who: str, life: Life) -> None:
        version = self._rng.choice(_versions(life) or [None])
        if version is not None:
            key, name = version.record.key, version_name(version.number)
            await Versions(life.files).remove(BUCKET, key, name, deadline=trio.current_time() + CHANGE_S)
            self._say(f"{who} has removed {key} as of {name}")

    async def _rekey(self, who: str, life: Life) -> None:
        """As after a node was removed."""
        if self._world.ledger.seals:  # else somebody is at it
            self._world.nursery.start_soon(self._renew, self._world.keys.remove_a_node())
        sealed = 0
        for version in _versions(life):
            if isinstance(version.record, StoredObject):
                sealed += await life.files.reencrypt(BUCKET, version.record, version.number, change_s=CHANGE_S)
        self._say(f"{who} has sealed {sealed} objects anew")

    async def _renew(self, generation: int) -> None:
        await trio.sleep(self._rng.uniform(0, CHANGE_S / 2))
        self._world.keys.renew(generation)

    async def _collect(self, who: str, life: Life) -> None:
        removed = await life.repair_worker.sweep()
        self._say(f"{who} has thrown {removed} pieces away")

    async def _copy(self, who: str, life: Life) -> None:
        missing = await life.repair_worker.repair()
        self._say(f"{who} has looked for copies, {missing} are missing")

    async def _crash(self, node: FileNode | GuestNode) -> None:
        if node.life is None:
            return
        who, has_power = node.id[0], self._rng.random() < 0.5
        self._say(f"{who} is {'killed' if has_power else 'without power'}")
        node.kill(has_power=has_power)
        await trio.sleep(self._rng.choice((1.0, self._rng.uniform(0, PAUSE_S_MAX))))
        await self._world.nursery.start(node.run)
        self._say(f"{who} is back")

    # --- the end ----------------------------------------------------------------------------------------------

    async def _wrong(self) -> list[str]:
        wrong: list[str] = []
        needed: set[bytes] = set()
        life = self._rng.choice(self._world.up()).life
        assert life is not None, "it is up"
        for stored in [each.record for each in _versions(life) if isinstance(each.record, StoredObject)]:
            digest = hashlib.md5(usedforsecurity=False)

            async def emit(piece: bytes, digest: hashlib._Hash = digest) -> None:
                digest.update(piece)

            try:
                needed |= await self._chunks_of(life, stored)
                await life.files.read(BUCKET, stored, emit)
            except FreecloudError as error:
                wrong.append(f"{stored.key} does not open: {error}")
                continue
            if digest.hexdigest() != stored.etag:
                wrong.append(f"{stored.key} is another one")
        names = {node.id: node.names() for node in self._world.nodes.values()}
        for name in sorted(needed.union(*names.values())):
            holders = {node_id for node_id, held in names.items() if name in held}
            if name not in needed:
                wrong.append(f"{name.hex()[:8]} is needed by no object, and still on {len(holders)} nodes")
            elif len(holders) != COPIES:
                wrong.append(f"{name.hex()[:8]} is on {len(holders)} nodes")
        return [*wrong, *self._wrong_on_guests(needed)]

    def _wrong_on_guests(self, needed: set[bytes]) -> Iterator[str]:
        """Each piece is on one of those that can be believed, and whoever lied is not."""
        world = self._world
        guests = world.placement().untrusted
        if not world.guests:
            return
        if world.distrusted - {world.liar}:
            yield "a guest that never lied is not trusted any more"
        if any(ranked(name, guests)[0] == world.liar for name in needed):
            yield "a guest that lies is still believed"
        for guest in guests:
            wanted = {name for name in needed if ranked(name, guests)[0] == guest.node_id}
            held = world.guests[guest.node_id].names()
            if held != wanted and guest.node_id != world.liar:
                yield f"guest {guest.node_id[0]} lacks {len(wanted - held)} pieces, and has {len(held - wanted)} others"

    async def _chunks_of(self, life: Life, stored: StoredObject) -> set[bytes]:
        cipher = ChunkCipher(self._world.keys.open(BUCKET_ID, stored.content.generation))
        return {ref.name async for ref in Objects(life.copies).refs_of(stored.content, cipher)}


def _versions(life: Life) -> list[Version]:
    """Of all objects, as they are now and as they were."""
    with life.files.index(BUCKET) as index:
        bucket = index.bucket(BUCKET)
        assert bucket is not None, "it was made first"
        return index.versions(bucket, limit=10 * STEPS_MAX)


def shape_of(seed: int) -> Shape:
    rng = random.Random(f"shape:{seed}")
    is_long = seed % LONG_EVERY == 0
    steps = STEPS_MAX if is_long else rng.randint(3, 10)
    return Shape(steps, has_guests=is_long, is_packed=rng.random() < 0.5, turns=rng.choice((0.1, 0.1, 0.3, 1.0)))


def run(seed: int, say: Say = lambda text: None) -> list[str]:
    """What is wrong after this seed's schedule."""
    clock = trio.testing.MockClock(autojump_threshold=0)
    shape = shape_of(seed)

    async def play(folder: Path) -> list[str]:
        ledger = FakeLedger(folder)
        async with trio.open_nursery() as nursery:
            world = World(rng, ledger, FakeKeys(ledger), nursery, shape)
            told = await Schedule(world, lambda text: say(f"{trio.current_time():9.1f}  {text}")).run()
            nursery.cancel_scope.cancel()
        return told

    with tempfile.TemporaryDirectory(prefix="fc-collect-", dir=MEMORY) as folder, made_up(seed, shape) as rng:
        return trio.run(play, Path(folder), clock=clock)


def _begin_worker() -> None:
    """It looks for garbage between schedules alone, and gives way to all else."""
    os.nice(NICER)
    gc.disable()
    gc.freeze()


def _run_and_collect(seed: int) -> list[str]:
    try:
        return run(seed)
    except Exception as error:  # a finding like any other, with its seed
        return [repr(error)]
    finally:
        gc.collect()


def run_all(seeds: range, keep: Path) -> tuple[int, int]:
    """How many of these are wrong, and how many this file knew to be right; it is told of the others that are."""
    bad = 0
    with KeptLines(keep, code_digest(["tests/sim/collecting.py"])) as kept:
        right = {line["seed"] for line in kept.lines}
        left = [seed for seed in seeds if seed not in right]
        with multiprocessing.get_context("forkserver").Pool(None, _begin_worker) as pool:
            for seed, wrong in zip(left, pool.imap(_run_and_collect, left, chunksize=20), strict=True):
                if wrong:
                    bad += 1
                    print(f"WRONG seed {seed}: {'; '.join(wrong)}", flush=True)
                else:
                    kept.add({"seed": seed})
    return bad, len(seeds) - len(left)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.collecting", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--seed", type=int, help="one schedule, told step by step")
    parser.add_argument("--keep", type=Path, help="note each seed in this file, and go on from what is in it")
    options = parser.parse_args()
    if options.seed is not None:
        wrong = run(options.seed, partial(print, flush=True))
        print("\n".join(wrong) or "nothing is wrong")
        return 1 if wrong else 0
    began = time.monotonic()
    seeds = range(options.first, options.first + options.seeds)
    with tempfile.TemporaryDirectory() as folder:
        bad, known = run_all(seeds, options.keep or Path(folder, "kept"))
    before = f" ({known} of them were run before, by the same code)" if known else ""
    print(f"{len(seeds)} schedules{before}, {bad} of them wrong, {time.monotonic() - began:.0f} s")
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
