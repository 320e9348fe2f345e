"""Keeps extra copies of chunks at one remote (an outside storage service), by driving `RemotePlan` with trio.

This runs on a keeper, a node that holds the remote's credential. No write waits for these copies, and none replaces a
copy on a node. Chunks are already encrypted, and everything that the remote returns is verified by its hash.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from typing import Protocol

import trio

from mesh.errors import DiskError, FreecloudError, MissingError
from storage.backends.base import RemoteFull, RemoteUnreachable, Throttled
from storage.chunks.chunks import name_of
from storage.maintenance.remote_plan import Action, Names, RemotePlan, Step

CONCURRENCY = 4
POLL_S = 2.0
"""The interval between checks of the index's version. A check sends nothing."""

READ_TRIES = 3
NO_CHUNK = bytes(32)

OnPage = Callable[[Iterable[tuple[bytes, int]]], None]


class RemoteStore(Protocol):
    """The interface to the chunk copies at an outside storage service. Every method may raise `FreecloudError`."""

    async def put(self, name: bytes, ciphertext: bytes) -> None: ...

    async def get(self, name: bytes) -> bytes | None: ...

    async def delete(self, name: bytes) -> None: ...

    async def list(self, on_page: OnPage) -> None:
        """Pass on the names and sizes of all chunks."""


class Source(Protocol):
    """The interface for listing and reading the cluster's chunks, to copy them to an outside storage service.

    Reading may raise `FreecloudError`.
    """

    def is_current(self) -> bool:
        """Return False while this node is cut off, because another keeper may be working."""

    def version(self) -> object:
        """Return a value that changes with the index."""

    def names(self) -> AsyncIterator[bytes | None]:
        """Yield the chunks of all objects, and None for an object whose chunks cannot be listed."""

    async def needed(self) -> Names:
        """Return all chunks in use, by a complete and current index."""

    async def fetch(self, name: bytes) -> bytes: ...


class RemoteCopies:
    """Maintains extra copies of chunks at one outside storage service, and reads them back.

    Reads work at any time. Chunks are uploaded and deleted only while `run` is running.
    """

    def __init__(
        self,
        store: RemoteStore,
        source: Source,
        *,
        cap_bytes: int,
        sweep_after_s: float,
        note: Callable[[str, str], None],
        rng: random.Random,
    ) -> None:
        self._store = store
        self._source = source
        self._sweep_after_s = sweep_after_s
        self._note = note
        self._rng = rng
        self.plan = RemotePlan(cap_bytes, sweep_after_s, rng)
        self.failure: FreecloudError | None = None
        """The latest failed request. The plan's backoffs tell whether the failure lasts."""
        self.last_error = ""
        self.last_error_at = 0.0
        self._scanned: object = None  # the version of the index at the last complete scan

    def is_behind(self) -> bool:
        """Return whether the index may have chunks that `plan.waiting` does not count yet."""
        return self._scanned != self._source.version()

    async def run(self) -> None:
        """Work as the active keeper, until cancelled."""
        self._reset()
        version = None
        try:
            while True:
                if not self._source.is_current():
                    await trio.sleep(POLL_S)
                    continue
                if version != (version := self._source.version()):
                    self.plan.index_changed()
                await self._do(self.plan.next(trio.current_time()))
                await trio.lowlevel.checkpoint()
        finally:
            self._reset()  # another keeper takes over, so the inventory gets out of date

    async def read(self, name: bytes, *, deadline: float) -> bytes:
        """Read and verify a chunk. A brief failure is retried if the deadline leaves time.

        Raises:
            MissingError: The remote has no intact copy.
            FreecloudError: The remote did not say.
        """
        plan = self.plan
        if plan.may_have(name, trio.current_time()):
            for tries_left in reversed(range(READ_TRIES)):
                if self.failure is not None and trio.current_time() < plan.reads.until:
                    if plan.reads.until >= deadline or not isinstance(self.failure, Throttled | RemoteUnreachable):
                        raise RemoteUnreachable("cannot read from the remote", why=str(self.failure))
                    await trio.sleep_until(plan.reads.until)
                try:
                    ciphertext = await self._get(name)
                except FreecloudError as error:
                    if not tries_left:
                        raise RemoteUnreachable("cannot read from the remote", why=str(error)) from error
                    continue
                if ciphertext is not None:
                    return ciphertext
                break
        raise MissingError("the remote has no intact copy of the chunk", code="remote.no-chunk")

    def _reset(self) -> None:
        self.plan = RemotePlan(self.plan.cap_bytes, self._sweep_after_s, self._rng)

    async def _do(self, step: Step) -> None:
        match step.action:
            case Action.WAIT:
                await trio.sleep_until(min(step.until, trio.current_time() + POLL_S))
            case Action.LIST:
                await self._list()
            case Action.SCAN:
                await self._scan()
            case Action.MARK:
                await self._mark()
            case Action.COPY:
                await self._each(step.names, self._copy)
            case Action.DELETE:
                await self._each(step.names, self._delete)
            case Action.CHECK | Action.PING:
                await self._each(step.names or (NO_CHUNK,), self._check)

    async def _each(self, names: Sequence[bytes], act: Callable[[bytes], Awaitable[bool]]) -> None:
        """Act on several chunks at once, and begin no more after `act` has returned False."""
        left = list(reversed(names))

        async def work() -> None:
            while left:
                if not await act(left.pop()):
                    left.clear()

        async with trio.open_nursery() as nursery:
            for _ in range(min(CONCURRENCY, len(names))):
                nursery.start_soon(work)

    async def _list(self) -> None:
        self.plan.begin_listing()
        try:
            await self._store.list(self.plan.add_listed)
        except FreecloudError as error:
            self.plan.begin_listing()
            self.plan.failed(trio.current_time(), self._record(error))
            return
        if vanished := self.plan.end_listing(trio.current_time()):
            self._report_damage(f"{vanished} chunks have vanished from the remote")

    async def _scan(self) -> None:
        began, version, is_complete = trio.current_time(), self._source.version(), True
        self.plan.begin_scan()
        try:
            async for name in self._source.names():
                if name is None:
                    is_complete = False
                    self._remember("some objects are not copied yet, because their chunks cannot be listed")
                else:
                    self.plan.add_needed(name)
        except DiskError:
            raise
        except FreecloudError as error:
            is_complete = False
            self._remember(f"cannot scan the file index: {error}")
        self.plan.end_scan(began, trio.current_time(), is_complete=is_complete)
        self._scanned = version if is_complete else None

    async def _mark(self) -> None:
        began = trio.current_time()
        try:
            needed: Names = await self._source.needed() if len(self.plan.inventory) else ()
        except DiskError:
            raise
        except FreecloudError as error:
            self.plan.mark_failed(trio.current_time())
            self._remember(f"no unused chunks were deleted, because the chunks in use cannot be listed: {error}")
            return
        for _ in self.plan.mark(needed, began, trio.current_time()):
            await trio.lowlevel.checkpoint()

    async def _copy(self, name: bytes) -> bool:
        try:
            ciphertext = await self._source.fetch(name)
        except FreecloudError as error:
            self.plan.skip(name, trio.current_time())
            self._remember(f"cannot copy a chunk: {error}")
            return True
        if not self.plan.reserve(name, len(ciphertext)):
            return False
        try:
            await self._store.put(name, ciphertext)
        except FreecloudError as error:
            self.plan.end_copy(name, len(ciphertext), trio.current_time(), is_stored=False)
            retry_after_s = self._record(error)
            if isinstance(error, RemoteFull):
                self.plan.provider_full(trio.current_time())
            else:
                self.plan.failed(trio.current_time(), retry_after_s)
            return False
        self.plan.end_copy(name, len(ciphertext), trio.current_time(), is_stored=True)
        return True

    async def _delete(self, name: bytes) -> bool:
        try:
            await self._store.delete(name)
        except FreecloudError as error:
            self.plan.failed(trio.current_time(), self._record(error))
            return False
        self.plan.deleted(name, trio.current_time())
        return True

    async def _check(self, name: bytes) -> bool:
        try:
            await self._get(name)
        except FreecloudError:
            return False  # `_get` has recorded it
        self.plan.requests.succeed(trio.current_time())
        return True

    async def _get(self, name: bytes) -> bytes | None:
        try:
            ciphertext = await self._store.get(name)
        except FreecloudError as error:
            self.plan.read_failed(trio.current_time(), self._record(error))
            raise
        is_intact = ciphertext is not None and name_of(ciphertext) == name
        if self.plan.was_read(name, trio.current_time(), is_intact=is_intact):
            self._report_damage(f"the remote has {'lost' if ciphertext is None else 'altered'} a chunk")
        return ciphertext if is_intact else None

    def _record(self, error: FreecloudError) -> float:
        """Record a failed request, and return the wait that the remote asked for."""
        is_new = self.failure is None or self.failure.stable_code != error.stable_code
        if is_new or trio.current_time() - self.last_error_at > 3600:
            self._note("remote.failed", str(error))
        self.failure = error
        self._remember(str(error))
        return error.retry_after_s if isinstance(error, Throttled) else 0.0

    def _report_damage(self, text: str) -> None:
        if self.last_error != text:
            self._note("remote.damaged", text)
        self._remember(text)

    def _remember(self, text: str) -> None:
        self.last_error, self.last_error_at = text, trio.current_time()
