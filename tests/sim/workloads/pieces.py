"""Pieces of files that are stored while nodes drain, are away and have another disk, and the table follows them.

`checkers/chunk_copies.py` checks each deleted copy. At the end, every acknowledged chunk must still exist.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from consensus.layout.state import Offer, for_layout
from consensus.ledger.ledger_state import LedgerState
from tests.sim.checkers.violation import Violation
from tests.sim.client import PATIENCE
from tests.sim.history import Outcome
from tests.sim.node import Node
from tests.sim.workloads.workload import Workload

NAME_BYTES = 32
OFFER_SHARE = 0.15
"""Of what clients do: a disk has become larger, smaller or full."""

WEIGHTS = (100, 1000, 4000)


class Pieces(Workload):
    name = "pieces"

    def act(self, client: str, done: Callable[[], None]) -> None:
        host = self.clients.any_host(self.rng)
        if self.rng.random() < OFFER_SHARE:
            offer = Offer(self.rng.choice(WEIGHTS), self.rng.random() < 0.8)
            self.clients.propose(
                host, self.clients.begin(client, "offer", host.name), lambda state: for_layout(offer), done
            )
            return
        piece = self.rng.randbytes(NAME_BYTES)
        operation = self.clients.begin(client, "keep", piece.hex()[:8])

        def finish(is_kept: bool) -> None:
            if operation.outcome is Outcome.OPEN:
                # The ledger knows nothing of it, so its history has nothing to say.
                operation.finish(self.world.agenda.now, Outcome.NOTHING, answer="kept" if is_kept else "in doubt")
                done()

        def arrive() -> None:
            node = host.process
            assert isinstance(node, Node)
            node.keeping.keep(piece, partial(kept, node, _counted_on(node.state)))

        def kept(node: Node, nodes_before: int, is_kept: bool) -> None:
            if is_kept:
                node.pieces.called_kept(piece, min(nodes_before, _counted_on(node.state)))
            finish(is_kept)

        if host.process is not None:
            self.world.later(host, 0.0, arrive)
        self.world.agenda.after(self.world.options.request_s * PATIENCE, finish, False)

    def check(self, final: LedgerState) -> None:
        node = next(node for host in self.world.alive() if isinstance(node := host.process, Node))
        disks = node.pieces.on.values()
        for piece, least in node.pieces.kept.items():
            if sum(piece in held for held in disks) < least:
                raise Violation("pieces", f"{piece.hex()[:8]} was kept, and is nowhere")


def _counted_on(state: LedgerState) -> int:
    members = state.active_members().items()
    return sum(member.is_always_on and member.seen_alive and node not in state.outs for node, member in members)
