"""Reads a chunk from an outside storage service, such as S3, if the cluster's nodes do not return it in time."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

Outside = Callable[[bytes, float, set[str]], Awaitable[bytes | None]]
"""Takes a chunk's name, a deadline and the remotes to skip, and returns the verified chunk or None.

It adds the remotes that did not answer to the set, so that a caller with many chunks waits for each only once.
"""

OUTSIDE_AFTER_S = 10.0
"""Providers charge for reads, so the nodes get this long. One that hangs must not use up the reader's time."""


async def nodes_then_outside(
    from_nodes: Callable[[], Awaitable[bytes | None]], outside: Outside, name: bytes, deadline: float
) -> tuple[bytes | None, bool]:
    """Return the chunk or None, and whether it came from outside."""
    found: list[tuple[bytes, bool]] = []
    nodes_failed = trio.Event()

    async def ask_outside() -> None:
        with trio.move_on_after(OUTSIDE_AFTER_S):
            await nodes_failed.wait()
        if (ciphertext := await outside(name, deadline, set())) is not None:
            found.append((ciphertext, True))
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask_outside)
        if (ciphertext := await from_nodes()) is not None:
            found.append((ciphertext, False))
            nursery.cancel_scope.cancel()
        nodes_failed.set()
    return found[0] if found else (None, False)
