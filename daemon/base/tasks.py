"""Supervises the background tasks of optional features, so that a bug in one of them does not stop the node.

Raft, gossip and the stores do not run here: a node must not continue after an unexpected failure in those.
"""

from __future__ import annotations

import logging
import traceback
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import trio

from mesh.backoff import Backoff
from mesh.errors import DamagedError, FencedError, FreecloudError
from mesh.rpc.failures import leaves_of

logger = logging.getLogger(__name__)

RESTART_FIRST_S, RESTART_MAX_S = 1.0, 300.0

STABLE_S = 600.0
"""A task that has not failed for this long is considered healthy: its warning ends, and its backoff is reset."""

Work = Callable[[], Awaitable[object]]


class BackgroundTasks:
    """Runs named tasks, reports their unexpected exceptions, and restarts them with backoff.

    `FencedError` and `DamagedError` still stop the node, because they concern its identity or its data.

    Args:
        note: Adds an event, given its kind and text.
    """

    def __init__(self, note: Callable[[str, str], object]) -> None:
        self._note = note
        self._failures: dict[str, tuple[float, str]] = {}  # by task name: the time and text of the last one

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Host the tasks until cancelled. It must have started before the first call of `start`."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    def start(self, name: str, work: Work, *, restarts: bool = True) -> trio.CancelScope:
        """Run `work` until it returns, and return the scope that cancels it.

        Args:
            name: A constant that `status` shows.
            work: Is called again after a failure, so it must not rely on what its previous call left unfinished.
            restarts: False for work that is not safe to repeat.
        """
        scope = trio.CancelScope()
        self._nursery.start_soon(self._supervise, name, work, scope, restarts, name=name)
        return scope

    def warnings(self) -> list[str]:
        """Describe the tasks that have failed recently."""
        now = trio.current_time()
        return [
            f"{text}; this is a bug, and the node's log has the traceback"
            for _, (failed_at, text) in sorted(self._failures.items())
            if now - failed_at < STABLE_S
        ]

    async def _supervise(self, name: str, work: Work, scope: trio.CancelScope, restarts: bool) -> None:
        backoff = Backoff(RESTART_FIRST_S, RESTART_MAX_S, stable_s=STABLE_S)
        with scope:
            while True:
                started_at = trio.current_time()
                try:
                    await work()
                    return
                except* (FencedError, DamagedError):
                    raise
                except* Exception as group:
                    self._report(name, leaves_of(group), restarts)
                if not restarts:
                    return
                await trio.sleep(backoff.failed(trio.current_time() - started_at))

    def _report(self, name: str, errors: list[BaseException], restarts: bool) -> None:
        for error in errors:
            logger.error("Traceback of the background task %r:\n%s", name, _format(error))
        text = f"the background task {name!r} failed with {_describe(errors[0])}"
        text += ", and restarts automatically" if restarts else ""
        self._failures[name] = trio.current_time(), text
        self._note("task.failed", text)


def warnings_of(feature: str, read: Callable[[], Iterable[str]]) -> list[str]:
    """Return a feature's warnings. The fault that ended its task must not also break `status`, which reports it."""
    try:
        return list(read())
    except Exception as error:
        return [f"cannot check the state of {feature}: {_describe(error)}"]


def _format(error: BaseException, causes: int = 3) -> str:
    text = "".join(traceback.format_tb(error.__traceback__)) + _describe(error)
    cause = error.__cause__ or error.__context__
    return f"{text}\nCaused by:\n{_format(cause, causes - 1)}" if cause and causes else text


def _describe(error: BaseException) -> str:
    """Return an exception's type and location. Its message is left out, because it may quote a secret."""
    text = type(error).__name__
    if isinstance(error, FreecloudError):
        text += f" ({error.stable_code})"
    elif isinstance(error, OSError) and error.strerror:
        text += f" ({error.strerror})"
    frames = traceback.extract_tb(error.__traceback__)
    return f"{text} at {Path(frames[-1].filename).name}:{frames[-1].lineno}" if frames else text
