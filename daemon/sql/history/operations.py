"""Saves points and restores from them, on any trusted node. The work on the databases runs in `child`."""

from __future__ import annotations

import base64
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from daemon.base.children import Child, Message, spawn
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.sql.history import EMPTY_POINT, LEVEL
from daemon.sql.history.points import HOUR_MS, SCHEDULED, Index, Point, with_first_epoch, with_point
from daemon.sql.history.store import HistoryStore
from daemon.sql.instances import Instances
from daemon.sql.sql_access import OWNER
from mesh.errors import DeadlineError, FreecloudError, MissingError, UnavailableError
from mesh.levels import GATE
from storage.objects.service import Files

PROGRAM = (sys.executable, "-P", "-m", "daemon.sql.history.child")
PROCESS = "the SQL history's process"

SAVES_MAX, RESTORES_MAX = 8, 4
PUTS_MAX = 4
START_S, FIX_S = 120.0, 15.0
STALL_S = 3600.0
"""For the child's next message. It sends none while it reads rows that it has stored before, or builds an index."""

ATTEMPTS = 3
LOST = "db.snapshot-lost"

Report = Callable[[str], Awaitable[None]]
Get = Callable[[str], Awaitable[bytes]]


class History:
    def __init__(self, core: NodeCore, files: Files, instances: Instances) -> None:
        self.core, self.instances = core, instances
        self.store = HistoryStore(files)
        self._saves, self._restores = trio.Semaphore(SAVES_MAX), trio.Semaphore(RESTORES_MAX)
        self._saving: set[trio.Event] = set()

    @asynccontextmanager
    async def prepare(
        self, reason: str, database: str = OWNER, *, is_marked: bool = False
    ) -> AsyncIterator[PreparedPoint]:
        GATE.require(LEVEL)
        async with AsyncExitStack() as stack:
            self._saving.add(done := trio.Event())
            stack.callback(self._saving.remove, done)
            stack.callback(done.set)
            point = PreparedPoint(self, reason, is_marked, lambda: self._start_saving(stack, database))
            await point.start()
            yield point

    async def _start_saving(self, stack: AsyncExitStack, database: str) -> Child:
        with trio.move_on_after(START_S):
            await stack.enter_async_context(self._saves)
            child = await stack.enter_async_context(spawn(PROGRAM, PROCESS))
            await child.send({"job": "save", "home": str(self.core.home.root.absolute()), "database": database})
            await child.wait_ready()
            return child
        raise DeadlineError("cannot save a point of the SQL history", why=f"it did not begin within {START_S:g} s")

    async def take(self, reason: str, database: str = OWNER) -> str:
        """Save a point, and return its id. If nothing has changed since the newest point, start no process."""
        GATE.require(LEVEL)
        position, has_objects = await self.current_state()
        if not has_objects:
            return EMPTY_POINT
        index = await self.store.index()
        if (newest := index.newest) is not None and newest.position == position:
            return await self._repeat(index, newest, reason)
        for _ in range(ATTEMPTS - 1):
            try:
                return await self._take_once(reason, database)
            except UnavailableError as error:
                if error.stable_code != LOST:
                    raise
        return await self._take_once(reason, database)

    async def _take_once(self, reason: str, database: str) -> str:
        async with self.prepare(reason, database, is_marked=reason != SCHEDULED) as point:
            await point.fix()
            return await point.save()

    async def _repeat(self, index: Index, newest: Point, reason: str) -> str:
        now_ms = await self.core.leaders_clock.now_ms()
        if newest.reason == reason and abs(now_ms - newest.at_ms) < HOUR_MS:
            return newest.id
        same = replace(newest, at_ms=now_ms, reason=reason, is_marked=reason != SCHEDULED, added_bytes=0, took_ms=0)
        return await self.add(same, index)

    async def add(self, point: Point, began: Index, *, lacks_tables: bool = False) -> str:
        added = await self.store.change_index(lambda index: with_point(index, point, began, lacks_tables=lacks_tables))
        return str(added.last_id)

    async def current_state(self) -> tuple[int, bool]:
        """Return the index of the SQL store's last entry, and whether any database has something to save."""
        await self.core.ledger.read_barrier(deadline=change_deadline(self.core))
        position = self.instances.store.applied
        return position, await self.instances.has_objects()

    async def wait_for_saves(self, report: Report) -> None:
        """Wait for the points that this node is saving, because one may have the table that was just dropped."""
        if saving := list(self._saving):
            await report("waiting for a point that is being saved")
        with trio.move_on_after(STALL_S):
            for done in saving:
                await done.wait()

    async def find(self, point_id: str) -> Point:
        if point_id == EMPTY_POINT:
            return Point(0, "", is_marked=False, position=0, id=EMPTY_POINT)
        if (point := (await self.store.index()).find(point_id)) is None:
            raise MissingError(f"the SQL history has no point {point_id!r}", hint="see `freecloud db history`")
        return point

    async def restore_app(self, point_id: str, app: str, into: str, report: Report) -> None:
        job = {"job": "app", "root": (await self.find(point_id)).root, "app": app, "into": into}
        await self._restore(job, partial(_relay, report))

    async def load_app(self, pieces: AsyncIterator[bytes], app: str, into: str, report: Report) -> None:
        """Do what `restore_app` does, with records in the format of `daemon.sql.dump.record_stream`."""
        job = {"job": "stream", "app": app, "into": into}
        await self._restore(job, partial(_relay, report), lambda name: anext(pieces, b""))

    async def restore_table(
        self, points: Sequence[Point], wanted: Message, tell: Callable[[Message], Awaitable[None]]
    ) -> Message:
        """Restore from one of these points. `wanted` has the fields of `table_restore.Wanted`."""
        roots = {point.root: point.id for point in points}  # the newest of equal points
        listed = [(point.id, point.root) for point in points if roots[point.root] == point.id]
        return await self._restore({"job": "table", "points": listed, "wanted": wanted}, tell)

    async def _restore(
        self, job: Message, tell: Callable[[Message], Awaitable[None]], get: Get | None = None
    ) -> Message:
        with trio.move_on_after(START_S) as waiting:
            await self._restores.acquire()
        if waiting.cancelled_caught:
            raise DeadlineError(f"too many restores are in progress (the limit is {RESTORES_MAX})", hint="try again")
        try:
            async with spawn(PROGRAM, PROCESS) as child:
                await child.send(job | {"home": str(self.core.home.root.absolute())})
                return await self.serve(child, tell, get)
        finally:
            self._restores.release()

    async def serve(
        self, child: Child, tell: Callable[[Message], Awaitable[None]] | None = None, get: Get | None = None
    ) -> Message:
        """Fetch and store chunks for a child, and return its result once all are stored."""
        get = get or self.store.get
        turns = trio.Semaphore(PUTS_MAX)
        failures: list[FreecloudError] = []
        result: Message = {}

        async def put(name: str, content: bytes) -> None:
            try:
                self.core.headroom.check_chunk_copy()  # the rest of the disk is for the present data
                await self.store.put(name, content)
            except FreecloudError as error:
                failures.append(error)
                nursery.cancel_scope.cancel()
            finally:
                turns.release()

        async with trio.open_nursery() as nursery:
            try:
                while "result" not in (message := await _receive(child, STALL_S)):
                    if "get" in message:
                        await child.send({"chunk": base64.b64encode(await get(message["get"])).decode()})
                    elif "put" in message:
                        content = await child.receive_bytes((await _receive(child, STALL_S))["bytes"])
                        await turns.acquire()
                        nursery.start_soon(put, message["put"], content)
                    elif tell is not None:
                        await tell(message)
                result = message["result"]
            except FreecloudError as error:  # it would leave the nursery in a group
                failures.append(error)
                nursery.cancel_scope.cancel()
        if failures:
            raise failures[0]
        return result


async def _relay(report: Report, message: Message) -> None:
    await report(message["progress"] if "progress" in message else f"warning: {message['warning']}")


async def _receive(child: Child, timeout_s: float) -> Message:
    with trio.move_on_after(timeout_s):
        return await child.receive()
    raise DeadlineError(f"{PROCESS} was stopped", why=f"it did not respond for {timeout_s:g} s")


class PreparedPoint:
    """A point whose snapshot can be taken within milliseconds. Call `fix`, and within ten minutes `save`."""

    def __init__(self, history: History, reason: str, is_marked: bool, start: Callable[[], Awaitable[Child]]) -> None:
        self._history, self._start = history, start
        self._point = Point(0, reason, is_marked, position=0)
        self._child: Child | None = None
        self._start_s = 0.0

    async def start(self) -> None:
        """Start the child, unless there is nothing to save."""
        if self._child is None and (await self._history.current_state())[1]:
            began = trio.current_time()
            self._child = await self._start()
            self._start_s = trio.current_time() - began
        await self._history.core.leaders_clock.now_ms()  # so that `fix` need not ask the leader

    async def fix(self) -> None:
        """Take the snapshot. It has every transaction that was committed before this call."""
        history = self._history
        if self._child is None:  # the first table may have been created meanwhile
            await self.start()
        position = history.instances.store.applied
        self._point = replace(self._point, at_ms=await history.core.leaders_clock.now_ms(), position=position)
        if self._child is not None:
            await self._child.send({"fix": True})
            await _receive(self._child, FIX_S)

    async def save(self) -> str:
        """Store the snapshot, and return the point's id."""
        assert self._point.at_ms, "`fix` comes first"
        if self._child is None:
            return EMPTY_POINT
        history, began = self._history, trio.current_time()
        index = await history.store.index()
        if not index.epoch_ms:  # none is stored yet, and all writers need the same key
            index = await history.store.change_index(lambda stored: with_first_epoch(stored, self._point.at_ms))
        base = index.newest
        await self._child.send({"key": index.key, "epoch": index.epoch, "root": base.root if base else ""})
        saved: dict[str, Any] = await history.serve(self._child)
        if "lost" in saved:
            raise UnavailableError("cannot save a point of the SQL history", **saved["lost"], code=LOST)
        lacks_tables = saved.pop("lacks_tables")
        took_ms = round((self._start_s + trio.current_time() - began) * 1000)
        return await history.add(replace(self._point, **saved, took_ms=took_ms), index, lacks_tables=lacks_tables)
