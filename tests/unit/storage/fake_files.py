"""`Files` on a real index that applies at once, with objects in memory: for what is said of files, not how they lie."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Container
from contextlib import asynccontextmanager
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio

from consensus.ledger.ledger_entries import ForPart
from consensus.ledger.ledger_facts import Context
from consensus.ledger.watchers import LedgerChanged, Watchers
from consensus.proposals.outcomes import Committed, committed
from consensus.proposals.proposer import Decided
from consensus.raft.messages import Configuration
from mesh.errors import ConflictError, DamagedError, FreecloudError, MissingError
from mesh.names import NodeId
from storage.chunks.chunks import ChunkCipher
from storage.index.index_entries import Content
from storage.index.index_tables import open_index
from storage.index.indexes import Indexes
from storage.objects.bucket_keys import BucketKey
from storage.objects.objects import Written
from storage.objects.service import Files
from storage.objects.uploads import Uploads


class FakeLedger:
    """The ledger and the one group of all buckets. `fails` is raised after an entry is applied, as a lost answer."""

    def __init__(self, folder: Path) -> None:
        self.seals = 1  # the generation of the data key; 0: another one is due
        self.is_leader = True
        self.watchers = Watchers()
        self.index = open_index(folder, bytes(32))
        self.applied = 0
        self.slept_s = 0.0
        self.passed_ms = 0  # by the leader's clock, beside a millisecond an entry
        self.fails: FreecloudError | None = None
        self.stale: FreecloudError | None = None  # no leader says how new this copy has to be
        self.leader: str | None = "somebody"
        self.part: Any = self.index  # this node's copy, which a test may replace by one that is behind
        self.slot = 1
        self.node_id, self.voters = "a", "ab"  # each letter is a node
        self.unapplied = 0  # entries at the end of this node's log
        self.group = self
        self.state: Any = SimpleNamespace(
            mesh=SimpleNamespace(epoch=1, unlisted_links_ms=0),
            directory=SimpleNamespace(groups={}),
            newest_key=lambda purpose: None,
            tokens={},
            members={},
        )

    async def propose(self, entry: ForPart, *, deadline: float) -> Committed:
        self.applied += 1
        context = Context(self.applied, 1, 1_000_000 + self.passed_ms + self.applied, NodeId("a" * 52))
        if entry.key_generation not in (0, self.seals):
            raise ConflictError("this was sealed under an old key", code="key.old")
        result = self.index.run(entry.payload, context)
        if self.fails is not None:
            raise self.fails
        return committed(Decided(self.applied, result), lambda: "")

    def has_lost_quorum(self) -> bool:
        return False

    def quorum(self) -> Any:
        return SimpleNamespace(has_leader=True, reached=(), needed=1)

    def status(self) -> Any:
        configuration = Configuration(frozenset(map(NodeId, self.voters)), frozenset(), frozenset())
        return SimpleNamespace(configuration=configuration, applied=0, last_index=self.unapplied)

    def age(self) -> float:
        return 0.0

    def has_lease(self) -> bool:
        return False

    async def read_barrier(self, *, deadline: float) -> int:
        if self.stale is not None:
            await trio.sleep_until(deadline)
            raise self.stale
        return self.applied

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[trio.MemoryReceiveChannel[LedgerChanged]]:
        with self.watchers.watch() as changes:
            yield changes


class OneGroup(dict[int, Any]):
    """Gives the same group for every slot, and lists it once."""

    def get(self, slot: int, default: Any = None) -> Any:
        return self[1]


class FakeGroups:
    def __init__(self, group: Any) -> None:
        self.hosted = OneGroup({1: group})

    def note_used(self, slot: int) -> None:
        """Do nothing, because the index is never closed."""

    async def open(self, slot: int, *, deadline: float) -> Any:
        return self.hosted[1]

    async def read_barriers(self, *, deadline: float) -> dict[int, FreecloudError]:
        return {}  # the caller's barrier on the ledger has covered this group

    async def retire_keys(self, hosted: Any, *, deadline: float) -> float:
        return inf  # `FakeLedger.propose` refuses all keys but the newest


def fake_indexes(ledger: Any) -> Indexes:
    groups: Any = FakeGroups(ledger)
    return Indexes(ledger, groups)


class FakeKeys:
    """Each bucket's generations, the newest first; a key is made of the bucket's id and the generation."""

    def __init__(self, ledger: FakeLedger) -> None:
        self._ledger = ledger
        self.known: dict[str, list[int]] = {}

    async def make(self, bucket_id: str, *, deadline: float) -> None:
        self.known[bucket_id] = [self._ledger.seals]

    def newest(self, bucket_id: str) -> BucketKey | None:
        newest = self.generations(bucket_id)[0]
        return BucketKey(newest, self.open(bucket_id, newest)) if newest == self._ledger.seals else None

    def open(self, bucket_id: str, generation: int) -> bytes:
        if generation not in self.generations(bucket_id):
            raise MissingError("no such key")
        return b"%b%04d" % (bucket_id[:28].encode(), generation)

    def generations(self, bucket_id: str) -> tuple[int, ...]:
        if bucket_id not in self.known:
            raise MissingError("no such key")
        return tuple(self.known[bucket_id])

    async def forget(self, bucket_id: str, generations: Container[int], *, deadline: float) -> None:
        newest, *older = self.known[bucket_id]
        self.known[bucket_id] = [newest, *(each for each in older if each not in generations)]

    async def drop(self, bucket_id: str, *, deadline: float) -> None:
        self.known.pop(bucket_id, None)

    def remove_a_node(self) -> int:
        """It knew all keys: from now on the last one seals nothing. Returns the number of the next one."""
        last, self._ledger.seals = self._ledger.seals, 0
        return last + 1

    def renew(self, generation: int) -> None:
        """What the leader does then."""
        self._ledger.seals = generation
        for generations in self.known.values():
            generations.insert(0, generation)
        self._ledger.watchers.notify(LedgerChanged(self._ledger.applied))


class FakeObjects:
    """Keeps bytes by a name of their own, each with the tag that its key gives them."""

    def __init__(self) -> None:
        self.kept: dict[bytes, bytes] = {}
        self.tags: dict[bytes, bytes] = {}

    async def write(
        self, pieces: AsyncIterable[bytes], cipher: ChunkCipher, *, size_bytes: int = 0, min_copies: int = 2
    ) -> Written:
        content = b"".join([piece async for piece in pieces])
        name = b"%072d" % len(self.kept)
        self.kept[name], self.tags[name] = content, cipher.tag_of(content)
        return Written(Content(len(content), 0, name), f"tag{len(self.kept)}")

    async def rewrite(
        self, content: Content, old: ChunkCipher, new: ChunkCipher, *, pause_factor: float, min_copies: int
    ) -> Written:
        plain = self.kept[content.refs]
        if self.tags[content.refs] != old.tag_of(plain):
            raise DamagedError("it does not open")

        async def again() -> AsyncIterator[bytes]:
            yield plain

        return await self.write(again(), new)

    async def read(
        self,
        content: Content,
        cipher: ChunkCipher,
        emit: Callable[[bytes], Awaitable[None]],
        *,
        first: int = 0,
        end: int | None = None,
    ) -> None:
        if self.tags[content.refs] != cipher.tag_of(self.kept[content.refs]):
            raise DamagedError("it does not open")
        if piece := self.kept[content.refs][first:end]:
            await emit(piece)


class ChunkedFiles(Files):
    """Behaves as if the index had no room for inline objects, so that a few bytes make a chunk."""

    async def has_inline_room(self, bucket_name: str) -> bool:
        return False


def fake_files(folder: Path, objects: Any = None, *, inline: bool = False) -> tuple[Files, FakeLedger, FakeKeys]:
    """The index lies in a folder within this one; objects in memory, unless others are given."""
    ledger = FakeLedger(folder / "index")
    keys = FakeKeys(ledger)
    told: Any = ledger
    kept: Any = objects or FakeObjects()
    uploads = lone_uploads(lambda: ledger.slept_s)
    kind = Files if inline else ChunkedFiles
    return kind(told, fake_indexes(told), keys, kept, uploads, boottime=lambda: ledger.slept_s), ledger, keys


def lone_uploads(boottime: Callable[[], float] = trio.current_time) -> Uploads:
    """Of a node that is alone, and asks nobody."""
    nobody: Any = SimpleNamespace(register=lambda method, handler: None)
    return Uploads(nobody, nobody, members=list, boottime=boottime)
