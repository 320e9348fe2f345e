"""Advertises this node's storage capacity in the cluster state, where it weights the assignment of partitions.

Free space fluctuates, and every update could move partitions. So a node reports only a large and lasting change. It
reports a full disk immediately.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from consensus.layout.state import Offer, for_layout
from consensus.ledger.ledger import Ledger
from consensus.log.disk import NoSpace
from mesh.errors import FreecloudError
from mesh.loop.sleep import next_grid_time
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore

MIB = 1 << 20

CHANGE_DIVISOR = 8
"""A change of capacity is reported once it exceeds one part in this many."""

STEADY_S = 600.0
"""How long a change must last. A node that is down keeps its partitions for the same time."""

CHECK_EVERY_S = 60.0
RETRY_S = 5.0
PROPOSE_S = 10.0


class CapacityReporter:
    """The background task that keeps this node's advertised storage capacity up to date.

    Args:
        me: This node.
        ledger: The cluster state, which receives the updates.
        store: The local chunk store.
        free_bytes: Returns the space that is left for more chunks; none when the disk is full.
        wait: Returns when the mesh changes, or at the given time.
    """

    def __init__(
        self,
        me: NodeId,
        ledger: Ledger,
        store: LazyChunkStore,
        *,
        free_bytes: Callable[[], int],
        wait: Callable[[float], Awaitable[None]],
    ) -> None:
        self._me = me
        self._ledger = ledger
        self._store = store
        self._free_bytes = free_bytes
        self._wait = wait
        self._off_since: float | None = None

    async def run(self) -> None:
        """Keep the advertised capacity up to date, until cancelled."""
        check_at = 0.0
        while True:
            state = self._ledger.state
            me = state.active_members().get(self._me)
            is_missing = me is not None and me.trusted and self._me not in state.layout.capacities
            if state.mesh is None:
                await self._wait(float("inf"))
            elif is_missing or trio.current_time() >= check_at:
                is_current = await self.report()
                check_at = next_grid_time(CHECK_EVERY_S)
                if not is_current:
                    await trio.sleep(RETRY_S)
                    check_at = 0.0
            else:
                await self._wait(check_at)

    async def report(self) -> bool:
        """Report the capacity if that is due, and return whether the cluster state is up to date."""
        known = self._ledger.state.layout.capacities.get(self._me)
        try:
            await trio.to_thread.run_sync(self._store.has, ())  # opens the store, whose statistics are zero until then
        except NoSpace:
            return False
        free_bytes = self._free_bytes()
        weight = max(1, (self._store.statistics().stored_bytes + free_bytes) // MIB)
        if known is not None and known.has_room and not free_bytes:
            weight = known.weight  # what fills the disk may be gone in a minute
        offer = Offer(weight, free_bytes > 0)
        if not self._is_due(known, offer):
            return True
        try:
            await self._ledger.propose(for_layout(offer), deadline=trio.current_time() + PROPOSE_S)
        except FreecloudError:
            return False
        self._off_since = None
        return True

    def _is_due(self, known: Offer | None, offer: Offer) -> bool:
        if known is None or (known.has_room and not offer.has_room):
            return True
        if known.has_room == offer.has_room and abs(offer.weight - known.weight) * CHANGE_DIVISOR <= known.weight:
            self._off_since = None
            return False
        if self._off_since is None:
            self._off_since = trio.current_time()
        return trio.current_time() >= self._off_since + STEADY_S
