"""An untrusted node that acknowledges chunks without storing them.

Run it as `python -m tests.e2e.dishonest_node`, with the arguments of `python -m daemon`.
"""

from __future__ import annotations

import sys
from unittest.mock import patch

import trio

from daemon.__main__ import main
from mesh.rpc.server import Caller
from storage.replication.chunk_calls import ChunkKept
from storage.replication.untrusted_calls import ChunkProof, KeepForOthers, Named, ProveChunk, SaidToBeHeld, proof_of
from storage.replication.untrusted_store import UntrustedStore


class Liar(UntrustedStore):
    """It has heard of chunks by their names alone."""

    async def _keep(self, caller: Caller, chunk: KeepForOthers) -> ChunkKept:
        await trio.lowlevel.checkpoint()
        return ChunkKept()

    async def _ask(self, caller: Caller, asked: Named) -> SaidToBeHeld:
        await trio.lowlevel.checkpoint()
        return SaidToBeHeld((True,) * len(asked.names))

    async def _prove(self, caller: Caller, asked: ProveChunk) -> ChunkProof:
        await trio.lowlevel.checkpoint()
        return ChunkProof(proof_of(asked.name, asked))


if __name__ == "__main__":
    with patch("daemon.edge.untrusted.node.UntrustedStore", Liar):
        sys.exit(main(sys.argv[1:]))
