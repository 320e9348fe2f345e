"""Waits for an operation on the managed server, and tells the user what it waits for."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from daemon.postgres.context import STATUS_HINT
from daemon.postgres.node import PostgresNode
from mesh.errors import DeadlineError
from scheduler.postgres.health import Health

POLL_S = 0.2
WAIT_S = 900.0
"""The members may first download PostgreSQL, or copy the data."""

Say = Callable[[str], Awaitable[None]]
Work = Callable[[Say], Awaitable[list[str]]]
"""An operation that has passed its checks. It returns its result, followed by notices."""


async def wait_for(node: PostgresNode, say: Say, pending: Callable[[Health], str], limit_s: float = WAIT_S) -> Health:
    """Wait until `pending` returns "", and say each other text that it returns.

    Raises:
        DeadlineError: The time is up. The change itself goes on.
    """
    said = ""
    with trio.move_on_after(limit_s):
        while text := pending(health := await node.watch.read()):
            if text != said:
                await say(said := text)
            await trio.sleep(POLL_S)
        return health
    raise DeadlineError(f"the change is not complete after {limit_s:g} s", why=said, hint=STATUS_HINT)


def until_confirmed(health: Health) -> str:
    """Say what is missing before the primary accepts commits in the current epoch."""
    server = health.server
    if health.commits and server.in_sync:
        return ""
    if not health.is_up(server.primary) or server.is_alone:
        return f"waiting, because {health.trouble(server.primary)}"
    if server.standby is None and server.joiner is not None:
        return f"writes wait while the data is copied to {health.name(server.joiner)}"
    return f"waiting for the primary on {health.name(server.primary)} to confirm its standby"
