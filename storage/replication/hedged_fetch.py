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
from storage.replication.untrusted_calls import UNTRUSTED_FETCH

HEDGE_S = 1.0
"""The time that one node gets to return a chunk before the next one is asked too."""


async def fetch_hedged(
    peers: Peers, name: bytes, trusted: Sequence[NodeId], untrusted: Sequence[NodeId], *, deadline: float
) -> bytes | None:
    """Return a chunk from the first node that has it, or None. Untrusted nodes are asked last."""
    found: list[bytes] = []

    async def ask(node_id: NodeId, failed: trio.Event) -> None:
        try:
            method = UNTRUSTED_FETCH if node_id in untrusted else FETCH
            content = await peers.call(node_id, method, FetchChunk(name), deadline=deadline)
        except FreecloudError:
            failed.set()
            return
        if name_of(content.ciphertext) != name:
            failed.set()  # every copy is verified
            return
        found.append(content.ciphertext)
        nursery.cancel_scope.cancel()

    with trio.move_on_at(deadline):
        async with trio.open_nursery() as nursery:
            for node_id in (*trusted, *untrusted):
                failed = trio.Event()
                nursery.start_soon(ask, node_id, failed)
                with trio.move_on_after(HEDGE_S):
                    await failed.wait()
    return found[0] if found else None
