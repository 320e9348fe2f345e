"""The leader's part in the SQL history: it saves the scheduled points, thins them and deletes unused chunks."""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress

import trio

from consensus.ledger.ledger_entries import RemoveSecret
from daemon.cluster.leader_wait import change_deadline
from daemon.secrets.records import change_secret
from daemon.sql.history import PROBLEM
from daemon.sql.history.operations import History
from daemon.sql.history.points import (
    DAY_MS,
    HOUR_MS,
    PAUSE_PER_WORK,
    SCHEDULED,
    Index,
    Point,
    pause_ms,
    thinned,
    with_next_epoch,
)
from mesh.backoff import Backoff
from mesh.errors import FreecloudError

RETRY_S, RETRY_S_MAX = 60.0, 600.0
WORK_PAUSE_S_MAX = 3600.0
FAILURES_SHOWN = 2
"""So many failures in a row are a problem. One can be an election."""


class Leadership:
    """The state of one term.

    Attributes:
        problem: Why the history fails, or "".
    """

    def __init__(self, history: History, pinned: Callable[[], Collection[str]]) -> None:
        self._history, self._core, self._pinned = history, history.core, pinned
        self._index: Index | None = None  # as last read; other nodes add points too
        self._maintained_ms = 0
        self._may_have_garbage = True
        self._backoff = Backoff(RETRY_S, RETRY_S_MAX)
        self._failures = 0
        self._retry_at = 0.0
        self.problem = ""

    async def step(self) -> None:
        """Do what is due. While nothing is, this reads and writes nothing."""
        if (began := trio.current_time()) < self._retry_at:
            return
        try:
            try:
                await self._save_if_due()
            finally:  # a full disk needs the room
                await self._maintain_if_due()
        except FreecloudError as error:
            self._failures += 1
            self._may_have_garbage = True
            work_pause_s = min((trio.current_time() - began) * PAUSE_PER_WORK, WORK_PAUSE_S_MAX)
            self._retry_at = trio.current_time() + max(self._backoff.failed(), work_pause_s)
            self._core.events.add("database.history-failed", f"the SQL history failed: {error}")
            if self._failures >= FAILURES_SHOWN:
                await self._publish(str(error))
            return
        self._failures = 0
        self._backoff.reset()
        await self._publish("")

    async def _save_if_due(self) -> None:
        history = self._history
        if self._index is not None and not await self._is_due(self._index):
            return
        index = self._index = await history.store.index()
        if not await self._is_due(index):
            return
        position, has_objects = await history.current_state()
        if has_objects:
            await history.take(SCHEDULED)
        elif index.newest is not None:  # the last tables' points begin to age
            now_ms = await self._core.leaders_clock.now_ms()
            empty = Point(now_ms, SCHEDULED, is_marked=False, position=position)
            await history.add(empty, index, lacks_tables=bool(index.newest.tables))
        self._index = await history.store.index()

    async def _is_due(self, index: Index) -> bool:
        instances = self._history.instances
        if (newest := index.newest) is None or not any(point.root for point in index.points):
            return await instances.has_objects()
        elapsed_ms = abs(await self._core.leaders_clock.now_ms() - newest.at_ms)
        has_changed = instances.store.applied != newest.position
        if has_changed and not newest.root:
            has_changed = await instances.has_objects()
        return elapsed_ms >= (pause_ms(index) if has_changed else DAY_MS)

    async def _maintain_if_due(self) -> None:
        store, now_ms = self._history.store, await self._core.leaders_clock.now_ms()
        if abs(now_ms - self._maintained_ms) < HOUR_MS:
            return
        before = await store.index()
        await self._core.ledger.read_barrier(deadline=change_deadline(self._core))
        pinned = set(self._pinned())
        self._index = await store.change_index(lambda index: thinned(index, now_ms, pinned))
        if {point.root for point in before.points} - {point.root for point in self._index.points}:
            self._may_have_garbage = True
        if self._may_have_garbage and (has_garbage := await store.collect()):
            self._index = await store.change_index(lambda index: with_next_epoch(index, now_ms))
        else:
            has_garbage = False
        self._may_have_garbage, self._maintained_ms = has_garbage, now_ms

    async def _publish(self, problem: str) -> None:
        """Tell the other nodes. If that fails too, this node still shows the problem, and the next step tries again."""
        self.problem, ledger, text = problem, self._core.ledger, problem.encode()
        with suppress(FreecloudError):
            deadline = change_deadline(self._core)
            if problem:
                await change_secret(
                    ledger, self._core.keys, PROBLEM, lambda old: None if old == text else text, deadline=deadline
                )
            elif PROBLEM in ledger.state.secrets:
                await ledger.propose(RemoveSecret(PROBLEM), deadline=deadline)
