"""Runs the coordinator that places SQL shards, for one term as Raft leader.

It polls the nodes and servers that store shards, and proposes the coordinator's decisions as log entries.
"""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.leadership import Term
from daemon.cluster.core import NodeCore
from daemon.sql.shards.cluster import Cluster
from mesh.errors import FreecloudError
from query.shards.messages import Poll, Report
from query.shards.placing.coordinator import MOVING_S, Coordinator, Decision
from query.shards.snapshot import MORE_TO_TRIM
from query.shards.transitions import Advance, MapEntry
from query.store.entries import SQL
from query.store.proposing import propose
from query.store.refusals import CODE

ROUND_S = 3.0
"""A round ends without the holders that have been silent for this long. Their reports count in a later round."""

PROPOSE_S = 10.0
RETRY_S = 1.0

TRIMS_MAX = 8
"""Entries that only trim, between two rounds."""


async def propose_change(core: NodeCore, entry: MapEntry, deadline: float) -> str:
    """Apply an entry to the shard map, and return its result. It raises like `Ledger.propose`."""
    return (await propose(core.ledger, SQL.encode(entry), deadline=deadline)).detail


class Leadership:
    def __init__(self, core: NodeCore, cluster: Cluster, term: Term) -> None:
        self._core, self._cluster, self._ledger = core, cluster, core.ledger
        self._term = term
        self._coordinator = Coordinator(core.config.limits.files_repair_after_s)
        self._answered = trio.Event()
        self._refusal = ""

    async def run(self) -> None:
        """Return when this term's leadership has ended."""
        coordinator = self._coordinator
        async with trio.open_nursery() as nursery:
            while self._term.is_current():
                applied, change_signal = self._ledger.state.applied, self._core.change_signal.count
                facts = await self._cluster.facts()
                polls = coordinator.polls(trio.current_time(), facts)
                if polls is None:
                    await self._wait_for_change(applied, change_signal)
                    continue
                for holder, poll in polls.items():
                    nursery.start_soon(self._poll, holder, poll)
                with trio.move_on_after(ROUND_S):
                    while coordinator.is_waiting(trio.current_time(), ROUND_S):
                        self._answered = trio.Event()
                        await self._answered.wait()
                facts = await self._cluster.facts(with_marks=True)
                if self._term.is_current():
                    await self._carry_out(coordinator.decide(trio.current_time(), facts))
            nursery.cancel_scope.cancel()

    async def _poll(self, holder: str, poll: Poll) -> None:
        outcome = await self._cluster.ask(holder, poll, Report)
        self._coordinator.answered(trio.current_time(), holder, outcome)
        self._answered.set()

    async def _wait_for_change(self, applied: int, change_signal: int) -> None:
        """Sleep until the coordinator's time, or until an entry was applied or gossip has news."""
        with trio.move_on_at(self._coordinator.wake_at) as waiting:
            await trio.sleep(MOVING_S)
            async with trio.open_nursery() as nursery:

                async def wait_for_entry() -> None:
                    await self._ledger.wait_index(applied + 1, deadline=inf)
                    waiting.cancel()

                nursery.start_soon(wait_for_entry)
                await self._core.change_signal.wait_after(change_signal)
                waiting.cancel()

    async def _carry_out(self, decision: Decision) -> None:
        try:
            result = ""
            for entry in decision.entries:
                result = await propose_change(self._core, entry, trio.current_time() + PROPOSE_S)
            for kind, text in decision.events:
                self._core.events.add(kind, text)
            for _ in range(TRIMS_MAX):
                if result == MORE_TO_TRIM:
                    trim = Advance((await self._cluster.facts()).map.version, 0, ())
                    result = await propose_change(self._core, trim, trio.current_time() + PROPOSE_S)
        except FreecloudError as error:
            if error.stable_code != f"{CODE}40001" and str(error) != self._refusal:  # 40001: the map has changed
                self._refusal = str(error)
                self._core.events.add("shards.refused", f"cannot update the shard map: {error}")
            await trio.sleep(RETRY_S)
        else:
            self._refusal = ""
