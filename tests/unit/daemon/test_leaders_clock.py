"""By which clock an API token lives on a node that does not lead."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from consensus.ledger.ledger import Ledger
from daemon.cluster import leaders_clock
from daemon.cluster.leaders_clock import ClockTime, LeadersClock
from mesh.errors import UnreachableError
from mesh.names import NodeId
from tests.unit.mesh.nodes import Node, make_nodes, running

HERE_MS, THERE_MS = 1_700_000_000_000, 1_700_003_600_000
NEAR_MS = 60_000


def clock_of(node: Node, ledger: Any, wall_ms: int) -> LeadersClock:
    return LeadersClock(cast(Ledger, ledger), node.peers, node.server, lambda: wall_ms)


def following(leader: NodeId | None) -> Any:
    return SimpleNamespace(leader=leader, is_leader=False)


async def test_it_is_the_leaders_and_goes_on_when_there_is_none(tmp_path: Path) -> None:
    here, there = make_nodes(tmp_path, 2)
    ledger = following(None)
    clock = clock_of(here, ledger, HERE_MS)
    clock_of(there, SimpleNamespace(leader=there.id, is_leader=True), THERE_MS)
    async with running([here, there]):
        assert await clock.now_ms() == HERE_MS, "no leader was ever heard"
        ledger.leader = there.id
        assert 0 <= await clock.now_ms() - THERE_MS < NEAR_MS
        ledger.leader = None
        assert 0 <= await clock.now_ms() - THERE_MS < NEAR_MS
        ledger.is_leader = True
        assert await clock.now_ms() == HERE_MS


async def test_a_leader_that_does_not_answer_is_not_asked_for_every_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leaders_clock, "RETRY_S", leaders_clock.QUERY_EVERY_S)
    here, there = make_nodes(tmp_path, 2)
    clock = clock_of(here, following(there.id), HERE_MS)
    async with running([here]):
        assert await clock.now_ms() == HERE_MS
        dialled = here.peers.statistics().dials
        assert await clock.now_ms() == HERE_MS
        assert here.peers.statistics().dials == dialled


@pytest.mark.autojump
async def test_a_failed_first_request_is_repeated_within_seconds() -> None:
    answers = [UnreachableError("no link"), ClockTime(THERE_MS)]

    async def call(*_: Any, deadline: float) -> ClockTime:
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return answer

    peers: Any = SimpleNamespace(call=call)
    server: Any = SimpleNamespace(register=lambda *_: None)
    clock = LeadersClock(following(NodeId("leader")), peers, server, lambda: HERE_MS)
    assert await clock.now_ms() == HERE_MS
    await trio.sleep(leaders_clock.RETRY_S + 1)
    assert 0 <= await clock.now_ms() - THERE_MS < NEAR_MS
