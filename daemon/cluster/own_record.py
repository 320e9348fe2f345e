"""Builds this node's gossip record (addresses, capacity, load and replicas), and publishes it when it changes."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.cluster.level_hold import advertised_level
from daemon.cluster.roles import BATTERY, has_battery
from daemon.config.api_urls import api_origin
from daemon.config.config import Config, is_loopback
from daemon.config.exposure import exposure_of, is_ingress_open
from daemon.config.home import Home
from daemon.local.headroom import free_bytes_to_report
from daemon.local.node_usage import CpuUse
from daemon.local.shares import ShareWatch
from daemon.version import VERSION
from gossip.record import (
    CONDITION_BYTES_MAX,
    CONDITIONS_MAX,
    KeptFolderReport,
    NodeRecord,
    ReplicaPressure,
    ReplicaReport,
    StandbyBuildReport,
)
from mesh.added_fields import at_level
from mesh.errors import ExhaustedError, FreecloudError
from mesh.levels import MINIMUM_LEVEL
from mesh.loop.sleep import Sleep, next_grid_time
from mesh.names import NodeId
from scheduler.agent.memory_gauge import MemoryGauge
from scheduler.agent.pressure import PressureGauge
from scheduler.agent.replica import Replica
from scheduler.builds.programs import path_fingerprint, visible_programs
from scheduler.bundles.bundles import BundleStore
from scheduler.bundles.holdings import encode_bitmap
from scheduler.bundles.retention import needed_bundles
from scheduler.manifest.container_spec import ARCHITECTURES
from scheduler.manifest.manifest import decode_manifest
from scheduler.planning.model import asks_for_replication
from scheduler.runtimes.capacity import node_capacity, node_quota
from scheduler.runtimes.machine_hosts import ipv4_hosts, ipv6_hosts
from scheduler.runtimes.sandbox import SandboxLevel

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger
    from consensus.ledger.ledger_state import LedgerState
    from daemon.documents.status import Addresses
    from gossip.service import Gossip

REFRESH_S = 10.0
"""The interval for sampling load and free disk space. Both are rounded, to keep gossip traffic per node constant."""

RECHECK_S = 60.0
WHY_CHARACTERS_MAX = 120
HOME_BYTES_MAX = 200

LOAD_STEP_PERCENT = 10
LOAD_CHANGE_PERCENT_MIN = 20
"""The smallest change of load, in percentage points, that is published.

Without it, a machine that becomes idle would gossip every step of its falling load average for minutes, at a dozen
datagrams per node for each record.
"""

DISK_STEP_BYTES = 256 << 20
INDEX_STEP = 64
BUNDLES_MAX = 64
BUNDLE_PREFIX = 16
IPV4_HOSTS_MAX, IPV6_HOSTS_MAX = 24, 6


def needs_mounts(state: LedgerState) -> bool:
    """Check whether an app's volumes are replicated, or its current release asks for that."""
    if any(record.replication is not None for record in state.volumes.apps.values()):
        return True
    for app in state.apps.values():
        with suppress(FreecloudError):  # a newer version has deployed it
            manifest = decode_manifest(state.releases[app.name, app.current].manifest)
            if asks_for_replication(manifest.volumes, state.members.values()):
                return True
    return False


class OwnRecord:
    """Builds and publishes this node's gossip record."""

    def __init__(
        self,
        config: Config,
        node_id: NodeId,
        boot_counter: int,
        addresses: Addresses,
        sandbox: str,
        *,
        gossip: Gossip,
        ledger: Ledger,
        bundles: BundleStore,
        reports: Callable[[], tuple[ReplicaReport, ...]],
        note: Callable[[str, str], None],
        replicas: Callable[[], Sequence[Replica]] = tuple,
        kept_folders: Callable[[], tuple[KeptFolderReport, ...]] = tuple,
        standby_builds: Callable[[], tuple[StandbyBuildReport, ...]] = tuple,
        why_no_services: str = "",
        why_no_containers: Callable[[], str] | None = None,
    ) -> None:
        self._config = config
        home = str(Path(config.home).absolute())
        self._home = home if home.isprintable() and len(home.encode()) <= HOME_BYTES_MAX else ""
        self._node_id = node_id
        self._boot_counter = boot_counter
        self._addresses = addresses
        self._sandbox = sandbox
        self._gossip = gossip
        self._ledger = ledger
        self._bundles = bundles
        self._reports = reports
        self._note = note
        self._replicas = replicas
        self._kept_folders = kept_folders
        self._why_no_services = why_no_services
        self._check_containers = why_no_containers
        self._why_no_containers = ""
        self._containers_due = 0.0
        self._standby_builds = standby_builds
        self._why_no_mount: str | None = None
        self._mount_due = 0.0
        self._gauge: PressureGauge | None = None
        self._memory: MemoryGauge | None = None
        self._pressures: tuple[ReplicaPressure, ...] = ()
        self._conditions: tuple[str, ...] = ()
        self._lasting: tuple[str, ...] = ()
        self._battery = (BATTERY,) if has_battery() else ()
        self.too_large = 0
        """The number of times that the gossip record was too large to publish."""
        self._last: NodeRecord | None = None
        self._programs: tuple[str, ...] = ()
        self._path_seen: tuple[int, ...] | None = None
        self._cpu = CpuUse()
        self.shares = ShareWatch(Path(config.home), self.changed)
        self._sleep = Sleep(allow_slack=True)

    def changed(self) -> None:
        """Schedule a rebuild of the gossip record. This is cheap, and any task may call it."""
        self._sleep.wake()

    def recheck_containers(self) -> None:
        """Publish now whether this node can run containers."""
        self._containers_due = 0.0
        self.changed()

    def set_conditions(self, conditions: Sequence[str]) -> None:
        """Publish this node's alert conditions now. Put the most important first: the last ones may be dropped."""
        short = tuple(one.encode()[:CONDITION_BYTES_MAX].decode(errors="ignore") for one in conditions[:CONDITIONS_MAX])
        if short != self._conditions:
            self._conditions = short
            self.changed()

    def set_lasting_conditions(self, conditions: Sequence[str]) -> None:
        """Publish conditions that open no alert, besides the others."""
        self._lasting = tuple(conditions)

    async def run(self) -> None:
        """Rebuild the gossip record after `changed` and every ten seconds, and publish it if it differs."""
        while True:
            await self._find_programs()
            await self._measure_pressure()
            await self._refresh_containers()
            self._refresh_mount()
            await self.shares.refresh_if_due()
            record = self._build()
            if record != self._last:
                self._last = record
                self._publish(record)
            await self._sleep.until(next_grid_time(REFRESH_S))

    async def _find_programs(self) -> None:
        """Refresh the list of interpreters available to apps if a system program was installed or removed."""
        if (fingerprint := path_fingerprint()) != self._path_seen:
            self._path_seen, level = fingerprint, SandboxLevel(self._sandbox.partition(",")[0])
            self._programs = await trio.to_thread.run_sync(visible_programs, level, Path(self._config.home))

    async def _refresh_containers(self) -> None:
        """Check whether containers can run, so that a node takes them soon after the tools are installed."""
        if self._check_containers is not None and trio.current_time() >= self._containers_due:
            self._containers_due = trio.current_time() + (REFRESH_S / 2 if self._why_no_containers else RECHECK_S)
            self._why_no_containers = self._check_containers()[:WHY_CHARACTERS_MAX]

    def _refresh_mount(self) -> None:
        """Check whether a replicated volume can be mounted. Opening the device loads FUSE, so it waits for a need."""
        if trio.current_time() < self._mount_due or not needs_mounts(self._ledger.state):
            return
        from scheduler.volumes.filesystem.probe import why_no_mount

        self._why_no_mount = why_no_mount()[:WHY_CHARACTERS_MAX]
        self._mount_due = trio.current_time() + (REFRESH_S / 2 if self._why_no_mount else RECHECK_S)

    async def _measure_pressure(self) -> None:
        if not (replicas := self._replicas()):
            self._gauge, self._memory, self._pressures = None, None, ()
            return
        if self._gauge is None or self._memory is None:
            self._gauge, self._memory = PressureGauge(), MemoryGauge()
        self._pressures = await self._gauge.measure(replicas)
        await self._memory.measure(replicas)

    def _publish(self, record: NodeRecord) -> None:
        """Publish the gossip record. If it is too large, log an event; the other nodes keep the previous record."""
        try:
            self._gossip.publish(record)
        except ExhaustedError as error:
            self.too_large += 1
            self._note("record.too-large", str(error))

    def _build(self) -> NodeRecord:
        state = self._ledger.state
        member = state.members.get(self._node_id)
        leader = self._ledger.leader
        quota = node_quota()
        capacity = node_capacity(quota)
        # Use the five-minute average, because the replicas that are placed by it run for hours.
        load_percent = self._cpu.load_percent(quota)
        needed = needed_bundles(state.apps, state.releases)
        record = NodeRecord(
            node_id=self._node_id,
            boot_counter=self._boot_counter,
            version=0,
            name=member.name if member else self._config.name,
            mesh_addresses=(self._config.advertise or self._addresses["mesh"],),
            ingress_address=self._addresses["ingress"],
            api_address=self._addresses["http"],
            program_version=VERSION,
            feature_level=advertised_level(self._config.home),
            cpus=capacity.cpus,
            memory_bytes=capacity.memory_bytes,
            disk_free_bytes=free_bytes_to_report(Home(Path(self._config.home)), DISK_STEP_BYTES),
            load_percent=load_to_publish(load_percent, self._last.load_percent if self._last else None),
            takes_apps=self._sandbox != "none" or self._config.unsandboxed,
            sandbox=self._sandbox,
            ledger_index=state.applied // INDEX_STEP * INDEX_STEP,
            leader=leader or "",
            bundles=self._bundles_to_publish(needed),
            bundle_bitmap=encode_bitmap(needed, set(self._bundles.list())),
            replicas=self._reports() if self._memory is None else tuple(map(self._memory.with_memory, self._reports())),
            programs=self._programs,
            api_url=api_origin(self._config, self._addresses),
            pressures=self._pressures,
            conditions=(*self._battery, *self._conditions, *self._lasting),
            why_no_services=self._why_no_services,
            shares=self.shares.offered,
            expose=exposure_of(self._config),
            is_ingress_open=is_ingress_open(self._config, self._addresses),
            is_dns_open=self._config.network.is_dns_open,
            https_address=self._addresses.get("https", ""),
            hosts=self._hosts(),
            kept_folders=self._kept_folders(),
            home=self._home,
            why_no_mount=self._why_no_mount,
            standby_builds=self._standby_builds(),
        )
        if self._check_containers is not None:
            machine = os.uname().machine
            architecture = ARCHITECTURES.get(machine, machine)
            record = replace(record, architecture=architecture, why_no_containers=self._why_no_containers)
        return at_level(record, state.mesh.feature_level if state.mesh else MINIMUM_LEVEL)

    def _hosts(self) -> tuple[bytes, ...]:
        """Return the addresses at which the apps of other nodes could reach this node's ingress."""
        if all(map(is_loopback, filter(None, (self._addresses["ingress"], self._addresses.get("https"))))):
            return ()
        try:
            return (*ipv4_hosts()[:IPV4_HOSTS_MAX], *ipv6_hosts()[:IPV6_HOSTS_MAX])
        except OSError:  # the node is out of descriptors, and tries again with the next record
            return self._last.hosts if self._last else ()

    def _bundles_to_publish(self, needed: Collection[str]) -> tuple[str, ...]:
        """Return the id prefixes of the local app bundles, as many as fit in the gossip record.

        The newest of those that apps need come first, because another node may not be able to read the bitmap yet.
        """
        created_ms = {release.bundle: release.created_ms for release in self._ledger.state.releases.values()}
        first = sorted(self._bundles.list(), key=lambda each: (each not in needed, -created_ms.get(each, 0), each))
        return tuple(bundle[:BUNDLE_PREFIX] for bundle in first[:BUNDLES_MAX])


def load_to_publish(percent: float, published: int | None) -> int:
    """Return the load to publish: the previous value `published` if the change is small, or else `percent` rounded."""
    percent = min(100.0, percent)
    if published is not None and abs(percent - published) < LOAD_CHANGE_PERCENT_MIN:
        return published
    return int(percent / LOAD_STEP_PERCENT + 0.5) * LOAD_STEP_PERCENT
