"""A leader that is to be removed hands over first, however often the request has to be repeated."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, cast

import pytest
import trio

from consensus.ledger.ledger import Ledger
from consensus.proposals.outcomes import Quorum
from daemon.base.changes import ChangeSignal
from daemon.cluster.handover import HandedOver, VoterHandover
from mesh.errors import RefusedError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer
from tests.unit.consensus.test_ledger_state import member

OTHER = NodeId("other")


@dataclass
class TwoVoters:
    """A quiet mesh whose leader may hand over only when the other voter has caught up, which is told to nobody."""

    change_signal: ChangeSignal
    leader: NodeId
    refusals: int
    voters: tuple[NodeId, ...] = field(init=False)

    def __post_init__(self) -> None:
        self.voters = (self.leader, OTHER)

    def quorum(self) -> Quorum:
        return Quorum(self.voters, self.voters, True, False)

    async def propose(self, entry: object, *, deadline: float) -> None:
        self.change_signal.notify()

    async def call(self, node_id: NodeId, method: object, request: object, *, deadline: float) -> HandedOver:
        if self.refusals:
            self.refusals -= 1
            raise RefusedError("no other voter could take over")
        self.leader, self.voters = OTHER, (OTHER,)
        self.change_signal.notify()
        return HandedOver(OTHER)


@pytest.mark.autojump
async def test_a_leader_that_cannot_hand_over_yet_is_asked_again_though_nothing_changes() -> None:
    change_signal, leaving = ChangeSignal(), member(1)
    mesh = cast(Any, TwoVoters(change_signal, leaving.node_id, refusals=2))
    succession = VoterHandover(cast(Ledger, mesh), cast(Peers, mesh), RpcServer(), change_signal)
    await succession.demote(leaving, deadline=trio.current_time() + 10.0)
    assert mesh.voters == (OTHER,)
