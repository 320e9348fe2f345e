"""Finds the port at which one run of an app with `listen` or `kind: auto` is served, or that it is a worker.

`scheduler.runtimes.shim_binds` has bound the app's own ports to reserved ones, which the run's facts list.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

import trio

from mesh.loop.sleep import sleep_on_grid
from scheduler.agent.diagnosis import Cause
from scheduler.agent.health import as_visitor, connect
from scheduler.agent.port_choice import (
    BUSY_S_MAX,
    WORKER_BUSY_S,
    WORKER_IDLE_S,
    Answer,
    choose_port,
    classify,
    explain_closed_port,
    explain_other_ports,
)
from scheduler.agent.start_record import STUCK_S, IdleTimer
from scheduler.manifest.listening_spec import FOUND_WORKER, Listening
from scheduler.ports import loopback_socket
from scheduler.runtimes.listening import listening_addresses
from scheduler.runtimes.logs import wall_s
from scheduler.runtimes.runtime import Run
from scheduler.runtimes.socket_rules import DEBUGGER_PORTS, EPHEMERAL_PORT_FIRST

CONNECT_S, RESPONSE_S = 1.0, 10.0
RESPONSE_BYTES_MAX = 1024

WATCH_S = 2.0
"""The interval at which a worker is checked for a port."""

ASK_AGAIN_S = 600.0
"""The longest pause between requests to a worker's ports that have not answered HTTP."""


class Served(NamedTuple):
    """The port at which a run is served."""

    port: int  # on loopback; 0 for a worker
    own_port: int = 0  # the app's name for it, unless it is $PORT

    @property
    def note(self) -> str:
        if self.own_port:
            return f"nothing listens on $PORT, so the app is served at its own port {self.own_port}"
        return "the app listens on $PORT, and is served there" if self.port else "the app runs as a worker"


WORKER = Served(0)


class Discovery:
    """Watches the ports of one run.

    Args:
        port: The run's $PORT.
        owner: The run's uid, if it has its own.
        host: The name by which visitors reach the app.
        settings: Returns the release's settings, with what the mesh has found by now.
        on_change: Called when `served` changes.
    """

    def __init__(
        self,
        run: Run,
        port: int,
        *,
        owner: int | None,
        host: str,
        settings: Callable[[], Listening],
        on_change: Callable[[Served], Awaitable[None]],
    ) -> None:
        self._run, self._given, self._owner, self._host = run, port, owner, host
        self._settings, self._on_change = settings, on_change
        self._ports_idle, self._cpu_idle = IdleTimer(), IdleTimer()
        self._asked_at: float | None = None
        self._problem: Cause | None = None
        self._is_stuck = False
        self.served = Served(port)

    async def follow_known(self) -> bool:
        """Serve the port that the manifest names or an earlier run had, if it is open. Return whether it is new."""
        if not self._run.facts.own_ports or self.served.own_port:
            return False
        settings = self._settings()
        for own_port, port in self._run.facts.own_ports:
            if own_port == (settings.port or settings.found_port) and await _is_open(port):
                await self._serve(Served(port, own_port))
                return True
        return False

    async def return_to_given(self) -> bool:
        """Serve $PORT instead of a port of the app's own, if it is open by now. Return whether that has happened."""
        if self.served.port == self._given or not await _is_open(self._given):
            return False
        await self._serve(Served(self._given))
        return True

    async def inspect(self, cpu_s: float, output_ms: int, *, may_be_worker: bool) -> Cause | None:
        """Look at a starting run whose port is closed, and change `served` if it is time to.

        Args:
            cpu_s, output_ms: The run's CPU time, and when it last printed.
            may_be_worker: False if the release replaces one that serves pages.

        Returns:
            What the run waits for, which is certain once it is stuck. None if the usual diagnosis applies.
        """
        own, has_others = await self._listening()
        before = self.served
        cause = await self._inspect_ports(own, cpu_s, output_ms) if own else None
        if self.served != before:
            return cause
        settings, alive_s = self._settings(), wall_s() - self._run.facts.started_ms / 1000
        idle_s = self._cpu_idle.observe(trio.current_time(), "silent", cpu_s)
        is_silent = not (own or has_others) or settings.found_kind == FOUND_WORKER  # a worker may have other ports
        is_due = idle_s >= WORKER_IDLE_S or alive_s >= WORKER_BUSY_S
        if not (may_be_worker and settings.may_be_worker and is_silent):
            return cause
        if is_due:
            await self._serve(WORKER)
        return Cause("starting; waiting to see whether the app listens")

    async def _inspect_ports(self, own: dict[int, int], cpu_s: float, output_ms: int) -> Cause:
        if (settings := self._settings()).is_settled and not settings.port:
            return explain_closed_port(own, settings.found_port)
        now, timer = trio.current_time(), self._ports_idle
        is_idle = timer.observe(now, str(sorted(own)), cpu_s, output_ms) >= STUCK_S
        if timer.problem_since == now:
            self._asked_at, self._problem, self._is_stuck = None, None, False
        waited_s = now - (timer.problem_since if self._asked_at is None else self._asked_at)
        if waited_s >= (STUCK_S if is_idle else BUSY_S_MAX) and not self._is_stuck:
            problem = await self._choose(own)
            self._is_stuck = is_idle and problem is not None and problem == self._problem  # the first may be too early
            self._asked_at, self._problem = trio.current_time(), problem
        if self._problem is None:
            return Cause(f"the app listens but not on $PORT; waiting before it is served at port {min(own)}")
        return Cause(self._problem.text, certain=self._is_stuck, explained=True)

    async def wait_until_served(self) -> None:
        """Wait until a worker opens $PORT, or a port of its own that answers HTTP."""
        known: dict[int, int] = {}
        ask_at = pause_s = 0.0
        while self.served == WORKER and not await self.return_to_given():
            await sleep_on_grid(WATCH_S)
            own = (await self._listening())[0] if self._run.facts.own_ports else {}
            if own != known:
                known, pause_s = own, STUCK_S
                ask_at = trio.current_time() + pause_s
            if own and trio.current_time() >= ask_at:
                await self._choose(own)
                pause_s = min(2 * pause_s, ASK_AGAIN_S)
                ask_at = trio.current_time() + pause_s

    async def _choose(self, own: dict[int, int]) -> Cause | None:
        """Serve the only one of these ports that answers HTTP, or return why that is impossible."""
        if (wanted := self._settings().port) and wanted not in own:
            return explain_other_ports(own, wanted)
        answers: dict[int, Answer] = {}

        async def ask(own_port: int) -> None:
            answers[own_port] = classify(await _request(own[own_port], self._host))

        async with trio.open_nursery() as nursery:
            for own_port in () if wanted else own:
                nursery.start_soon(ask, own_port)
        if await _is_open(self._given):
            await self._serve(Served(self._given))
        elif isinstance(chosen := wanted or choose_port(answers), Cause):
            return chosen
        else:
            await self._serve(Served(own[chosen], chosen))
        return None

    async def _listening(self) -> tuple[dict[int, int], bool]:
        """Return the app's own open ports with their stand-ins, and whether it has a fixed port without one."""
        addresses = await trio.to_thread.run_sync(listening_addresses, self._run.facts.shim_pid, self._owner)
        ports, pairs = {port for _, port in addresses}, self._run.facts.own_ports
        others = ports - {port for _, port in pairs} - DEBUGGER_PORTS
        has_others = any(port < EPHEMERAL_PORT_FIRST for port in others)
        return {own_port: port for own_port, port in pairs if port in ports}, has_others

    async def _serve(self, served: Served) -> None:
        if served != self.served:
            self.served = served
            await self._on_change(served)


async def _is_open(port: int) -> bool:
    with trio.move_on_after(CONNECT_S), suppress(OSError), loopback_socket(port) as sock:
        await connect(sock, ("127.0.0.1", port))
        return True
    return False


async def _request(port: int, host: str) -> bytes:
    """Return the start of the response to a request for `/`, or b"" if there is none."""
    request = f"GET / HTTP/1.1\r\n{as_visitor(host)}User-Agent: freecloud-health\r\nConnection: close\r\n\r\n"
    received = b""
    with trio.move_on_after(RESPONSE_S), suppress(OSError), loopback_socket(port) as sock:
        await connect(sock, ("127.0.0.1", port))
        sock.send(request.encode("ascii", errors="replace"))
        while len(received) < RESPONSE_BYTES_MAX and (b"\n" not in received or b" 400 " in received[:16]):
            await trio.lowlevel.wait_readable(sock)
            if not (chunk := sock.recv(RESPONSE_BYTES_MAX)):
                break
            received += chunk
    return received
