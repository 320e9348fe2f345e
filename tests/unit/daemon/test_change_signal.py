"""The signal that wakes a daemon's loops."""

from __future__ import annotations

from math import inf

import trio

from daemon.base.changes import ChangeSignal


async def test_a_loop_that_beats_until_another_task_has_run_lets_that_task_run():
    change_signal, done = ChangeSignal(), trio.Event()
    wait = change_signal.reader()

    async def other():
        done.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(other)
        for _ in range(10):
            change_signal.notify()
            await wait(inf)
        assert done.is_set()
