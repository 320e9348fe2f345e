"""Hedged reads: requests a chunk from further nodes when one is slow, and returns the first intact copy.

Source: Dean and Barroso, "The Tail at Scale" (2013).
"""

from __future__ import annotations

from collections.abc import Sequence

import trio

from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from storage.chunks.chunks import name_of
from storage.replication.chunk_calls import FETCH, FetchChunk
from storage.replication.untrusted_calls import GUEST_FETCH

HEDGE_S = 1.0
"""For one node to give a chunk before the next one is asked as well."""


async def first_given(
    peers: Peers, name: bytes, trusted: Sequence[NodeId], guests: Sequence[NodeId], *, deadline: float
) -> bytes | None:
    """Ask one after the other, guests last, and the next one already when one takes long; None: nobody gave it."""
    found: list[bytes] = []

    async def ask(node_id: NodeId, failed: trio.Event) -> None:
        try:
            method = GUEST_FETCH if node_id in guests else FETCH
            content = await peers.call(node_id, method, FetchChunk(name), deadline=deadline)
        except FreecloudError:
            failed.set()
            return
        if name_of(content.sealed) != name:
            failed.set()  # nobody's word is taken for it
            return
        found.append(content.sealed)
        nursery.cancel_scope.cancel()

    with trio.move_on_at(deadline):
        async with trio.open_nursery() as nursery:
            for node_id in (*trusted, *guests):
                failed = trio.Event()
                nursery.start_soon(ask, node_id, failed)
                with trio.move_on_after(HEDGE_S):
                    await failed.wait()
    return found[0] if found else None
