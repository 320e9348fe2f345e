"""The loop that runs a task for each term of leadership, against a double of the ledger."""

from math import inf
from types import SimpleNamespace

import trio
import trio.testing

from consensus.ledger.leadership import while_leading
from daemon.base.changes import ChangeSignal


async def test_each_term_gets_its_own_call_even_if_the_step_down_was_missed():
    ledger, changes, calls = SimpleNamespace(is_leader=False, term=1), ChangeSignal(), []
    wait = changes.reader()

    async def lead(term):
        calls.append(f"begin {term.number}")
        while term.is_current():
            await wait(inf)
        calls.append(f"end {term.number}")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(while_leading, ledger, wait, lead)
        for ledger.is_leader, ledger.term in ((False, 1), (True, 2), (True, 2), (True, 4), (False, 4), (False, 5)):
            changes.notify()
            await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert calls == ["begin 2", "end 2", "begin 4", "end 4"]
