"""The operations that differ between the synchronous and the asynchronous client by more than `await`."""

from __future__ import annotations

import time
from collections.abc import Callable


def sleep(seconds: float) -> None:
    time.sleep(seconds)


async def async_sleep(seconds: float) -> None:
    import anyio

    await anyio.sleep(seconds)


def run_blocking[T](work: Callable[[], T]) -> T:
    return work()


async def async_run_blocking[T](work: Callable[[], T]) -> T:
    import anyio.to_thread

    return await anyio.to_thread.run_sync(work)
