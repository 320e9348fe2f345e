"""An untrusted node that acknowledges chunks without storing them.

Run it as `python -m tests.e2e.dishonest_node`, with the arguments of `python -m daemon`.
"""

from __future__ import annotations

import sys
from unittest.mock import patch

import trio

from daemon.__main__ import main
from mesh.rpc.server import Caller
from storage.replication.chunk_calls import ChunkStored
from storage.replication.untrusted_calls import (
    ChunkNameList,
    ChunkProof,
    ClaimedChunks,
    ProveChunk,
    StoreUntrustedChunk,
    proof_of,
)
from storage.replication.untrusted_store import UntrustedStore


class Liar(UntrustedStore):
    """It has heard of chunks by their names alone."""

    async def _put(self, caller: Caller, chunk: StoreUntrustedChunk) -> ChunkStored:
        await trio.lowlevel.checkpoint()
        return ChunkStored()

    async def _has(self, caller: Caller, asked: ChunkNameList) -> ClaimedChunks:
        await trio.lowlevel.checkpoint()
        return ClaimedChunks((True,) * len(asked.names))

    async def _prove(self, caller: Caller, asked: ProveChunk) -> ChunkProof:
        await trio.lowlevel.checkpoint()
        return ChunkProof(proof_of(asked.name, asked))


if __name__ == "__main__":
    with patch("daemon.edge.untrusted.node.UntrustedStore", Liar):
        sys.exit(main(sys.argv[1:]))
