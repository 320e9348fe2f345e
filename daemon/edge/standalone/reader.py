"""Reads a standalone node's orders, sources, package locks and builds from its bucket, and verifies them."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from math import inf
from pathlib import Path

import trio
from blake3 import blake3

from consensus.ledger.features.packages import DependencyLock, PackageLock
from consensus.ledger.features.standalone import SavedObject
from daemon.base.changes import ChangeSignal
from daemon.edge.standalone.downloads import Downloads
from daemon.edge.standalone.index import INDEX_NAME, NAME_BYTES, REFUSED, Index, names_in, open_index, open_part
from daemon.edge.standalone.location import decode_location
from daemon.edge.untrusted.held_orders import HeldOrders
from daemon.edge.untrusted.orders import ORDERS, Orders, OrdersVersion
from mesh.backoff import Backoff
from mesh.errors import FreecloudError, MissingError
from mesh.names import MeshId, NodeId
from mesh.security.identity import Identity
from scheduler.bundles.bundles import BundleStore

RETRY_FIRST_S, RETRY_MAX_S = 2.0, 120.0

INDEX_WAIT_S = 20.0
"""A build waits this long for the first index, because a link may deliver the orders sooner."""

REFUSED_MAX = 32


class BucketReader:
    """A standalone node's view of its folder. Implements `scheduler.builds.portable.SavedBuilds`.

    Args:
        variable: The value of FREECLOUD_STANDALONE.
        signers: Returns the public keys of the trusted members.
        log: Writes a line to the container's log.
    """

    def __init__(
        self,
        variable: str,
        identity: Identity,
        mesh_id: MeshId,
        held: HeldOrders,
        signers: Callable[[], Mapping[NodeId, bytes]],
        log: Callable[[str], None],
    ) -> None:
        self.folder = decode_location(variable).folder
        self.problem = ""
        """Why the last attempt to read the index failed."""
        self.refused: deque[bytes] = deque(maxlen=REFUSED_MAX)
        """The first part's name of each object that was damaged, so that the keeper uploads it again."""
        self._identity = identity
        self._mesh_id = mesh_id
        self._held = held
        self._signers = signers
        self._log = log
        self._downloads = Downloads(variable)
        self._objects: dict[str, SavedObject] = {}
        self._locks: dict[str, PackageLock] = {}
        self._dependencies: dict[str, DependencyLock] = {}
        self._tried = trio.Event()
        self._reading = trio.Lock()
        self._doubts = ChangeSignal()

    async def run(self) -> None:
        """Read the index at once. Until a link delivers orders, read it again after each failure."""
        backoff, wait = Backoff(RETRY_FIRST_S, RETRY_MAX_S), self._doubts.reader()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._downloads.run)
            await self.read_index()
            while True:
                if not self.problem or self._held.is_from_link:
                    await wait(inf)
                await trio.sleep(backoff.failed())
                if not self._held.is_from_link:
                    await self.read_index()

    async def read_index(self) -> None:
        """Read the index and follow its orders, or set `problem`."""
        async with self._reading:
            try:
                async with aclosing(self._downloads.read([INDEX_NAME])) as objects:
                    sealed = await anext(objects)
                if sealed is None:
                    raise MissingError("the bucket has no index for this node")
                self._take(open_index(sealed, self._identity, self._mesh_id, self._signers()))
                self.problem = ""
            except FreecloudError as error:
                if (problem := _text(error)) != self.problem:
                    self._log(problem)
                self.problem = problem
            self._tried.set()

    async def wait_for_index(self) -> None:
        """Wait, for a limited time, until the first attempt to read the index has ended."""
        with trio.move_on_after(INDEX_WAIT_S):
            await self._tried.wait()

    def has(self, name: str) -> bool:
        """Return whether the index lists an object that has not been refused."""
        return name in self._objects

    def lock(self, key: str) -> PackageLock | None:
        return self._locks.get(key)

    def dependency_lock(self, key: str) -> DependencyLock | None:
        return self._dependencies.get(key)

    async def fetch_source(self, bundle: str, store: BundleStore) -> None:
        """Store a source archive if the bucket has it. Otherwise the caller asks a trusted node."""
        if (saved := self._objects.get(bundle)) is not None:
            try:
                async with aclosing(self._content(saved)) as parts:
                    await store.put(parts, expected=bundle)
            except FreecloudError as error:
                self._failed(saved, "a source archive", error)

    async def fetch(self, name: str, into: Path) -> bool:
        """Write a build's archive to a file. Return False if the bucket lacks it or it is refused."""
        await self.wait_for_index()
        if (saved := self._objects.get(name)) is None:
            return False
        try:
            with await trio.to_thread.run_sync(into.open, "wb") as file:
                async with aclosing(self._content(saved)) as parts:
                    async for part in parts:
                        await trio.to_thread.run_sync(file.write, part)
        except FreecloudError as error:
            self._failed(saved, f"a build of {saved.app}", error)
            return False
        return True

    def _take(self, index: Index) -> None:
        orders = ORDERS.decode(index.orders, Orders)
        self._objects = {each.name: each for each in index.objects if each.parts[:NAME_BYTES] not in self.refused}
        self._locks = {lock.key: lock for lock in index.locks}
        self._dependencies = {lock.key: lock for lock in index.dependencies}
        if self._held.accept_saved(OrdersVersion(index.epoch, index.applied, blake3(index.orders).digest()), orders):
            apps = ", ".join(sorted({plan.app for plan in orders.replicas})) or "none"
            self._log(f"following the orders in the bucket; its apps: {apps}")

    async def _content(self, saved: SavedObject) -> AsyncGenerator[bytes]:
        names = names_in(saved)
        async with aclosing(self._downloads.read(names)) as objects:
            for name in names:
                yield open_part(await anext(objects), name, self._identity)

    def _failed(self, saved: SavedObject, what: str, error: FreecloudError) -> None:
        self._log(f"cannot get {what} from the bucket: {_text(error)}")
        if error.stable_code == REFUSED:
            self.refused.append(saved.parts[:NAME_BYTES])
            self._objects.pop(saved.name, None)
        self._doubts.notify()  # a keeper may have replaced the index


def _text(error: FreecloudError) -> str:
    return ": ".join(filter(None, (error.what, error.why)))
