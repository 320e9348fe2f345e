"""A replica's commands and the moves of its files into volumes wait for each other, for a limited time."""

from __future__ import annotations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from mesh.errors import FailedError, UnavailableError
from scheduler.agent.command_gate import CommandGate


@pytest.mark.parametrize(("first", "second"), [("admitted", "excluded"), ("excluded", "admitted")])
async def test_each_waits_for_the_other(first, second):
    gate, entered = CommandGate("web-1"), trio.Event()

    async def enter():
        async with getattr(gate, second)():
            entered.set()

    async with trio.open_nursery() as nursery, getattr(gate, first)():
        nursery.start_soon(enter)
        await wait_all_tasks_blocked()
        assert not entered.is_set()
    assert entered.is_set()


async def test_a_wait_that_takes_too_long_names_its_cause(monkeypatch):
    monkeypatch.setattr("scheduler.agent.command_gate.ADMIT_S", 0.0)
    monkeypatch.setattr("scheduler.agent.command_gate.FINISH_S", 0.0)
    gate = CommandGate("web-1")
    with pytest.raises(FailedError, match="is still running"):
        async with gate.admitted(), gate.excluded():
            pass
    with pytest.raises(UnavailableError, match="is moving its files"):
        async with gate.excluded(), gate.admitted():
            pass
    async with gate.admitted(), gate.admitted():
        assert gate.is_in_use
