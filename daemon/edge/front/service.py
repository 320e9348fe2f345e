"""Keeps Caddy running with the current certificates, and serves the HTTPS port itself whenever Caddy does not."""

from __future__ import annotations

import os
import socket
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import trio

from daemon.apps.domains.service import Domains
from daemon.apps.packages.channel import Channel
from daemon.apps.packages.programs import GOOD_MIN, Programs, Rating, Version, rate, show_version, version_of
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.config.listeners import trio_listener
from daemon.documents.status import Status
from daemon.edge.front import admin
from daemon.edge.front.caddy_config import caddy_config
from daemon.edge.front.control import Greeting, ShimConnection, find_shim, start_shim, stop_shim
from mesh.backoff import Backoff
from mesh.errors import FreecloudError
from scheduler.ingress.ingress import Ingress

RESTART_FIRST_S, RESTART_MAX_S, STABLE_S = 1.0, 300.0, 600.0
INSTALL_FIRST_S, INSTALL_MAX_S = 30.0, 3600.0
CHECK_S = 15.0

WARM_UP_S, WARM_UP_POLL_S = 5.0, 0.05
"""After a restart, requests stay queued for at most this long while the node learns where the replicas are."""


class Front:
    """The server of this node's HTTPS port, with `--front caddy`.

    Caddy and the built-in listener accept from the same socket, so no connection is refused when one takes over.
    """

    def __init__(
        self, core: NodeCore, port: socket.socket, ingress: Ingress, domains: Domains, channel: Channel
    ) -> None:
        self._core = core
        self._port = port
        self._ingress = ingress
        self._domains = domains
        self._programs = Programs(channel, core.events.add)
        self._serving: Greeting | None = None
        self._problem = ""
        self._changed = trio.Event()
        self._built_in: trio.CancelScope | None = None
        self._scope = trio.CancelScope()
        self._running = trio.Lock()
        self._is_leaving = False

    def check_certificates(self) -> None:
        """Give Caddy the certificates again if they have changed."""
        self._changed.set()

    def add_status(self, status: Status) -> None:
        caddy, problem = self._serving, ""
        protocols = ["HTTP/1.1"]
        if caddy is not None:
            protocols += ["HTTP/2"] if caddy.udp is None else ["HTTP/2", "HTTP/3"]
            if caddy.udp is None:
                problem = f"HTTP/3 is off, because {caddy.why_no_udp}"
        elif self._problem:
            problem = f"the built-in listener serves HTTPS until a retry of Caddy succeeds: {self._problem}"
        status["front"] = {
            "state": "serving" if caddy else "failed" if problem else "starting",
            "protocols": protocols,
            "pid": caddy.pid if caddy else None,
            "problem": problem,
        }
        if problem:
            status["warnings"].append(problem)

    async def run(self) -> None:
        """Serve the port until `leave` is called. The ingress must be running."""
        self._built_in = None
        async with self._running, trio.open_nursery() as self._nursery:
            self._scope = self._nursery.cancel_scope
            restarts = Backoff(RESTART_FIRST_S, RESTART_MAX_S, stable_s=STABLE_S)
            shim = await trio.to_thread.run_sync(find_shim, self._core.home)
            while not self._is_leaving:
                started_at = trio.current_time()
                try:
                    cause = await self._supervise(shim or await self._start(), is_inherited=shim is not None)
                except FreecloudError as error:
                    cause = str(error)
                shim = None
                if not self._is_leaving:
                    self._fall_back(cause)
                    await trio.sleep(restarts.failed(trio.current_time() - started_at))

    async def leave(self, is_restart: bool) -> None:
        """Leave Caddy running for the next daemon, or else stop it. Call this before the ingress drains."""
        self._is_leaving = True
        if not is_restart:  # while the ingress still takes Caddy's last requests
            await trio.to_thread.run_sync(stop_shim, self._core.home)
        self._scope.cancel()
        async with self._running:
            self._port.close()  # a refused client can try another node, but a queued one would wait and be reset
        if not is_restart:  # one may have been starting
            await trio.to_thread.run_sync(stop_shim, self._core.home)

    async def _start(self) -> ShimConnection:
        self._serve_built_in()
        installs = Backoff(INSTALL_FIRST_S, INSTALL_MAX_S)
        while True:
            try:
                program = await self._programs("caddy")
                break
            except FreecloudError as error:
                self._fall_back(str(error))
                await trio.sleep(installs.failed())
        return await start_shim(self._core.home, program.path, self._core.config.domains.https or "", self._port)

    async def _supervise(self, shim: ShimConnection, *, is_inherited: bool) -> str:
        """Serve Caddy's requests until it ends, or stop it when it fails. Return the cause."""
        causes: list[str] = []

        async def renew() -> None:
            if cause := await self._why_replace(version):
                causes.append(cause)
                nursery.cancel_scope.cancel()

        async def configure() -> None:
            try:
                await self._keep_configured(caddy, warm)
            except FreecloudError as error:
                causes.append(str(error))
                nursery.cancel_scope.cancel()

        async def accept() -> None:
            if is_inherited:
                await self._warm_up()
            warm.set()
            await self._ingress.accept_from(trio_listener(shim.ingress), front_of=address)

        warm, address = trio.Event(), self._port.getsockname()[:2]
        with closing(shim):
            shim.hold()
            version = await _running_version(shim.greeting.pid)
            caddy = self._limit_protocols(shim.greeting, version)
            self._serving = caddy if is_inherited else None
            async with trio.open_nursery() as nursery:
                if is_inherited and rate("caddy", version) is not Rating.GOOD:
                    nursery.start_soon(renew)
                nursery.start_soon(accept)
                nursery.start_soon(configure)
                causes.append(f"Caddy stopped: {await shim.wait_ended()}")
                nursery.cancel_scope.cancel()
            self._serving = None
            self._serve_built_in()
            await trio.to_thread.run_sync(shim.stop)
        return causes[0]

    def _limit_protocols(self, caddy: Greeting, version: Version) -> Greeting:
        """Leave out the UDP port if this version's HTTP/3 is unsafe, and give the whole reason for its absence."""
        if caddy.udp is None:
            return replace(caddy, why_no_udp=f"UDP {self._core.addresses['https']} failed: {caddy.why_no_udp}")
        if version < GOOD_MIN["caddy"]:
            why = (
                f"it lets visitors exhaust the memory of Caddy before {show_version(GOOD_MIN['caddy'])}; "
                "put a later one in /usr/local/bin, and restart the node"
            )
            return replace(caddy, udp=None, why_no_udp=why)
        return caddy

    async def _why_replace(self, version: Version) -> str:
        """Look for a better Caddy than the one that an earlier daemon has started. Return "" to keep that one."""
        try:
            other = await version_of((await self._programs("caddy")).path, "caddy")
        except FreecloudError as error:
            return str(error) if rate("caddy", version) is Rating.UNUSABLE else ""
        is_better = rate("caddy", other) > rate("caddy", version)
        return f"Caddy is restarting as version {show_version(other)}" if is_better else ""

    async def _warm_up(self) -> None:
        """Wait until the cluster state is current, and each app that has replicas has one that is known to be ready."""
        ledger = self._core.ledger
        with trio.move_on_after(WARM_UP_S):
            with suppress(FreecloudError):  # without a quorum, the node serves what it knows
                await ledger.read_barrier(deadline=deadline_in(WARM_UP_S))
            while True:
                await trio.sleep(WARM_UP_POLL_S)
                placed = {each.app for each in ledger.state.assignments.values()}
                routes = [route for name, route in self._ingress.routes.apps.items() if name in placed]
                if all(route.ready or route.sleeping or route.is_worker for route in routes):
                    return

    async def _keep_configured(self, caddy: Greeting, warm: trio.Event) -> None:
        """Load each new set of certificates, and check in between that Caddy answers. Raises FreecloudError."""
        await warm.wait()
        await self._domains.started.wait()
        certificates, home, loaded = self._domains.certificates, self._core.home, None
        check_at = deadline_in(CHECK_S)
        while True:
            self._changed = trio.Event()
            if (records := certificates.presented()) != loaded:
                pems = map(certificates.pem_of, records)
                await admin.load_config(home, caddy_config(caddy, self._ingress.config.http, pems))
                loaded = records
            if self._serving is None:
                self._hand_over(caddy)
            with trio.move_on_at(check_at):
                await self._changed.wait()
            if trio.current_time() >= check_at:
                await admin.check_alive(home)
                check_at = deadline_in(CHECK_S)

    def _hand_over(self, caddy: Greeting) -> None:
        if self._built_in is not None:
            self._built_in.cancel()
        self._serving, self._built_in, self._problem = caddy, None, ""
        self._core.events.add("front.serving", f"Caddy (pid {caddy.pid}) serves {self._core.addresses['https']}")

    def _fall_back(self, cause: str) -> None:
        self._serve_built_in()
        if cause != self._problem:
            self._core.events.add("front.failed", f"the built-in listener serves HTTPS: {cause}")
        self._problem = cause

    def _serve_built_in(self) -> None:
        async def accept(scope: trio.CancelScope) -> None:
            with scope:
                await self._ingress.accept_from(trio_listener(self._port), context)

        if self._built_in is None and not self._is_leaving:
            self._built_in, context = trio.CancelScope(), self._domains.certificates.listener_context()
            self._nursery.start_soon(accept, self._built_in)


async def _running_version(pid: int) -> Version:
    """Ask the program of a running Caddy for its version, even if its file has been replaced. () if it is unknown."""
    if version := await version_of(Path(f"/proc/{pid}/exe"), "caddy"):
        return version
    try:  # that link is closed if the file has capabilities
        arguments = await trio.Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:  # it has ended, which its shim reports
        return ()
    return await version_of(Path(os.fsdecode(arguments.partition(b"\0")[0])), "caddy")
