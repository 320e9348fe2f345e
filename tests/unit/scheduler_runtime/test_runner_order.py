"""That the runner misses no end of a replica, at whatever moment it comes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from consensus.ledger.ledger_entries import MarkBack, MarkOut
from gossip.record import ReplicaHealth, ReplicaReport
from scheduler.runtimes.messages import ReplicaPlan
from tests.unit.scheduler_runtime.node import MANIFEST, LocalLedger, Node, Sources

STEPS = 8
"""Turns of trio's loop; the runner needs fewer to look at a change and wait for the next one."""

ROUNDS = 20
"""Who is first within a turn is chance."""


class Held:
    """A replica that ends when the test says so."""

    last: Held

    def __init__(self, plan: ReplicaPlan, around: object, **_: Any) -> None:
        self.plan = plan
        self.retiring = False
        self.report = ReplicaReport(plan.replica_id, plan.app, 1, 0, ReplicaHealth.STARTING, 0, 0, "")
        self.ports_given = (0, 0)
        self.end, self.ended = trio.Event(), trio.Event()
        Held.last = self

    def retire(self, reason: str, **waits: float) -> None:
        self.retiring = True

    async def run(self) -> None:
        await self.end.wait()


async def test_a_replica_whose_place_is_given_back_while_it_ends_starts_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("scheduler.agent.runner.Replica", Held)
    ledger = LocalLedger()
    async with Node(tmp_path, ledger, Sources()).running() as node:
        ledger.deploy(MANIFEST + "exclusive: true\n", "source")
        ledger.assign("web", 1)
        await trio.testing.wait_all_tasks_blocked()
        for steps in ROUNDS * list(range(STEPS)):
            ledger.say(MarkOut(ledger.me.node_id, "down too long"))
            await trio.testing.wait_all_tasks_blocked()
            ledger.say(MarkBack(ledger.me.node_id))
            for _ in range(steps):
                await trio.lowlevel.checkpoint()
            Held.last.end.set()
            await trio.testing.wait_all_tasks_blocked()
            assert node.runner.replica("web-1") is not None, f"nothing runs; it ended {steps} turns after the change"
