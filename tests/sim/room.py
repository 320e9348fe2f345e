"""Random schedules on nodes with small and large disks: `python -m tests.sim.room --seeds 200`.

Clients upload to a bucket that needs two copies and to one that allows one, and delete files. Meanwhile other data
takes and frees disk space, messages are lost, and nodes are killed. No deletion may leave an acknowledged chunk with
fewer copies than its bucket requires. Left alone, the nodes must come to rest, and count the chunks that lack copies
correctly. Once all disks have grown, every chunk must have three copies.
"""

from __future__ import annotations

import argparse
import math
import random
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio
import trio.testing

from consensus.layout.change import Holder as Member
from consensus.layout.change import next_layout
from consensus.layout.table import COPIES
from consensus.ledger.ledger_entries import ForPart
from mesh.errors import FreecloudError
from mesh.job import Jobs
from mesh.names import NodeId
from storage.chunks.chunks import BLOCK_BYTES
from storage.chunks.lazy_store import LazyChunkStore
from storage.index.index_entries import FILES, ChangeBucket, MakeBucket
from storage.index.index_rules import PART
from storage.maintenance.eviction import Evictor
from storage.objects.incoming import Upload
from storage.replication.rendezvous import Holder
from storage.replication.room import CopyKind, Room
from tests.sim.file_nodes import CHUNK_BYTES, IDS, FileNode, Life, Shape, World, made_up
from tests.unit.storage.fake_files import FakeKeys, FakeLedger

MIN_COPIES = {"photos": 2, "films": 1}
DISKS = ((32, 32, 320), (32, 320), (32, 32, 32, 320), (32, 32, 320, 320), (32, 48, 64))
"""The capacities of a mesh's nodes, in chunks."""

STEPS = 30
SHAPE = Shape(STEPS, has_guests=False, is_packed=False, turns=1.0)
SETTLE_S = 2 * 3600.0
"""The time that garbage collection may take."""

REST_S = 1300.0


class SmallNode(FileNode):
    """A node whose disk has room for `capacity` chunks."""

    capacity = 0
    _names_at_kill: frozenset[bytes] = frozenset()

    def kill(self, *, has_power: bool) -> None:
        self._names_at_kill = frozenset(self.names())
        super().kill(has_power=has_power)

    def names(self) -> set[bytes]:
        """The index of a killed node is empty until its next start has rebuilt it."""
        return set(self._names_at_kill) if self.life is None else super().names()

    def room_bytes(self) -> int:
        return (self.capacity - len(self._index.entries)) * BLOCK_BYTES

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        world: Any = self._world
        async with trio.open_nursery() as nursery:
            life = Life(world, self.id, self.chunk_store(), nursery)
            life.copies.room = Room(self.room_bytes, lambda: len(self._index.entries) * BLOCK_BYTES)
            life.copies.refused_by = world.refused_by
            evictor = Evictor(
                self.id,
                life.chunk_store,
                life.copies,
                life.files,
                placement=world.placement,
                is_alive=lambda _: True,
                compact=trio.lowlevel.checkpoint,
                jobs=Jobs(),
                note=lambda kind, text: None,
            )
            await nursery.start(life.copies.run)
            self.life = life
            nursery.start_soon(evictor.run)
            task_status.started()
            await life.repair_worker.run()


class SmallWorld(World):
    """The nodes, their files, and the faults that were found."""

    def set_disks(self, capacities: tuple[int, ...]) -> None:
        self.small = {node_id: SmallNode(self, node_id) for node_id in IDS[: len(capacities)]}
        for node, capacity in zip(self.small.values(), capacities, strict=True):
            node.capacity = capacity
        self.nodes, self.servers = {**self.small}, {**self.small}
        self.table = next_layout(None, [Member(each.id, each.capacity, "") for each in self.small.values()], COPIES)
        self.others = tuple(Holder(node_id, "") for node_id in self.small)
        self._places = self._make_places()
        self.files: dict[tuple[str, str], tuple[bytes, list[bytes]]] = {}  # the acknowledged content and its chunks
        self.faults: list[str] = []
        self.writes = 0  # of chunks, including deletions

    def refused_by(self, node_id: NodeId) -> CopyKind | None:
        life = self.small[node_id].life
        return None if life is None else life.copies.room.refused()

    def copies(self) -> Counter[bytes]:
        return Counter(name for node in self.small.values() for name in node.names())

    def check_copies(self, when: str) -> None:
        copies = self.copies()
        for (bucket, key), (_, names) in self.files.items():
            if (fewest := min(copies[name] for name in names)) < MIN_COPIES[bucket]:
                self.faults.append(f"{when}, a chunk of {bucket}/{key} has {fewest} copies")

    def any_life(self) -> Life:
        life = self.rng.choice(self.up()).life
        assert life is not None
        return life

    async def upload(self, life: Life, bucket: str, key: str) -> None:
        content = self.rng.randbytes(CHUNK_BYTES * self.rng.randint(1, 12))

        async def stream() -> AsyncIterator[bytes]:
            yield content

        with suppress(FreecloudError):  # a refused upload promises nothing
            stored = await life.files.put(bucket, key, stream(), Upload("text/plain"), change_s=30.0)
            names = [name async for name in life.files.chunks_of(life.files.bucket(bucket), stored.content)]
            self.files[bucket, key] = content, names
            self.check_copies("after an upload")

    async def step(self, number: int) -> None:
        rng, life = self.rng, self.any_life()
        action, node = rng.random(), rng.choice(list(self.small.values()))
        if action < 0.65:
            life.nursery.start_soon(self.upload, life, rng.choice(list(MIN_COPIES)), f"file{number}")
        elif action < 0.73 and self.files:
            del self.files[place := rng.choice(list(self.files))]
            with suppress(FreecloudError):  # the file may stay, and `needed_names` then lists it
                await life.files.delete(*place, deadline=math.inf)
        elif action < 0.83:
            node.capacity = max(8, node.capacity + rng.randint(-12, 8))
        elif action < 0.93:
            for each in self.small.values():  # all of them start to evict at the same moment
                each.capacity = max(8, each.capacity - 6)
        else:
            node.kill(has_power=rng.random() < 0.5)
            await trio.sleep(rng.uniform(0, 20))
            await self.nursery.start(node.run)
            self.check_copies("after a restart")
        await trio.sleep(rng.choice((0.0, 0.1, 2.0, 30.0)))

    async def needed_names(self) -> set[bytes]:
        files, names = self.any_life().files, set[bytes]()
        for bucket in MIN_COPIES:
            for stored in files.page(bucket, prefix="", delimiter="", after="", limit=1000).objects:
                names.update([name async for name in files.chunks_of(files.bucket(bucket), stored.content)])
        return names

    async def check_rest(self) -> None:
        await trio.sleep(SETTLE_S)
        writes = self.writes
        await trio.sleep(REST_S)
        if self.faults:
            return  # the files may be unreadable
        if self.writes != writes:
            self.faults.append(f"the nodes wrote or deleted {self.writes - writes} chunks while nothing changed")
        copies, most = self.copies(), min(COPIES, len(self.small))
        found = Counter(copies[name] for name in await self.needed_names() if copies[name] < most)
        reports = [node.life.repair_worker.shortfall() for node in self.small.values() if node.life is not None]
        reported = sum(each.one_copy for each in reports), sum(each.two_copies for each in reports)
        # Two handoff nodes both count a chunk that none of its holders has.
        if reported[0] != found[1] or not found[2] <= reported[1] <= 2 * found[2]:
            self.faults.append(f"the nodes report {reported} chunks with one and two copies, but there are {found}")

    async def check_recovery(self) -> None:
        for node in self.small.values():
            node.capacity = 4096
        await trio.sleep(REST_S)
        copies = self.copies()
        if wrong := [name for name in await self.needed_names() if copies[name] != min(COPIES, len(self.small))]:
            self.faults.append(f"with enough room, {len(wrong)} chunks have too few or too many copies")
        for (bucket, key), (content, _) in self.files.items():
            files, read = self.any_life().files, bytearray()

            async def collect(data: Any, read: bytearray = read) -> None:
                read.extend(data)

            await files.read(bucket, files.find(bucket, key), collect)
            if read != content:
                self.faults.append(f"{bucket}/{key} has other content")


@contextmanager
def _watching(world: SmallWorld) -> Iterator[None]:
    """Count the writes, and check the copies after each deletion."""
    put, delete = LazyChunkStore.put, LazyChunkStore.delete

    def counted_put(self: LazyChunkStore, name: bytes, ciphertext: bytes, **how: bool) -> None:
        world.writes += 1
        put(self, name, ciphertext, **how)

    def checked_delete(self: LazyChunkStore, name: bytes, *, generation: int | None = None) -> bool:
        world.writes += 1
        is_deleted = delete(self, name, generation=generation)
        world.check_copies("after a deletion")
        return is_deleted

    with patch.object(LazyChunkStore, "put", counted_put), patch.object(LazyChunkStore, "delete", checked_delete):
        yield


async def _run(seed: int, rng: random.Random, folder: Path) -> list[str]:
    ledger = FakeLedger(folder)
    async with trio.open_nursery() as nursery:
        world = SmallWorld(rng, ledger, FakeKeys(ledger), nursery, SHAPE)
        world.set_disks(DISKS[seed % len(DISKS)])
        for number, (bucket, min_copies) in enumerate(MIN_COPIES.items()):
            await world.keys.make(str(number) * 32, deadline=math.inf)
            settings = ChangeBucket(bucket, min_copies=min_copies, keeps_old_copies=False)
            for change in (MakeBucket(bucket, str(number) * 32), settings):
                await world.ledger.propose(ForPart(PART, FILES.encode(change)), deadline=math.inf)
        with _watching(world):
            for node in world.small.values():
                await nursery.start(node.run)
            for number in range(STEPS):
                await world.step(number)
            world.lost = 0.0
            await world.check_rest()
            if not world.faults:
                await world.check_recovery()
        nursery.cancel_scope.cancel()
    return world.faults[:3]


def run(seed: int) -> list[str]:
    """Run one schedule, and return its first faults."""
    with (
        tempfile.TemporaryDirectory() as folder,
        made_up(seed, SHAPE) as rng,
        patch("storage.maintenance.repair.SCAN_EVERY_S", 600.0),
        patch("storage.replication.room.STEP_BYTES_MIN", 2 * BLOCK_BYTES),
        patch("storage.replication.room.CIPHERTEXT_BYTES_MAX", BLOCK_BYTES),
        patch("storage.maintenance.eviction.name_of", lambda _: b"\x80" * 32),  # so that the nodes do meet
    ):
        return trio.run(_run, seed, rng, Path(folder), clock=trio.testing.MockClock(autojump_threshold=0))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.room", description=__doc__)
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--first", type=int, default=0)
    options = parser.parse_args()
    for seed in range(options.first, options.first + options.seeds):
        print(seed, *(run(seed) or ["ok"]), flush=True)


if __name__ == "__main__":
    main()
