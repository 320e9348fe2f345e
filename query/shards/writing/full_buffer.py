"""Retry a commit that was refused because the write buffer of sharded tables is full.

Committed changes wait in that replicated buffer until they are copied to their shards, which frees space.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from query.errors import SqlError
from query.execution.runner import Runner
from query.store.refusals import is_buffer_full

WAIT_S = 10.0
FIRST_PAUSE_S = 0.1
PAUSE_S_MAX = 2.0
"""The leader drains this often. Each attempt stages the whole transaction again."""


async def retry_while_full(runner: Runner, propose: Callable[[], Awaitable[None]]) -> None:
    """Propose a commit, and again for `WAIT_S` after the store first refuses it for lack of room.

    Raises:
        SqlError: 53400, the buffer stayed full; 57014, the statement was cancelled while it waited.
    """
    deadline, pause_s = None, FIRST_PAUSE_S
    while True:
        try:
            return await propose()
        except SqlError as error:
            deadline = deadline or trio.current_time() + WAIT_S
            if not is_buffer_full(error) or trio.current_time() >= deadline:
                raise
        with runner.waiting("ShardBuffer"):
            await runner.wait(partial(trio.sleep_until, min(deadline, trio.current_time() + pause_s)))
        pause_s = min(2 * pause_s, PAUSE_S_MAX)
