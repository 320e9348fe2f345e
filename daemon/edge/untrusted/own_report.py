"""An untrusted node's report of its capacity and replicas, which trusted nodes long-poll."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import trio

from daemon.base.changes import ChangeSignal
from daemon.cluster.own_record import DISK_STEP_BYTES, load_to_publish
from daemon.config.home import Home
from daemon.edge.untrusted.orders import OrdersVersion
from daemon.edge.untrusted.reports import HOLD_S, HOSTS_MAX, REPLICAS_MAX, AwaitReport, Presence, Report
from daemon.local.headroom import free_bytes_to_report
from daemon.local.node_usage import CpuUse
from daemon.version import VERSION
from gossip.record import ReplicaReport
from mesh.added_fields import at_level
from mesh.rpc.server import Caller
from scheduler.builds.programs import path_fingerprint, visible_programs
from scheduler.runtimes.capacity import node_capacity, node_quota
from scheduler.runtimes.machine_hosts import ipv4_hosts, ipv6_hosts
from scheduler.runtimes.sandbox import SandboxLevel

SERIAL_BYTES = 8

COALESCE_S = 0.02
"""A starting replica changes several times in a row, and readers take only so many reports."""

FAREWELL_S = 2.0


class OwnReport:
    """Builds this untrusted node's status report on request. It measures nothing in the background.

    Args:
        changes: Signals that the orders or the replicas have changed.
    """

    def __init__(
        self,
        home: Path,
        sandbox: str,
        *,
        takes_apps: bool,
        changes: ChangeSignal,
        orders: Callable[[], OrdersVersion],
        replicas: Callable[[], tuple[ReplicaReport, ...]],
        debug_pages: Callable[[], list[str]] = list,
        is_hosted: bool = False,
    ) -> None:
        self._is_hosted = is_hosted
        self._home = home
        self._sandbox = sandbox
        self._takes_apps = takes_apps
        self._changes = changes
        self._orders = orders
        self._replicas = replicas
        self._debug_pages = debug_pages
        self._presence = Presence.RUNNING
        self._cpu = CpuUse()
        self._programs: tuple[str, ...] = ()
        self._path_seen: tuple[int, ...] | None = None
        self._last: Report | None = None
        self._farewell_read = trio.Event()

    async def answer(self, caller: Caller, request: AwaitReport) -> Report:
        """Return the report once it differs from the one that the caller has, or after `HOLD_S`."""
        wait, until = self._changes.reader(), trio.current_time() + HOLD_S
        while True:
            await self._find_programs()
            report = self._current()
            if report.serial != request.after or trio.current_time() >= until:
                return at_level(report, request.level)
            if report.presence is not Presence.RUNNING:
                self._farewell_read.set()
            await wait(until)
            await trio.sleep(COALESCE_S)

    async def say_goodbye(self, presence: Presence, *, is_linked: bool) -> None:
        """Report that the daemon is stopping, and wait briefly until a trusted node has read that."""
        self._presence = presence
        self._changes.notify()
        with trio.move_on_after(FAREWELL_S if is_linked else 0.0):
            await self._farewell_read.wait()
            await trio.sleep(10 * COALESCE_S)  # for the other readers

    async def _find_programs(self) -> None:
        if (fingerprint := path_fingerprint()) != self._path_seen:
            rung = SandboxLevel(self._sandbox.partition(",")[0])
            self._programs = await trio.to_thread.run_sync(visible_programs, rung, self._home)
            self._path_seen = fingerprint

    def _hosts(self) -> tuple[bytes, ...]:
        """Return the addresses from which this node's apps could visit other nodes."""
        try:
            return (*ipv4_hosts()[: HOSTS_MAX // 2], *ipv6_hosts()[: HOSTS_MAX // 2])
        except OSError:  # the node is out of descriptors, and tries again with the next report
            return self._last.hosts if self._last else ()

    def _current(self) -> Report:
        last, quota = self._last, node_quota()
        capacity = node_capacity(quota)
        report = Report(
            serial=last.serial if last else b"",
            presence=self._presence,
            orders=self._orders(),
            program_version=VERSION,
            cpus=capacity.cpus,
            memory_bytes=capacity.memory_bytes,
            disk_free_bytes=free_bytes_to_report(Home(self._home), DISK_STEP_BYTES),
            load_percent=load_to_publish(self._cpu.load_percent(quota), last.load_percent if last else None),
            takes_apps=self._takes_apps,
            sandbox=self._sandbox,
            programs=self._programs,
            replicas=self._replicas()[:REPLICAS_MAX],
            debug_pages=tuple(self._debug_pages()[:REPLICAS_MAX]),
            hosts=() if self._is_hosted else self._hosts(),
        )
        self._last = report if report == last else replace(report, serial=os.urandom(SERIAL_BYTES))
        return self._last
