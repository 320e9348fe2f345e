"""An observer's long polls over a metered link. The peer's group and the link are doubles."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from consensus.raft.messages import configuration_of
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.held_pull import HELD_S
from consensus.replica.host_pulls import Pulls
from consensus.replica.pull import WAIT_S, Pull, PullAnswer, PullRequest
from mesh.names import MeshId, NodeId
from mesh.rpc.server import Caller

PEER = NodeId("peer")
IDLE = PullAnswer(1, 5, PEER, 1, configuration_of(frozenset([PEER])), 0, (), use_snapshot=False)
PULL = Pull(1, PEER, PullRequest(MeshId("mesh"), LEDGER_GROUP, 1, 5, 1, int(WAIT_S * 1000)), WAIT_S + 3)


@pytest.mark.autojump
@pytest.mark.parametrize("change", [{"use_snapshot": True}, {"leader": NodeId("next")}, {"heard_ms_ago": 7000}])
async def test_an_idle_observer_asks_seldom_and_still_hears_of_a_change(change: dict[str, object]) -> None:
    source, calls = Mock(epoch=1, leader=PEER), []
    source.serve_pull.return_value, source.status.return_value.commit = IDLE, 5

    async def call(to: NodeId, method: object, request: PullRequest, *, deadline: float) -> PullAnswer:
        calls.append(request)
        return await pulls._serve_pull(Caller(NodeId("observer"), deadline), request)

    peers, observer = SimpleNamespace(call=call, is_metered_relay=lambda to: True), Mock()
    pulls = Pulls(peers, Mock(), group=lambda number: source, wake=Mock(), may_hold=lambda: True)
    async with trio.open_nursery() as nursery:
        for _ in range(turns := int(HELD_S / WAIT_S) - 2):
            await pulls.request(observer, PULL, nursery)
        assert (len(calls), observer.pull_answered.call_count) == (2, turns)
        source.serve_pull.return_value = changed = replace(IDLE, **change)
        await pulls.request(observer, PULL, nursery)
        assert observer.pull_answered.call_args.args[2] == changed
        peers.is_metered_relay = lambda to: False
        for _ in range(2):
            await pulls.request(observer, PULL, nursery)
        assert calls[-1] == PULL.request
        nursery.cancel_scope.cancel()
