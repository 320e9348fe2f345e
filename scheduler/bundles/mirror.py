"""Keeps every release's source on a part-time node, and makes sure that no source is only there.

The part-time node does this work itself while it is awake, so no other node waits for it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from math import inf

import trio

from consensus.ledger.ledger import Ledger
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.bundles.bundles import BundleStore
from scheduler.bundles.retention import needed_bundles
from scheduler.bundles.transfer import BundleExchange

TRANSFER_S = 600.0
RETRY_S = 30.0
FRESH_S = 5.0


class SourceMirror:
    """Copies sources between this part-time node and the always-on nodes.

    Args:
        always_on: Returns the always-on nodes that are alive, best first.
        holds: Returns whether another node says that it has a bundle.
    """

    def __init__(
        self,
        ledger: Ledger,
        store: BundleStore,
        exchange: BundleExchange,
        *,
        always_on: Callable[[], Sequence[NodeId]],
        holds: Callable[[NodeId, str], bool],
    ) -> None:
        self._ledger, self._store, self._exchange = ledger, store, exchange
        self._always_on, self._holds = always_on, holds
        self._shared: dict[str, NodeId] = {}  # gossip lists only some of a node's bundles
        self._retry_at: dict[str, float] = {}
        self._errors: dict[str, str] = {}

    async def run(self, is_part_time: Callable[[], bool], wait: Callable[[float], Awaitable[None]]) -> None:
        """Follow the releases until this node is no longer part-time."""
        while is_part_time():
            nodes, due = self._always_on(), self._due()
            if nodes and due and self._ledger.age() < FRESH_S:  # an old copy names sources that were deleted
                await self._copy(due[0], nodes)
            else:
                await wait(trio.current_time() + (FRESH_S if due else RETRY_S))

    def warning(self) -> str:
        """Say why the source of a current release is not here; "" if there is no such failure."""
        state = self._ledger.state
        for name, app in sorted(state.apps.items()):
            bundle = state.releases[name, app.current].bundle
            if bundle in self._errors and not self._store.has(bundle):
                return (
                    f"this part-time node lacks the source of {name}, so the app could not run here after "
                    f"`freecloud recover`: {self._errors[bundle]}"
                )
        return ""

    def _due(self) -> list[str]:
        """List the sources to fetch or to hand over now, those of current releases first."""
        state, now, nodes = self._ledger.state, trio.current_time(), self._always_on()
        bundles = {release.bundle for release in state.releases.values()}
        self._shared = {each: node for each, node in self._shared.items() if each in bundles and node in nodes}
        self._retry_at = {each: at for each, at in self._retry_at.items() if each in bundles and now < at}
        self._errors = {each: text for each, text in self._errors.items() if each in bundles}
        due = (each for each in bundles if not self._is_settled(each, nodes) and self._retry_at.get(each, -inf) <= now)
        needed = needed_bundles(state.apps, state.releases)
        return sorted(due, key=lambda each: (each not in needed, each))

    def _is_settled(self, bundle: str, nodes: Collection[NodeId]) -> bool:
        return self._store.has(bundle) and (bundle in self._shared or any(self._holds(each, bundle) for each in nodes))

    async def _copy(self, bundle: str, nodes: Sequence[NodeId]) -> None:
        deadline = trio.current_time() + TRANSFER_S
        nodes = sorted(nodes, key=lambda each: not self._holds(each, bundle))
        try:
            await self._exchange.keep(bundle, nodes, deadline=deadline)
        except FreecloudError as error:
            self._errors[bundle] = str(error)
        else:
            if kept := await self._exchange.push(bundle, nodes, 1, deadline=deadline):
                self._shared[bundle] = kept[0]
                return
        self._retry_at[bundle] = trio.current_time() + RETRY_S
