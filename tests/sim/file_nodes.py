"""Nodes that keep files, in one process and on one clock: the product's storage on disks and links that are made up.

Unlike the machines of `tests.sim.simulation`, storage is written as tasks, so this runs in trio: with a clock that
jumps, with what threads do done at once, and with an order of tasks that the seed decides.
"""

from __future__ import annotations

import math
import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio
from trio._core import _run as trio_scheduler

from consensus.layout.change import Holder as Member
from consensus.layout.change import next_layout
from consensus.layout.table import COPIES, Layout
from consensus.ledger.ledger_entries import ForPart
from consensus.proposals.outcomes import Committed
from mesh.errors import DeadlineError, FreecloudError, OutcomeUnknown, UnreachableError
from mesh.job import Jobs
from mesh.loop.future import OneShotFuture
from mesh.names import NodeId
from mesh.rpc.server import Caller, Method
from storage.chunks.chunk_store import PACKED, PACKED_BYTES_MAX, ChunkStore
from storage.chunks.lazy_store import LazyChunkStore
from storage.chunks.packed_segments import PackedSegments
from storage.maintenance.repair import SWEEP_EVERY_S, RepairWorker
from storage.maintenance.untrusted_copies import UntrustedCopies
from storage.objects.objects import Objects
from storage.objects.uploads import LATE_S, Uploads
from storage.replication.placement import ChunkPlacement
from storage.replication.rendezvous import Holder
from storage.replication.replicator import ChunkReplicator
from storage.replication.throttle import Throttle
from storage.replication.untrusted_store import UntrustedStore
from tests.e2e.dishonest_node import Liar
from tests.unit.storage.fake_files import ChunkedFiles, FakeKeys, FakeLedger, fake_indexes
from tests.unit.storage.memory_folders import MemoryFolders, MemoryIndex

CHUNK_BYTES = 256
INLINE_REFS_MAX = 3
LIST_REFS = 3
"""Small, so that an object of a KiB is a large one, with lists of lists."""

SEGMENT_BYTES = 64 * 1024

LATENCY_S = 0.05
LOST = 0.02
"""Of all questions, and of all answers."""

IDS = tuple(NodeId(name * 52) for name in "abcd")
GUESTS = tuple(NodeId(name * 52) for name in "ghi")

LIARS = 0.5
"""Of all schedules have one: the last of the guests."""

Handler = Callable[[Caller, Any], Awaitable[Any]]


class _ThreadAtOnce:
    """`DedicatedThread`, whose work is done before anybody can ask for it."""

    def __init__(self, name: str) -> None:
        self._done = trio.Event()
        self._result: Any = None

    async def __aenter__(self) -> _ThreadAtOnce:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    def start(self, do: Callable[[], Any]) -> None:
        self._result = do()
        self._done.set()

    async def wait_result(self) -> Any:
        await self._done.wait()
        self._done = trio.Event()
        return self._result


@dataclass(frozen=True, slots=True)
class Shape:
    """What a seed decides before its schedule begins."""

    steps: int
    has_guests: bool
    is_packed: bool  # else each chunk has a file, and its last copy is not synced at once
    turns: float  # the share of calls and of threads' works that let other tasks go first; all do in a daemon


@contextmanager
def made_up(seed: int, shape: Shape) -> Iterator[random.Random]:
    """Small chunks, no threads, and one order of all tasks for each seed."""
    rng = random.Random(seed)

    async def at_once(do: Callable[..., Any], *told: Any, **_: object) -> Any:
        if rng.random() < shape.turns:
            await trio.lowlevel.cancel_shielded_checkpoint()
        await trio.lowlevel.checkpoint_if_cancelled()
        return do(*told)

    with ExitStack() as stack:
        for module, name, value in (
            ("storage.chunks.chunks", "CHUNK_BYTES", CHUNK_BYTES),
            ("storage.index.content", "CHUNK_BYTES", CHUNK_BYTES),
            ("storage.index.content", "LIST_REFS", LIST_REFS),
            ("storage.objects.objects", "LIST_REFS", LIST_REFS),
            ("storage.objects.objects", "INLINE_REFS_MAX", INLINE_REFS_MAX),
            ("storage.chunks.chunk_writer", "DedicatedThread", _ThreadAtOnce),
            ("storage.maintenance.repair", "SCAN_EVERY_S", SWEEP_EVERY_S),  # a third of the work, and of the time
            ("trio.to_thread", "run_sync", at_once),
            ("storage.chunks.chunk_writer", "PACKED_BYTES_MAX", PACKED_BYTES_MAX if shape.is_packed else 0),
            ("trio._core._run", "_ALLOW_DETERMINISTIC_SCHEDULING", True),
        ):
            stack.enter_context(patch(f"{module}.{name}", value))
        trio_scheduler._r.seed(seed)
        yield rng


@cache
def _table() -> Layout:
    """It takes longer than many schedules."""
    return next_layout(None, [Member(node_id, 1000, "") for node_id in IDS], COPIES)


@dataclass
class World:
    """What the nodes share: what they agreed on, and what lies between them."""

    rng: random.Random
    ledger: FakeLedger
    keys: FakeKeys
    nursery: trio.Nursery
    shape: Shape

    def __post_init__(self) -> None:
        self.lost = LOST
        self.table = _table()
        self.others = tuple(Holder(node_id, "") for node_id in IDS)
        self.nodes = {node_id: FileNode(self, node_id) for node_id in IDS}
        self.guests = {node_id: GuestNode(self, node_id) for node_id in GUESTS if self.shape.has_guests}
        self.servers: dict[NodeId, FileNode | GuestNode] = {**self.nodes, **self.guests}
        self.liar = GUESTS[-1] if self.guests and self.rng.random() < LIARS else None
        self.distrusted: set[NodeId] = set()
        self._places = self._make_places()

    def placement(self) -> ChunkPlacement:
        return self._places

    def _make_places(self) -> ChunkPlacement:
        guests = tuple(Holder(node_id, "") for node_id in self.guests if node_id not in self.distrusted)
        return ChunkPlacement(self.table, self.others, guests)

    async def travel(self) -> None:
        """The way of a message."""
        if self.rng.random() < self.shape.turns:
            await trio.sleep(self.rng.uniform(0, LATENCY_S))
        else:
            await trio.lowlevel.checkpoint_if_cancelled()

    async def distrust(self, guest: NodeId) -> None:
        await trio.sleep(self.rng.uniform(0, LATENCY_S))
        self.distrusted.add(guest)
        self._places = self._make_places()

    def up(self) -> list[FileNode]:
        return [node for node in self.nodes.values() if node.life is not None]


class _Ledger:
    """One node's way to what is agreed on; an answer may be lost, and a change may arrive late or never."""

    leader = "somebody"

    def __init__(self, world: World) -> None:
        self._world = world
        self.state, self.part, self.slot = world.ledger.state, world.ledger.part, world.ledger.slot
        self.watch = world.ledger.watch

    def has_lease(self) -> bool:
        return False

    async def read_barrier(self, *, deadline: float) -> int:
        await self._world.travel()
        return await self._world.ledger.read_barrier(deadline=deadline)

    async def propose(self, entry: ForPart, *, deadline: float) -> Committed:
        world = self._world
        fate = world.rng.random()
        try:
            await trio.sleep(world.rng.uniform(0, LATENCY_S))
            if fate < 0.9:
                return await world.ledger.propose(entry, deadline=deadline)
        except trio.Cancelled:
            if fate < 0.5:
                world.nursery.start_soon(self._arrive, entry)
            raise
        if fate < 0.97:
            world.nursery.start_soon(self._arrive, entry)
        raise OutcomeUnknown("the answer was lost")

    async def _arrive(self, entry: ForPart) -> None:
        await trio.sleep(self._world.rng.choice((0.0, self._world.rng.uniform(0, LATE_S - 1))))
        with suppress(FreecloudError):  # nobody waits for it
            await self._world.ledger.propose(entry, deadline=math.inf)


class _Peers:
    """The links of one start of a node: short delays, and now and then an answer that is lost."""

    def __init__(self, world: World, me: NodeId) -> None:
        self._world = world
        self._me = me

    def rtt_s(self, node_id: NodeId) -> float:
        return 0.0

    def transport_of(self, node_id: NodeId) -> None:
        return None

    async def call(self, node_id: NodeId, method: Method[Any, Any], request: Any, *, deadline: float) -> Any:
        rng = self._world.rng
        await self._world.travel()
        life = self._world.servers[node_id].life
        if life is None or rng.random() < self._world.lost:
            raise UnreachableError(f"{node_id[0]} does not answer")
        answer = OneShotFuture[Any]()
        life.nursery.start_soon(life.answer, method, Caller(self._me, deadline), request, answer)
        result = await answer.wait()  # one always comes, from who is killed as well
        if trio.current_time() > deadline:
            raise DeadlineError("no answer came in time")
        if isinstance(result, FreecloudError):
            raise result
        if rng.random() < self._world.lost:
            raise UnreachableError("the link broke")
        return result


class _Server:
    """What one start of a node answers."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self._handlers: dict[str, Handler] = {}

    def register(self, method: Method[Any, Any], handler: Handler) -> None:
        self._handlers[method.name] = handler

    async def answer(self, method: Method[Any, Any], caller: Caller, request: Any, answer: OneShotFuture[Any]) -> None:
        result: Any = UnreachableError("it was killed")
        try:
            result = await self._handlers[method.name](caller, request)
        except FreecloudError as error:
            result = error
        finally:
            answer.set_result(result)


class Life(_Server):
    """One start of a node: what is in its memory."""

    def __init__(self, world: World, me: NodeId, chunk_store: LazyChunkStore, nursery: trio.Nursery) -> None:
        super().__init__(nursery)
        self.chunk_store = chunk_store
        peers: Any = _Peers(world, me)
        server: Any = self
        ledger: Any = _Ledger(world)
        members = list(world.nodes)

        async def refresh(deadline: float) -> None:
            await ledger.read_barrier(deadline=deadline)

        self.copies = ChunkReplicator(
            me,
            chunk_store,
            peers,
            server,
            placement=world.placement,
            refresh=refresh,
            is_alive=lambda _: True,
            check_copy=lambda: None,
        )
        self.uploads = Uploads(peers, server, members=lambda: members, boottime=trio.current_time)
        self.files = ChunkedFiles(
            ledger, fake_indexes(ledger), world.keys, Objects(self.copies), self.uploads, boottime=trio.current_time
        )
        self.repair_worker = RepairWorker(
            me,
            chunk_store,
            self.copies,
            self.files,
            self.uploads,
            ledger,
            placement=world.placement,
            wait=trio.sleep_until,
            throttle=Throttle(),
            jobs=Jobs(),
            note=lambda kind, text: None,
        )
        self.guest_copies = UntrustedCopies(
            me,
            chunk_store,
            peers,
            self.repair_worker,
            placement=world.placement,
            is_alive=lambda _: True,
            distrust=world.distrust,
            every_s=SWEEP_EVERY_S,
            wait=trio.sleep_until,
            jobs=Jobs(),
            note=lambda kind, text: None,
            rng=world.rng,
        )


class _Node[ServerT: _Server]:
    """A node through its lives; its disk stays."""

    def __init__(self, world: World, node_id: NodeId) -> None:
        self._world = world
        self.id = node_id
        self.life: ServerT | None = None
        self._folders, self._index = MemoryFolders(), MemoryIndex()

    def kill(self, *, has_power: bool) -> None:
        """The process ends at once; without power, what was not synced may be gone, too."""
        assert self.life is not None, "it is up"
        self.life.nursery.cancel_scope.cancel()
        self.life = None
        if has_power:
            self._index = MemoryIndex(self._index)
        else:
            self._folders, self._index = self._folders.crash(self._world.rng), MemoryIndex()

    def chunk_store(self) -> LazyChunkStore:
        """Its disk, as a start finds it."""
        segments = PackedSegments(
            self._folders.folder(PACKED), segment_bytes=SEGMENT_BYTES, step_bytes=SEGMENT_BYTES // 4
        )
        packed_bytes_max = PACKED_BYTES_MAX if self._world.shape.is_packed else 0
        store = ChunkStore(
            self._folders, self._index, reserve_bytes=0, packed_bytes_max=packed_bytes_max, segments=segments
        )
        return _Shelf(store, self._index)

    def names(self) -> set[bytes]:
        """Of the chunks that are on its disk."""
        return set(self._index.entries)


class GuestNode(_Node[_Server]):
    """One that is not trusted; one of them may lie."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """One life, until `kill`."""
        chunk_store = self.chunk_store()
        async with trio.open_nursery() as nursery:
            self.life = _Server(nursery)
            server: Any = self.life
            kind = Liar if self.id == self._world.liar else UntrustedStore
            nursery.start_soon(kind(chunk_store, server, lambda: None).run)
            task_status.started()


class FileNode(_Node[Life]):
    """One that keeps files."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """One life, until `kill`."""
        async with trio.open_nursery() as nursery:
            life = Life(self._world, self.id, self.chunk_store(), nursery)
            await nursery.start(life.copies.run)
            self.life = life
            task_status.started()
            await trio.sleep(self._world.rng.uniform(0, SWEEP_EVERY_S))  # not all at the same time
            if self._world.guests:
                nursery.start_soon(life.guest_copies.run)
            await life.repair_worker.run()


class _Shelf(LazyChunkStore):
    def __init__(self, store: ChunkStore, index: MemoryIndex) -> None:
        super().__init__(Path("in memory"))
        self._store, self._index = store, index

    def names(self, *, after: bytes = b"", last: bytes = b"") -> Iterator[bytes]:
        """Without a look into each of 256 folders, which would take half of the time."""
        return iter(sorted(name for name in self._index.entries if name > after and (not last or name <= last)))
