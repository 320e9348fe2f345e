"""Transfer of app source bundles between nodes: fetched on demand, and replicated before a release is proposed."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Sequence
from contextlib import aclosing
from math import inf
from pathlib import Path

import trio

from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FreecloudError, UnavailableError
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from mesh.versioned import Codec, Limits
from scheduler.bundles.bundles import SHORT_HEX, BundleStore

BUNDLES = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=128, bytes_max=96 * 1024, items_max=16))

FETCHES_MAX = 4
"""At once for other nodes: a bundle may have 256 MiB, and the lane is shared with logs and tunnels."""

SILENCE_S = 15.0
"""A holder that sends nothing for so long is left for the next. It may be serving others, so it is asked again after
the rest, with twice the patience."""


@BUNDLES.message("bundle.fetch")
@dataclass(frozen=True, slots=True)
class FetchBundle:
    bundle: str


@BUNDLES.message("bundle.piece")
@dataclass(frozen=True, slots=True)
class BundlePiece:
    content: bytes


@BUNDLES.message("bundle.keep")
@dataclass(frozen=True, slots=True)
class KeepBundle:
    """A request to fetch a source bundle from the sender, and to reply once the copy is durable."""

    bundle: str


@BUNDLES.message("bundle.kept")
@dataclass(frozen=True, slots=True)
class BundleKept:
    bundle: str


FETCH = Method("bundle.fetch", FetchBundle, BundlePiece, BUNDLES, Role.TRUSTED, Priority.BULK, CallType.STREAM)
KEEP = Method("bundle.keep", KeepBundle, BundleKept, BUNDLES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class BundleFetcher:
    """Downloads the bundles (app source archives) that this node lacks from other nodes.

    Args:
        holders: Returns the nodes to ask for a bundle, best first.
        method: The RPC method that fetches a bundle.
    """

    def __init__(
        self,
        store: BundleStore,
        peers: Peers,
        holders: Callable[[str], Sequence[NodeId]],
        *,
        method: Method[FetchBundle, BundlePiece] = FETCH,
        silence_s: float = SILENCE_S,
    ) -> None:
        self._store = store
        self._peers = peers
        self._holders = holders
        self._method = method
        self._silence_s = silence_s
        self._fetching: dict[str, trio.Lock] = {}

    async def unpack(self, bundle: str, folder: Path, *, deadline: float) -> None:
        """The source of this name into `folder`, which is made; fetched first if it is not here.

        Raises:
            UnavailableError: No holder could give it in time.
            UsageError, ExhaustedError: The archive may not be unpacked.
        """
        await self.ensure(bundle, self._holders(bundle), deadline=deadline)
        try:
            await self._store.unpack(bundle, folder)
        except DamagedError:  # on this disk: the store offers it no more, and another's copy may be whole
            await self.ensure(bundle, self._holders(bundle), deadline=deadline)
            await self._store.unpack(bundle, folder)

    async def ensure(self, bundle: str, holders: Sequence[NodeId], *, deadline: float) -> None:
        """Have the bundle here, durably; the holders are tried in turn."""
        lock = self._fetching.setdefault(bundle, trio.Lock())
        try:
            async with lock:
                if not self._store.has(bundle):
                    await self._fetch_from_any(bundle, holders, deadline)
        finally:
            if not lock.statistics().tasks_waiting:
                self._fetching.pop(bundle, None)

    async def _fetch_from_any(self, bundle: str, holders: Sequence[NodeId], deadline: float) -> None:
        reasons: dict[NodeId, str] = {}
        silence_s = self._silence_s
        while holders and trio.current_time() < deadline:
            silent = []
            for holder in holders:
                try:
                    if await self._fetch(bundle, holder, deadline, silence_s if len(holders) > 1 else inf):
                        return
                    silent.append(holder)
                    reasons[holder] = f"timed out fetching source bundle {bundle[:SHORT_HEX]}"
                except FreecloudError as error:
                    reasons[holder] = str(error)
            holders, silence_s = silent, 2 * silence_s
        nobody = "the request timed out" if holders else "no node reports having it"
        why = "; ".join(reasons.values()) or nobody
        raise UnavailableError(f"cannot fetch source bundle {bundle[:SHORT_HEX]} from any node", why=why)

    async def _fetch(self, bundle: str, holder: NodeId, deadline: float, silence_s: float) -> bool:
        """False when it was silent for so long, or the time is up."""

        async def contents(pieces: AsyncIterator[BundlePiece]) -> AsyncIterator[bytes]:
            async for piece in pieces:
                scope.deadline = deadline  # the disk's time is not the holder's
                yield piece.content
                scope.deadline = min(deadline, trio.current_time() + silence_s)
            scope.deadline = deadline

        with trio.move_on_at(min(deadline, trio.current_time() + silence_s)) as scope:
            async with self._peers.stream(holder, self._method, FetchBundle(bundle), deadline=deadline) as pieces:
                await self._store.put(contents(pieces), expected=bundle)
        return not scope.cancelled_caught


class BundleExchange(BundleFetcher):
    """Serves this node's source bundles to other nodes, fetches missing ones, and replicates new ones.

    Args:
        store: The local bundle store.
        peers: The connections to other nodes.
        server: The RPC server on which the handlers are registered.
        holders: Returns the nodes to fetch a bundle from, best first.
        check_copy: Raises an error if this node currently accepts no copies from other nodes.
        silence_s: The time without data after which a fetch tries the next node.
    """

    def __init__(
        self,
        store: BundleStore,
        peers: Peers,
        server: RpcServer,
        holders: Callable[[str], Sequence[NodeId]],
        check_copy: Callable[[], None] = lambda: None,
        *,
        silence_s: float = SILENCE_S,
    ) -> None:
        super().__init__(store, peers, holders, silence_s=silence_s)
        self._check_copy = check_copy
        self._serving = trio.CapacityLimiter(FETCHES_MAX)
        server.register(FETCH, self._serve_fetch)
        server.register(KEEP, self._serve_keep)

    async def read(self, bundle: str, *, deadline: float) -> AsyncGenerator[bytes]:
        """Yield the archive's bytes, after fetching the bundle if it is not here."""
        await self.ensure(bundle, self._holders(bundle), deadline=deadline)
        async with aclosing(self._store.read(bundle)) as pieces:
            async for piece in pieces:
                yield piece

    async def keep(self, bundle: str, holders: Sequence[NodeId], *, deadline: float) -> None:
        """Like `ensure`, for a copy that no replica here needs. A node whose disk is nearly full refuses it."""
        if not self._store.has(bundle):
            self._check_copy()
        await self.ensure(bundle, holders, deadline=deadline)

    async def push(
        self, bundle: str, candidates: Sequence[NodeId], count: int, *, deadline: float
    ) -> tuple[NodeId, ...]:
        """Have up to `count` of the candidates keep a copy; those who did, whatever the others said."""
        kept: list[NodeId] = []
        for candidate in candidates:
            if len(kept) >= count or trio.current_time() >= deadline:
                break
            try:
                await self._peers.call(candidate, KEEP, KeepBundle(bundle), deadline=deadline)
                kept.append(candidate)
            except FreecloudError:
                continue  # the next candidate; a release that finds nobody says so as a debt
        return tuple(kept)

    async def collect(self, needed: Iterable[str]) -> int:
        """Drop the bundles that nobody needs any more, but for those that came in a moment ago; returns how many."""
        return await self._store.keep_only(needed)

    async def _serve_fetch(self, caller: Caller, request: FetchBundle) -> AsyncIterator[BundlePiece]:
        async with self._serving, aclosing(self._store.read(request.bundle)) as pieces:
            async for piece in pieces:
                yield BundlePiece(piece)

    async def _serve_keep(self, caller: Caller, request: KeepBundle) -> BundleKept:
        await self.keep(request.bundle, [caller.node_id], deadline=caller.deadline)
        return BundleKept(request.bundle)
