"""Keeps a full disk from stopping the node through one of its maintenance tasks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from consensus.log.disk import NoSpace

RETRY_S = 15.0


async def retry_while_full(task: Callable[[], Awaitable[None]]) -> None:
    """Run a task, and start it again after a pause whenever it raises `NoSpace`. `status` reports the disk.

    Even a read can need space: SQLite creates a file when it opens an object index that was closed for being idle.
    """
    while True:
        try:
            await task()
            break
        except* NoSpace:
            pass
        await trio.sleep(RETRY_S)
