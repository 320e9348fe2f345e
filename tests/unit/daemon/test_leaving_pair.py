"""A node of two that stops gives up its vote. Doubles stand for the cluster state and the index groups."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from consensus.ledger.ledger_entries import MarkLeaving
from consensus.ledger.main_node import Pair
from consensus.raft.messages import configuration_of
from daemon.cluster.shutdown import Shutdown


@pytest.mark.parametrize(("reached", "expected"), [(("main", "second"), [MarkLeaving(3)]), (("main",), [])])
def test_a_stop_during_an_election_hands_over_unless_the_other_node_is_silent(reached, expected) -> None:
    proposed = []

    async def propose(entry: MarkLeaving, *, deadline: float) -> None:
        proposed.append(entry)

    ledger = SimpleNamespace(
        node_id="main",
        pair=Pair("main", "second", is_alone=False),
        leader=None,
        quorum=lambda: SimpleNamespace(reached=reached),
        propose=propose,
        configuration=configuration_of(frozenset({"second"})),
    )
    shutdown = Shutdown.__new__(Shutdown)
    shutdown._ledger, shutdown._index_groups, shutdown._boot_counter = ledger, SimpleNamespace(hosted={}), 3
    trio.run(shutdown._leave_pair)
    assert proposed == expected
