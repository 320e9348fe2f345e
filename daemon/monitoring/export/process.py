"""Starts and supervises the child process that sends telemetry, and exchanges messages with it over pipes.

See `daemon.monitoring.export.wire` for the messages.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from math import inf

import trio

from daemon.base.children import Child, spawn
from daemon.monitoring.export.wire import FLUSH_S, Message, to_line
from mesh.backoff import Backoff
from mesh.errors import FailedError, FreecloudError

PROGRAM = (sys.executable, "-P", "-m", "daemon.monitoring.export.child")

OUTBOX_BYTES_MAX = 2 << 20
ATTEMPTS_AT_ONCE = 32

IDLE_S = 3.0
"""A process that no destination needs ends this long after its last attempt."""

STALLED_S = 30.0
"""A process that takes nothing from its pipe for this long is replaced."""

STOP_S = FLUSH_S + 1.0
RESTART_FIRST_S, RESTART_MAX_S = 0.5, 60.0


class ProcessFailure(Exception):
    """Raised when the child process that sends telemetry or CDN purges gives no result. The message is for the user."""


class ExportProcess:
    """Supervises the child process that sends telemetry to external services.

    The child runs while any destination is configured, or while an attempt (a one-off send, such as a test) is pending.

    Args:
        on_progress: Receives each progress message.
        on_end: Is called with the cause ("" for a requested stop) when everything offered so far is settled or lost.
        program: Another process that takes attempts in the same way, such as the one that purges CDNs.
        name: Its name in error messages.
    """

    def __init__(
        self,
        on_progress: Callable[[Message], None],
        on_end: Callable[[str], None],
        *,
        program: tuple[str, ...] | None = None,
        name: str = "the export process",
    ) -> None:
        self._program = program
        self._name = name
        self._on_progress = on_progress
        self._on_end = on_end
        self._configuration: Message = {"configure": []}
        self._configured: Message | None = None  # the last that the running process got
        self._outbox = bytearray()
        self._attempts: dict[int, trio.MemorySendChannel[Message]] = {}
        self._unsent: dict[int, bytes] = {}  # attempts, which go ahead of the outbox
        self._numbers = count()
        self._limiter = trio.CapacityLimiter(ATTEMPTS_AT_ONCE)
        self._changed = trio.Event()
        self._is_closing = False
        self._was_stopped = False
        self._cause = ""

    def configure(self, configuration: Message) -> None:
        self._configuration = configuration
        self._changed.set()

    def offer(self, message: Message) -> bool:
        """Queue a message for the pipe without waiting. Return False if there is no room for it."""
        line = to_line(message)
        if len(self._outbox) + len(line) > OUTBOX_BYTES_MAX:
            return False
        self._outbox += line
        self._changed.set()
        return True

    async def attempt(self, message: Message) -> Message:
        """Send an attempt and return the reply. The caller bounds the wait.

        Raises:
            ProcessFailure: The process could not be started, or ended first.
        """
        async with self._limiter:
            number = next(self._numbers)
            self._attempts[number], replies = trio.open_memory_channel[Message](1)
            self._unsent[number] = to_line({**message, "attempt": number})
            self._changed.set()
            try:
                reply = await replies.receive()
            finally:
                self._attempts.pop(number, None)
                self._unsent.pop(number, None)
                self._changed.set()
        if "failure" in reply:
            raise ProcessFailure(reply["failure"])
        return reply

    async def run(self) -> None:
        """Supervise until cancelled, and then give the process a few seconds to flush."""
        self._is_closing = False
        backoff = Backoff(RESTART_FIRST_S, RESTART_MAX_S, stable_s=RESTART_MAX_S)
        while True:
            while not self._is_needed():
                await self._wait()
            started_at = trio.current_time()
            if not await self._run_once():
                backoff.reset()
            else:
                with trio.move_on_after(backoff.failed(trio.current_time() - started_at)):
                    while not self._unsent:  # an alert must not wait for the pause
                        await self._wait()

    def _is_needed(self) -> bool:
        return bool(self._configuration["configure"] or self._attempts)

    async def _wait(self) -> None:
        await self._changed.wait()
        self._changed = trio.Event()

    async def _run_once(self) -> str:
        """Run one process to its end. Return the cause of a failure, or ""."""
        self._cause, self._configured, self._was_stopped = "", None, False
        try:
            async with spawn(self._program or PROGRAM, self._name) as child, trio.open_nursery() as nursery:
                shield = trio.CancelScope(shield=True)
                nursery.start_soon(self._close_when_cancelled, shield)
                with shield:
                    await self._converse(child, shield)
                shield.shield = False
                nursery.cancel_scope.cancel()
        except FailedError as error:
            self._cause = str(error)
        finally:
            self._ended()
        return self._cause

    async def _close_when_cancelled(self, shield: trio.CancelScope) -> None:
        try:
            await trio.sleep_forever()
        finally:
            if shield.shield:
                self._is_closing = True
                shield.deadline = min(shield.deadline, trio.current_time() + STOP_S)
                self._changed.set()

    async def _converse(self, child: Child, scope: trio.CancelScope) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._feed, child.process, scope)
            try:
                while "result" not in (message := await child.receive()):
                    self._pass_on(message)
            except FreecloudError as error:
                self._cause = self._cause or str(error)
            nursery.cancel_scope.cancel()

    def _pass_on(self, message: Message) -> None:
        if "progress" in message:
            self._on_progress(message)
        elif (waiting := self._attempts.pop(message["attempt"], None)) is not None:
            waiting.send_nowait(message)

    async def _feed(self, process: trio.Process, scope: trio.CancelScope) -> None:
        """Write what is due until the process is to stop."""
        idle_at = inf
        while not self._was_stopped:
            idle_at = inf if self._is_needed() else min(idle_at, trio.current_time() + IDLE_S)
            data = self._take_due()
            if self._is_closing or trio.current_time() >= idle_at:
                data += to_line({"stop": True})
                self._was_stopped = True
                scope.deadline = min(scope.deadline, trio.current_time() + STOP_S)
            if data:
                await self._write(process, data)
            else:
                with trio.move_on_at(idle_at):
                    await self._wait()

    def _take_due(self) -> bytes:
        first = b"" if self._configured is self._configuration else to_line(self._configuration)
        data = b"".join([first, *self._unsent.values(), self._outbox])
        self._configured, self._unsent, self._outbox = self._configuration, {}, bytearray()
        return data

    async def _write(self, process: trio.Process, data: bytes) -> None:
        assert process.stdin is not None
        with trio.move_on_after(STALLED_S) as stalled, suppress(trio.BrokenResourceError):  # the reader sees the end
            await process.stdin.send_all(data)
        if stalled.cancelled_caught:
            self._cause = f"{self._name} did not respond for {STALLED_S:.0f} s"
            process.kill()

    def _ended(self) -> None:
        """Give up on what the process had. Anything that came after a requested stop is for the next process."""
        if self._was_stopped and not self._cause and not self._is_closing:
            return
        for waiting in self._attempts.values():
            waiting.send_nowait({"failure": self._cause or "the node is stopping"})
        self._attempts, self._unsent, self._outbox = {}, {}, bytearray()
        self._on_end(self._cause)
