"""Transfers state files to nodes whose own are missing or damaged (see `consensus.fsm.parts`).

Any node whose file has applied the requested entry can serve a copy. The copy is taken at request time, so it may be
ahead of the requester's log. An interrupted transfer resumes at its offset while the sender still holds that copy.
"""

from __future__ import annotations

import itertools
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

PIECE_BYTES = 256 * 1024
"""Chunk size; small, so that entries and heartbeats get through on a slow link and a retry resends little."""

PARTS = Codec(Limits(bytes_max=PIECE_BYTES))

PIECE_S = 30.0
"""Timeout for one chunk, sized for the slowest usable link."""

RETRY_S = 0.5
STALL_S = 60.0
"""A transfer that makes no progress for this long moves on to another node."""

KEEP_S = 60.0
"""An outgoing copy is deleted after this long without a request, because it is as large as the state file."""

COPIES_MAX = 2

FOREIGN = "part.foreign"

SETTLE_EVERY_S = 5.0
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
class CopyPiece:
    copy: int
    size_bytes: int  # of the whole copy
    payload: bytes


COPY = Method(
    "ledger.part",
    AskCopy,
    CopyPiece,
    PARTS,
    Role.TRUSTED,
    Priority.BULK,
    CallType.UNARY,
    early=True,
    answers_at_length=True,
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
        self._given: dict[int, _OutgoingCopy] = {}
        self._before_gap: dict[tuple[NodeId, int], float] = {}  # (peer, gap term) → time of its first pre-gap request
        self._numbers = itertools.count(1)
        self._making = trio.Lock()
        self._threads = trio.CapacityLimiter(2)  # one for sending and one for receiving, as both are slow
        self._nursery: trio.Nursery | None = None
        self._looked_for = trio.Event()
        self._settle_at = 0.0  # earliest time of the next routine checkpoint
        self.why = ""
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
                    await self._fetch_wanted()
                    try:
                        await self._settle_grown()
                    except NoSpace:
                        await trio.sleep(RETRY_S)
                    await self._looked_for.wait()
                    self._looked_for = trio.Event()
        finally:
            self._nursery = None
            for given in self._given.values():
                given.copy.close()
            self._given.clear()

    def look(self) -> None:
        """Wake the background task if a state machine's file must be fetched or may need a WAL checkpoint.

        Called after every change of the replicated state.
        """
        is_time = trio.current_time() >= self._settle_at
        for part in self._parts.values():
            if is_time or part.wanted or part.is_overdue:
                self._looked_for.set()

    async def settle(self) -> None:
        """Checkpoint all state files. Raises NoSpace, or DiskError if the process must exit."""
        for part in self._parts.values():
            await self._settle(part)

    async def _settle(self, part: StoredPart) -> None:
        for _ in range(2):  # first alongside the writer, then with writes paused if a long WAL needs truncating
            await trio.to_thread.run_sync(part.settle, limiter=self._threads)
            part.mind_long_log()
            if not part.is_overdue:
                return
        self.look()

    async def _settle_grown(self) -> None:
        """Checkpoint the files whose WAL has grown, before the event loop would have to block on doing so."""
        is_time = trio.current_time() >= self._settle_at
        for part in self._parts.values():
            if part.is_overdue or (is_time and part.is_grown):
                self._settle_at = trio.current_time() + SETTLE_EVERY_S
                await self._settle(part)

    # --- fetching ---------------------------------------------------------------------------------------------

    async def _fetch_wanted(self) -> None:
        if all(part.wanted is None for part in self._parts.values()):
            return
        for part in self._parts.values():
            while part.wanted is not None:
                if not await self._fetch(part, *part.wanted):
                    await trio.sleep(RETRY_S)
        self.why = ""
        self._complete()

    async def _fetch(self, part: StoredPart, index: int, term: int) -> bool:
        """Try each peer until one sends a complete copy of the state file, and return whether one did.

        Raises:
            FencedError: Every peer's history lacks the entry that the file must include.
        """
        sources = self._sources()
        self.why = "" if sources else "no other node is known"
        foreign = 0
        for source in sources:
            try:
                with closing(part.receive()) as received:
                    await self._fetch_from(source, received, AskCopy(part.name, index, term, 0, 0))
                    take = await trio.to_thread.run_sync(part.prepare, received, limiter=self._threads)
            except (_SourceUnavailable, DamagedError, NoSpace, UpgradeNeeded) as error:
                self.why = str(error)
                foreign += isinstance(error, _SourceDiverged)
            else:
                take()
                return True
        if foreign == len(sources) > 0:
            raise fenced_error(Fenced(f"log entry {index} was discarded when the mesh was recovered"))
        return False

    async def _fetch_from(self, source: NodeId, received: ReceivedPart, ask: AskCopy) -> None:
        """Download a state machine's file from a peer. Retry on link failures, unless the peer deleted its copy."""
        until = trio.current_time() + STALL_S
        while True:
            try:
                piece = await self._peers.call(source, COPY, ask, deadline=min(until, trio.current_time() + PIECE_S))
            except (MissingError, RefusedError, ExhaustedError, ProtocolError) as error:
                raise (_SourceDiverged if error.stable_code == FOREIGN else _SourceUnavailable)(str(error)) from error
            except FreecloudError as error:
                if not ask.copy or trio.current_time() >= until:
                    raise _SourceUnavailable(str(error)) from error
                await trio.sleep(RETRY_S)
                continue
            received.write(piece.payload)
            if received.size_bytes >= piece.size_bytes:
                return
            if not piece.payload:
                raise _SourceUnavailable("the transfer was truncated")
            until = trio.current_time() + STALL_S
            ask = replace(ask, copy=piece.copy, offset=received.size_bytes)

    # --- serving ------------------------------------------------------------------------------------------------

    async def _serve(self, caller: Caller, ask: AskCopy) -> CopyPiece:
        number = ask.copy or await self._begin(caller.node_id, ask)
        given = self._given.get(number)
        if given is None or given.part != ask.part:
            raise MissingError("the state transfer has expired")
        given.used.set()
        payload = await given.read(caller.node_id, ask.offset, self._threads)
        return CopyPiece(number, given.copy.size_bytes, payload)

    async def _begin(self, asker: NodeId, ask: AskCopy) -> int:
        """Copy a state machine's file for a peer to download, and return the copy's id.

        The copy includes the requested Raft entry. One made for another peer is reused if possible.
        """
        part = self._parts.get(ask.part)
        if part is None or self._nursery is None:
            raise MissingError(f"this node has no state named {ask.part!r}")
        async with self._making:
            if isinstance(part, GaplessPart) and ask.term < part.gap_term:
                raise self._given_up(asker, part.gap_term)
            is_newer = epoch_of(ask.term) > self._epoch()
            if is_newer or part.wanted is not None or part.applied < ask.index:
                raise MissingError(f"this node has not applied entry {ask.index}")
            if not part.has(ask.index, ask.term):
                raise RefusedError(f"this node has no entry {ask.index} of term {ask.term}", code=FOREIGN)
            for number, given in self._given.items():
                if given.part == ask.part and given.has >= ask.index and asker not in given.through:
                    return number
            self._make_room(asker, ask.part)
            if len(self._given) >= COPIES_MAX:
                raise ExhaustedError(
                    "too many state transfers are in progress", hint="try again later, or use another node"
                )
            copy = await trio.to_thread.run_sync(part.give(), limiter=self._threads)
            number = next(self._numbers)
            self._given[number] = _OutgoingCopy(ask.part, ask.index, copy)
            self._nursery.start_soon(self._hold, number, self._given[number])
            return number

    def _given_up(self, asker: NodeId, gap_term: int) -> FreecloudError:
        """Return the error for a peer that requests a state machine's file that was lost in a forced recovery.

        It is retryable at first, so that the peer can get a newer snapshot; a final refusal can make it discard and
        resync all its Raft groups.
        """
        what, now = "the mesh was recovered without that state file", trio.current_time()
        since = self._before_gap.setdefault((asker, gap_term), now)
        return MissingError(what) if now < since + STALL_S else RefusedError(what, code=FOREIGN)

    def _make_room(self, asker: NodeId, part: str) -> None:
        """Delete temporary file copies that no peer is downloading, before making a new copy for a peer.

        Idle copies of the same file are always deleted; copies of other files only if there are too many.
        """
        for number, given in list(self._given.items()):
            given.readers.pop(asker, None)  # a peer fetches one copy at a time
            if given.is_idle and (given.part == part or len(self._given) >= COPIES_MAX):
                self._let_go(number)

    def _let_go(self, number: int) -> None:
        if (given := self._given.pop(number, None)) is not None:
            given.used.set()
            given.copy.close()

    async def _hold(self, number: int, given: _OutgoingCopy) -> None:
        while number in self._given:
            with trio.move_on_after(KEEP_S) as silence:
                await given.used.wait()
            if silence.cancelled_caught:
                break
            given.used = trio.Event()
        self._let_go(number)


@dataclass(slots=True)
class _OutgoingCopy:
    part: str
    has: int  # the copy includes at least this entry
    copy: PartCopy
    used: trio.Event = field(default_factory=trio.Event)
    readers: dict[NodeId, float] = field(default_factory=dict)  # peers in mid-transfer → time of their last chunk
    through: set[NodeId] = field(default_factory=set)  # peers that finished; if one asks again, the copy was bad
    reading: int = 0  # reads in progress in threads

    @property
    def is_idle(self) -> bool:
        return not self.reading and all(at + PIECE_S <= trio.current_time() for at in self.readers.values())

    async def read(self, asker: NodeId, offset: int, threads: trio.CapacityLimiter) -> bytes:
        """Read one chunk of the state machine's file that a peer is downloading; return b"" on a read error."""
        self.reading += 1
        try:
            payload = await trio.to_thread.run_sync(self.copy.read, offset, PIECE_BYTES, limiter=threads)
        except OSError:
            payload = b""
        finally:
            self.reading -= 1
        if payload and offset + len(payload) < self.copy.size_bytes:
            self.readers[asker] = trio.current_time()
        else:
            self.readers.pop(asker, None)
            self.through.add(asker)
        return payload


class _SourceUnavailable(Exception):
    """The peer cannot supply the state file at the moment."""


class _SourceDiverged(_SourceUnavailable):
    """The peer has applied a different entry at the requested index."""
