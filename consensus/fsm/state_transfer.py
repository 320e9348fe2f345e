"""Transfers state files to nodes whose own are missing or damaged (see `consensus.fsm.parts`).

Any node whose file has applied the requested entry can serve a copy. The copy is taken at request time, so it may be
ahead of the requester's log. An interrupted transfer resumes at its offset while the sender still holds that copy.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import field, replace

import trio

from consensus.fsm.parts import GaplessPart, PartCopy, ReceivedPart, StoredPart
from consensus.ledger.clone_checks import fenced_error
from consensus.log.disk import NoSpace
from consensus.replica.epochs import epoch_of
from consensus.replica.group_effects import Fenced
from consensus.replica.transport import RpcCaller, RpcRegistry
from mesh.dataclass import dataclass
from mesh.errors import (
    DamagedError,
    ExhaustedError,
    FreecloudError,
    MissingError,
    ProtocolError,
    RefusedError,
    UpgradeNeeded,
)
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, CallType, Method
from mesh.versioned import Codec, Limits

CHUNK_BYTES = 256 * 1024
"""Chunk size; small, so that entries and heartbeats get through on a slow link and a retry resends little."""

PARTS = Codec(Limits(bytes_max=CHUNK_BYTES))

CHUNK_S = 30.0
"""Timeout for one chunk, sized for the slowest usable link."""

RETRY_S = 0.5
STALL_S = 60.0
"""A transfer that makes no progress for this long moves on to another node."""

KEEP_S = 60.0
"""An outgoing copy is deleted after this long without a request, because it is as large as the state file."""

COPIES_MAX = 2

FOREIGN = "part.foreign"

CHECKPOINT_EVERY_S = 5.0
"""Minimum interval between routine checkpoints, because under constant load a file always has new changes."""


@PARTS.message("part.ask")
@dataclass(frozen=True, slots=True)
class AskCopy:
    """Requests the chunk at `offset` of a copy of a sub-state-machine's file."""

    part: str
    index: int  # an entry that the copy must include
    term: int
    copy: int  # the copy's id from an earlier response; 0 for any
    offset: int


@PARTS.message("part.piece")
@dataclass(frozen=True, slots=True)
class CopyChunk:
    copy: int
    size_bytes: int  # of the whole copy
    payload: bytes


COPY = Method(
    "ledger.part",
    AskCopy,
    CopyChunk,
    PARTS,
    Role.TRUSTED,
    Priority.BULK,
    CallType.UNARY,
    early=True,
    has_large_response=True,
)


class StateTransfers:
    """Serves copies of state files, fetches those missing on this node, and runs their checkpoints.

    Args:
        parts: The file-backed sub-state-machines, by name.
        peers: Sends requests to other nodes.
        server: Where the RPC method is registered.
        sources: Returns the peers to fetch from.
        epoch: Returns the local log's epoch.
        complete: Called when no file is missing any more.
    """

    def __init__(
        self,
        parts: Mapping[str, StoredPart],
        peers: RpcCaller,
        server: RpcRegistry,
        *,
        sources: Callable[[], Sequence[NodeId]],
        epoch: Callable[[], int],
        complete: Callable[[], None],
    ) -> None:
        self._parts = parts
        self._peers = peers
        self._sources = sources
        self._epoch = epoch
        self._complete = complete
        self._outgoing: dict[int, _OutgoingCopy] = {}
        self._before_gap: dict[tuple[NodeId, int], float] = {}  # (peer, gap term) → time of its first pre-gap request
        self._numbers = itertools.count(1)
        self._copy_lock = trio.Lock()
        self._threads = trio.CapacityLimiter(2)  # one for sending and one for receiving, as both are slow
        self._nursery: trio.Nursery | None = None
        self._work_due = trio.Event()
        self._checkpoint_at = 0.0  # earliest time of the next routine checkpoint
        self._has_timer = False  # the background task will wake at that time
        self.last_error = ""
        """Why the last attempt to fetch a missing file failed; "" if no file is missing."""
        server.register(COPY, self._serve)

    async def run(self) -> None:
        """Serve state machines' files to peers, fetch missing ones and checkpoint their WALs, until cancelled.

        Raises:
            DiskError: The process must exit.
        """
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                while True:
                    await self._fetch_missing()
                    try:
                        await self._checkpoint_grown()
                    except NoSpace:
                        await trio.sleep(RETRY_S)
                    await self._wait_for_work()
        finally:
            self._nursery = None
            for outgoing in self._outgoing.values():
                outgoing.copy.close()
            self._outgoing.clear()

    async def _wait_for_work(self) -> None:
        """Wait for `check`, or for the next checkpoint of a long WAL. A full disk may refuse every write until then."""
        self._has_timer = any(part.needs_checkpoint for part in self._parts.values())
        with trio.move_on_at(self._checkpoint_at if self._has_timer else math.inf):
            await self._work_due.wait()
        self._work_due = trio.Event()

    def check(self) -> None:
        """Wake the background task if a state machine's file must be fetched or may need a WAL checkpoint.

        Called after every change of the replicated state.
        """
        is_time = trio.current_time() >= self._checkpoint_at
        for part in self._parts.values():
            lacks_timer = part.needs_checkpoint and not self._has_timer
            if is_time or lacks_timer or part.required_entry or part.is_checkpoint_overdue:
                self._work_due.set()

    async def checkpoint(self) -> None:
        """Checkpoint all state files. Raises NoSpace, or DiskError if the process must exit."""
        for part in self._parts.values():
            await self._checkpoint(part)

    async def _checkpoint(self, part: StoredPart) -> None:
        for _ in range(2):  # first alongside the writer, then with writes paused if a long WAL needs truncating
            await trio.to_thread.run_sync(part.checkpoint, limiter=self._threads)
            part.schedule_wal_truncation()
            if not part.is_checkpoint_overdue:
                return
        self.check()

    async def _checkpoint_grown(self) -> None:
        """Checkpoint the files whose WAL has grown, before the event loop would have to block on doing so."""
        is_time = trio.current_time() >= self._checkpoint_at
        for part in self._parts.values():
            if part.is_checkpoint_overdue or (is_time and part.needs_checkpoint):
                self._checkpoint_at = trio.current_time() + CHECKPOINT_EVERY_S
                await self._checkpoint(part)

    # --- fetching ---------------------------------------------------------------------------------------------

    async def _fetch_missing(self) -> None:
        if all(part.required_entry is None for part in self._parts.values()):
            return
        for part in self._parts.values():
            while part.required_entry is not None:
                if not await self._fetch(part, *part.required_entry):
                    await trio.sleep(RETRY_S)
        self.last_error = ""
        self._complete()

    async def _fetch(self, part: StoredPart, index: int, term: int) -> bool:
        """Try each peer until one sends a complete copy of the state file, and return whether one did.

        Raises:
            FencedError: Every peer's history lacks the entry that the file must include.
        """
        sources = self._sources()
        self.last_error = "" if sources else "no other node is known"
        foreign = 0
        for source in sources:
            try:
                with closing(part.receive()) as received:
                    await self._fetch_from(source, received, AskCopy(part.name, index, term, 0, 0))
                    install = await trio.to_thread.run_sync(part.prepare, received, limiter=self._threads)
            except (_SourceUnavailable, DamagedError, NoSpace, UpgradeNeeded) as error:
                self.last_error = str(error)
                foreign += isinstance(error, _SourceDiverged)
            else:
                install()
                return True
        if foreign == len(sources) > 0:
            raise fenced_error(Fenced(f"log entry {index} was discarded when the mesh was recovered"))
        return False

    async def _fetch_from(self, source: NodeId, received: ReceivedPart, request: AskCopy) -> None:
        """Download a state machine's file from a peer. Retry on link failures, unless the peer deleted its copy."""
        until = trio.current_time() + STALL_S
        while True:
            try:
                chunk = await self._peers.call(
                    source, COPY, request, deadline=min(until, trio.current_time() + CHUNK_S)
                )
            except (MissingError, RefusedError, ExhaustedError, ProtocolError) as error:
                raise (_SourceDiverged if error.stable_code == FOREIGN else _SourceUnavailable)(str(error)) from error
            except FreecloudError as error:
                if not request.copy or trio.current_time() >= until:
                    raise _SourceUnavailable(str(error)) from error
                await trio.sleep(RETRY_S)
                continue
            received.write(chunk.payload)
            if received.size_bytes >= chunk.size_bytes:
                return
            if not chunk.payload:
                raise _SourceUnavailable("the transfer was truncated")
            until = trio.current_time() + STALL_S
            request = replace(request, copy=chunk.copy, offset=received.size_bytes)

    # --- serving ------------------------------------------------------------------------------------------------

    async def _serve(self, caller: Caller, request: AskCopy) -> CopyChunk:
        number = request.copy or await self._begin(caller.node_id, request)
        outgoing = self._outgoing.get(number)
        if outgoing is None or outgoing.part != request.part:
            raise MissingError("the state transfer has expired")
        outgoing.used.set()
        payload = await outgoing.read(caller.node_id, request.offset, self._threads)
        return CopyChunk(number, outgoing.copy.size_bytes, payload)

    async def _begin(self, requester: NodeId, request: AskCopy) -> int:
        """Copy a state machine's file for a peer to download, and return the copy's id.

        The copy includes the requested Raft entry. One made for another peer is reused if possible.
        """
        part = self._parts.get(request.part)
        if part is None or self._nursery is None:
            raise MissingError(f"this node has no state named {request.part!r}")
        async with self._copy_lock:
            if isinstance(part, GaplessPart) and request.term < part.gap_term:
                raise self._gap_error(requester, part.gap_term)
            is_newer = epoch_of(request.term) > self._epoch()
            if is_newer or part.required_entry is not None or part.applied < request.index:
                raise MissingError(f"this node has not applied entry {request.index}")
            if not part.has(request.index, request.term):
                raise RefusedError(f"this node has no entry {request.index} of term {request.term}", code=FOREIGN)
            for number, outgoing in self._outgoing.items():
                if (
                    outgoing.part == request.part
                    and outgoing.min_index >= request.index
                    and requester not in outgoing.finished
                ):
                    return number
            self._make_room(requester, request.part)
            if len(self._outgoing) >= COPIES_MAX:
                raise ExhaustedError(
                    "too many state transfers are in progress", hint="try again later, or use another node"
                )
            copy = await trio.to_thread.run_sync(part.copier(), limiter=self._threads)
            number = next(self._numbers)
            self._outgoing[number] = _OutgoingCopy(request.part, request.index, copy)
            self._nursery.start_soon(self._hold, number, self._outgoing[number])
            return number

    def _gap_error(self, requester: NodeId, gap_term: int) -> FreecloudError:
        """Return the error for a peer that requests a state machine's file that was lost in a forced recovery.

        It is retryable at first, so that the peer can get a newer snapshot; a final refusal can make it discard and
        resync all its Raft groups.
        """
        what, now = "the mesh was recovered without that state file", trio.current_time()
        since = self._before_gap.setdefault((requester, gap_term), now)
        return MissingError(what) if now < since + STALL_S else RefusedError(what, code=FOREIGN)

    def _make_room(self, requester: NodeId, part: str) -> None:
        """Delete temporary file copies that no peer is downloading, before making a new copy for a peer.

        Idle copies of the same file are always deleted; copies of other files only if there are too many.
        """
        for number, outgoing in list(self._outgoing.items()):
            outgoing.readers.pop(requester, None)  # a peer fetches one copy at a time
            if outgoing.is_idle and (outgoing.part == part or len(self._outgoing) >= COPIES_MAX):
                self._release(number)

    def _release(self, number: int) -> None:
        if (outgoing := self._outgoing.pop(number, None)) is not None:
            outgoing.used.set()
            outgoing.copy.close()

    async def _hold(self, number: int, outgoing: _OutgoingCopy) -> None:
        while number in self._outgoing:
            with trio.move_on_after(KEEP_S) as silence:
                await outgoing.used.wait()
            if silence.cancelled_caught:
                break
            outgoing.used = trio.Event()
        self._release(number)


@dataclass(slots=True)
class _OutgoingCopy:
    part: str
    min_index: int  # the copy includes at least this entry
    copy: PartCopy
    used: trio.Event = field(default_factory=trio.Event)
    readers: dict[NodeId, float] = field(default_factory=dict)  # peers in mid-transfer → time of their last chunk
    finished: set[NodeId] = field(default_factory=set)  # peers that finished; if one asks again, the copy was bad
    reading: int = 0  # reads in progress in threads

    @property
    def is_idle(self) -> bool:
        return not self.reading and all(at + CHUNK_S <= trio.current_time() for at in self.readers.values())

    async def read(self, requester: NodeId, offset: int, threads: trio.CapacityLimiter) -> bytes:
        """Read one chunk of the state machine's file that a peer is downloading; return b"" on a read error."""
        self.reading += 1
        try:
            payload = await trio.to_thread.run_sync(self.copy.read, offset, CHUNK_BYTES, limiter=threads)
        except OSError:
            payload = b""
        finally:
            self.reading -= 1
        if payload and offset + len(payload) < self.copy.size_bytes:
            self.readers[requester] = trio.current_time()
        else:
            self.readers.pop(requester, None)
            self.finished.add(requester)
        return payload


class _SourceUnavailable(Exception):
    """The peer cannot supply the state file at the moment."""


class _SourceDiverged(_SourceUnavailable):
    """The peer has applied a different entry at the requested index."""
