"""Creates, connects and runs the components of a trusted node, from opening its Raft state to shutdown.

This module contains only wiring. All components run in one nursery, which ends when the node stops.
"""

from __future__ import annotations

import gc
import importlib
import os
import random
import signal
from functools import partial
from typing import TYPE_CHECKING

import trio

from consensus.fsm.parts import ClosablePart
from consensus.groups.directory import GroupRecord
from consensus.groups.recovery import GroupRecovery
from consensus.groups.service import Groups
from consensus.ledger.clone_checks import mark_of
from consensus.ledger.duty_loop import DutyLoop
from consensus.ledger.fork_check import watch_for_fork
from consensus.ledger.leader_duties import KeyMaker
from consensus.ledger.ledger import Ledger
from consensus.log.disk import RealDisk
from consensus.log.log_store import LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.timing import TIMINGS
from daemon.base.changes import ChangeSignal
from daemon.base.clock import wall_ms
from daemon.base.tasks import BackgroundTasks
from daemon.cluster.discovery.relocation import AddressChanged, watch_addresses
from daemon.cluster.eviction import EvictionReports
from daemon.cluster.fencing import JoinedAsUntrusted
from daemon.cluster.founding import founding_entry, new_mesh_id
from daemon.cluster.join_handler import JoinHandler, secret_handler
from daemon.cluster.joining import identity_of, join_notices, load_or_join
from daemon.cluster.ledger_sync import LedgerSync
from daemon.cluster.level_check import level_notice
from daemon.cluster.membership import MeshFile, has_trusted_peers, trusted_peers
from daemon.cluster.origin import check_log_files
from daemon.cluster.registration import LOG_MISSING_NOTICE, MOVED_NOTICE, Registration
from daemon.cluster.rejoin import member_settings_of
from daemon.cluster.shutdown import ShutdownReason, signal_notice, stop_signals
from daemon.cluster.views import MemberViews, group_facts, with_names
from daemon.cluster.webrtc import make_webrtc
from daemon.config.addresses import own_addresses
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.config.listeners import Listeners, keep_addresses, trio_listener
from daemon.config.mesh_limits import for_handshakes, for_links
from daemon.config.raft_limits import for_ledger
from daemon.disk.restarts import DataMoveDue
from daemon.local.disk_reserve import DiskReserve
from daemon.local.events import EventLog
from daemon.local.log import Journal
from daemon.local.machine_shutdown import shutdown_timeout_s
from daemon.local.ready import Ready, say
from daemon.local.refusals import Refusals
from daemon.monitoring.events.ledger_events import LedgerEvents
from daemon.secrets.bucket_keys import reseal
from daemon.secrets.keys import GOSSIP, KeyHolder, new_generation
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.startup.minimum_level import MinimumLevelGate, check_hold
from daemon.version import FEATURE_LEVEL, VERSION
from gossip.encryption import GossipKey, KeyRing
from gossip.service import Gossip, GossipConfig
from mesh.errors import FencedError, FreecloudError
from mesh.faults import Isolation
from mesh.levels import GATE
from mesh.link.hello import Hello
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from mesh.security.trust import TrustStore
from query.store.entries import PART as SQL_PART
from query.store.tables import open_store
from storage.index.index_rules import PART, part_of
from storage.index.index_tables import open_index, open_ledger_index

if TYPE_CHECKING:
    from daemon.startup.app_wiring import AppServices

FOUND_S = 10.0
"""The timeout for creating a new single-node mesh."""


class Node:
    """One run of a trusted node, from start to shutdown, with all of its components.

    Args:
        notice: Explains to the user why the node restarted itself, or "".
    """

    def __init__(self, config: Config, home: Home, listeners: Listeners, ready: Ready, notice: str = "") -> None:
        self._config = config
        self._timing = TIMINGS[config.network.timing]
        self._home = home
        self._reserve = DiskReserve(home)
        self._listeners = listeners
        self._ready = ready
        self._rng = random.Random()
        self._events = EventLog(wall_ms, config.limits.event_queue)
        self._refusals = Refusals(self._events.add)
        self._restart_notices = [notice] if notice else []
        self._join_notices: list[str] = []
        self._change_signal = ChangeSignal()
        self._tasks = BackgroundTasks(self._events.add)
        self._stop = trio.Event()
        self._gossip_started = trio.Event()  # used only if the node may have a clone
        self._shutdown_reason = ShutdownReason.PERMANENT
        self._failure: FreecloudError | None = None
        self._serving: AppServices | None = None
        self.identity = identity_of(home, config.passphrase)

    async def run(self, learned: dict[NodeId, str]) -> None:
        """Start the Raft log, links, consensus, apps and API in that order, and serve until the node stops.

        Args:
            learned: Member addresses that are kept across in-process restarts; see `AddressBook`.
        """
        await self._open_state()
        self._make_mesh()
        self._make_ledger(learned)
        self._make_groups()
        webrtc = make_webrtc(self.identity.node_id, self._config.network, self._peers, self._server, self._ledger)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_signals)
            await nursery.start(self._tasks.run)
            self._tasks.start("WebRTC", webrtc.run)
            nursery.start_soon(Journal(self._events, self._home.daemon_log).run)
            await nursery.start(self._peers.run, [trio_listener(self._listeners.mesh)])
            await self._start_ledger(nursery)
            self._dial_voters()
            self._follow_addresses()
            if not self._registration.may_have_clone:
                await nursery.start(self._gossip.run, self._listeners.gossip)
            serving = self._serving = await self._prepare_serving()
            if self._registration.may_have_clone:
                nursery.start_soon(self._start_gossip_once_registered, nursery)
            await serving.start_stores(nursery)
            if self._gate.is_level_reached:
                await self._start_features(serving, nursery)
            else:
                nursery.start_soon(self._start_features, serving, nursery)
            await serving.start_api(nursery)
            await self._registration.wait(self._ledger, self._ready.waits)
            if self._registration.boot_applied.is_set() and not self._stop.is_set():
                await self._gate.wait_briefly()
            self._ledger_events.begin()
            if not self._stop.is_set():
                self._report_ready(serving)
            await self._stop.wait()
            await serving.shutdown.run(self._shutdown_reason, stops_apps=isinstance(self._failure, DataMoveDue))
            nursery.cancel_scope.cancel()
        if self._failure is not None:
            raise self._failure

    # --- Raft state and membership ------------------------------------------------------------------------------

    async def _open_state(self) -> None:
        """Open the Raft log and the state files, increment the boot counter, and load the mesh file or join a mesh."""
        home = self._home
        check_hold(home.root)
        await trio.to_thread.run_sync(check_log_files, home)
        self._log = await trio.to_thread.run_sync(
            lambda: LogStore.open(RealDisk(home.log), self.identity.derive_key("log"), random_bytes=os.urandom)
        )
        self._index = await trio.to_thread.run_sync(
            lambda: open_ledger_index(home.parts / PART, self._part_key(PART), has_others=self._has_others)
        )
        self._store = await trio.to_thread.run_sync(
            lambda: open_store(home.parts / SQL_PART, self._part_key(SQL_PART), has_others=self._has_others)
        )
        settings = member_settings_of(self._config, home, self._listeners.addresses["mesh"])
        self._registration = await self._reserve.start_step(
            lambda: trio.to_thread.run_sync(Registration, home, self.identity.node_id, self._log, settings)
        )
        self._boot, has_log = self._registration.boot, not self._log.is_empty
        self._mesh_file: MeshFile | None = await load_or_join(
            self._config, home, self.identity, self._boot, self._listeners, self._ready, has_log=has_log
        )
        if self._mesh_file is not None and self._mesh_file.is_untrusted:
            self._log.close()
            self._index.close_file()
            self._store.close_file()
            raise JoinedAsUntrusted
        await trio.to_thread.run_sync(keep_addresses, self._config, home, self._listeners.addresses)
        members = self._mesh_file.members if self._mesh_file else ()
        if self._registration.check_mesh_file(members) and not self._restart_notices:
            self._restart_notices.append(LOG_MISSING_NOTICE)
        for text in self._restart_notices:
            self._events.add("node.memory", text)
        if self._mesh_file is not None:
            is_new = self._registration.boot_applied.is_set()  # the node has just joined
            self._join_notices = join_notices(self._config, self._mesh_file, self.identity.node_id, is_new=is_new)
        # The mesh file is also missing after an interrupted first boot, so `_found` checks the log for a mesh.
        self._founding = self._mesh_file is None
        self._mesh_id = self._mesh_file.mesh_id if self._mesh_file else new_mesh_id()

    def _part_key(self, part: str) -> bytes:
        """Derive a state file's encryption key. It is tied to the Raft log, so another log's file does not decrypt."""
        return self.identity.derive_key(f"part:{part}:{self._log.store_id.hex()}")

    # --- mesh and gossip ------------------------------------------------------------------------------------

    def _make_mesh(self) -> None:
        mesh_file = self._mesh_file
        self._trust = TrustStore()
        if mesh_file is not None:
            self._trust.update(trusted_peers({member.node_id: member for member in mesh_file.members}, frozenset()))
        self._server = RpcServer(complete=False, catch_up=self._catch_up_with)
        self._peers = Peers(
            self.identity,
            self._trust,
            self._server,
            self._hello,
            rng=self._rng,
            on_unknown_peer=self._on_unknown_peer,
            on_close_reason=lambda node_id, reason: self._eviction_reports.handle_close(node_id, reason),
            config=for_links(self._config.limits),
            handshakes=for_handshakes(self._config.limits),
        )
        self._keys = KeyHolder(self.identity)
        known = {(key.purpose, key.generation): key for key in mesh_file.keys} if mesh_file else {}
        ring = self._keys.ring(known, GOSSIP)
        self._gossip = Gossip(
            GossipConfig(
                address=self._config.advertise or self._listeners.addresses["mesh"],
                profile=self._timing.gossip,
                exchanges_max=self._config.limits.gossip_exchanges,
            ),
            self.identity,
            boot_counter=self._boot.counter,
            boot_nonce=self._boot.nonce,
            keyring=KeyRing(tuple(GossipKey(generation, key) for generation, key in ring)),
            peers=self._peers,
            rng=self._rng,
            clock=wall_ms,
        )
        self._gossip.register(self._server)
        self._views = MemberViews(self._gossip)
        self._refusals.ask_gossip(self._gossip)
        self._refusals.ask_links(self._peers, self._server)
        self._refusals.ask_limits(lambda: {"limit.event-queue": self._events.lagged})
        if mesh_file is not None:
            self._gossip.set_members({one.node_id: one.public_key for one in mesh_file.members if one.trusted})
            for member in mesh_file.members:
                if member.node_id != self.identity.node_id:
                    self._peers.set_addresses(member.node_id, member.addresses)
                    self._gossip.set_addresses(member.node_id, member.addresses)

    def _hello(self) -> Hello:
        mesh = self._ledger.state.mesh
        return Hello(
            mesh_id=self._mesh_id,
            node_id=self.identity.node_id,
            epoch=mesh.epoch if mesh else 1,
            ledger_index=self._ledger.state.applied,
            store_id=self._boot.store_id,
            boot_counter=self._boot.counter,
            boot_nonce=self._boot.nonce,
            program_version=VERSION,
            feature_level=FEATURE_LEVEL,
            addresses=own_addresses(self._config, self._listeners.addresses["mesh"]),
        )

    async def _catch_up_with(self, caller: Caller) -> None:
        hello = self._peers.hello_of(caller.node_id)
        # A node that lacks a state file cannot apply entries, but must still serve chunks.
        if hello is not None and self._ledger.state.is_complete:
            await self._ledger.wait_position(hello.epoch, hello.ledger_index, deadline=caller.deadline)

    def _on_unknown_peer(self) -> None:
        self._ledger.catch_up()

    # --- consensus ----------------------------------------------------------------------------------------------

    def _make_ledger(self, learned: dict[NodeId, str]) -> None:
        self._ledger_events = LedgerEvents(self._events.add, wall_ms())
        members = self._mesh_file.members if self._mesh_file else ()
        self._ledger = Ledger(
            self.identity.node_id,
            self._mesh_id,
            self._registration.start,
            log=self._log,
            snapshots=SnapshotStore(
                RealDisk(self._home.snapshots), self.identity.derive_key("snapshots"), random_bytes=os.urandom
            ),
            founder=self._founding,
            peers=self._peers,
            server=self._server,
            rng=self._rng,
            wall_ms=wall_ms,
            contacts=[member.node_id for member in members if member.trusted],
            config=self._timing.apply(for_ledger(self._config.limits)),
            clone_guard=self._registration.clone_guard,
            state=self._ledger_events.new_state([self._index, self._store]),
        )
        if self._registration.start.copied and not self._registration.clone_guard.is_suspected:
            self._restart_notices.append(MOVED_NOTICE)
        self._gate = MinimumLevelGate(self._ledger)
        GATE.follow(self._mesh_level)
        self._refusals.ask_limits(lambda: {"limit.loop-lag": self._ledger.statistics().stalls})
        self._refusals.ask_reached(lambda: self._ledger.status().limit_hits)
        self._peers.join_handler = JoinHandler(self._ledger, self.identity, self._keys)
        self._peers.secret_handler = secret_handler(self._ledger, self.identity, self._config.join_key)
        self._eviction_reports = EvictionReports(self._ledger, self._trust, self._registration.fencing, self._stop_with)
        self._secrets = SealedSecrets(self._ledger, self._keys)
        self._ledger_sync = LedgerSync(
            identity=self.identity,
            home=self._home,
            trust=self._trust,
            peers=self._peers,
            gossip=self._gossip,
            ledger=self._ledger,
            keys=self._keys,
            events=self._events,
            refusals=self._refusals,
            change_signal=self._change_signal,
            fencing=self._registration.fencing,
            stop_with=self._stop_with,
            learned=learned,
        )
        self._duties = DutyLoop(
            self._ledger,
            self.identity.node_id,
            KeyMaker(new_generation, lambda secret: reseal(self._secrets, secret)),
            observations=lambda: self._views.observations(self._ledger.state),
            group=lambda: group_facts(self._ledger.raft_status(), self._ledger.unchecked_peer),
            wait=self._change_signal.reader(),
            wall_ms=wall_ms,
            moved_after_s=self._config.limits.files_repair_after_s,
            note=lambda kind, text: self._events.add(kind, with_names(text, self._ledger.state.members)),
        )

    def _mesh_level(self) -> int | None:
        mesh = self._ledger.state.mesh
        return None if mesh is None else mesh.feature_level

    def _make_groups(self) -> None:
        registration = self._registration
        self._groups = Groups(
            mark_of(self.identity.node_id, self._boot, registration.start.follows),
            self._ledger,
            self._peers,
            self._server,
            open_part=self._open_index,
            config=self._timing.apply(for_ledger(self._config.limits)),
            rng=self._rng,
            wall_ms=wall_ms,
        )
        self._group_recovery = GroupRecovery(
            self._groups, self._ledger, self._peers, self._server, is_copy=lambda: registration.clone_guard.is_suspected
        )

    def _open_index(self, record: GroupRecord) -> ClosablePart:
        name = part_of(record.slot)
        return open_index(self._home.parts / name, self._part_key(name), name=name, has_others=self._has_others)

    def _has_others(self) -> bool:
        return has_trusted_peers(self._home)

    async def _start_ledger(self, nursery: trio.Nursery) -> None:
        await nursery.start(self._ledger.run)
        if self._founding:
            await self._found(trio.current_time() + FOUND_S)
        self._ledger_sync.apply()
        nursery.start_soon(self._ledger_sync.follow_ledger)
        nursery.start_soon(self._ledger_sync.follow_gossip)
        nursery.start_soon(self._ledger_sync.keep_mesh_file)
        nursery.start_soon(self._registration.run, self._ledger, self._change_signal, self._stop_with)
        nursery.start_soon(self._duties.run)
        nursery.start_soon(watch_for_fork, self._ledger, self._peers, self._change_signal.reader())
        await nursery.start(self._groups.run)
        nursery.start_soon(self._group_recovery.run)

    async def _found(self, deadline: float) -> None:
        """Create the mesh, unless the Raft log already has one from an earlier boot."""
        if self._ledger.state.mesh is None:
            await self._ledger.read_barrier(deadline=deadline)
        if self._ledger.state.mesh is None:
            address = self._listeners.addresses["mesh"]
            entry = founding_entry(self._mesh_id, self._config, self.identity, self._boot, address, wall_ms())
            await self._ledger.create_mesh(entry, deadline=deadline)
        mesh = self._ledger.state.mesh
        assert mesh is not None, "the first entry makes the mesh"
        self._mesh_id = mesh.mesh_id

    def _follow_addresses(self) -> None:
        listen, known = self._listeners.addresses["mesh"], self._mesh_file.members if self._mesh_file else ()
        self._tasks.start(
            "LAN discovery", partial(self._ledger_sync.search_lan, self._config, self._mesh_id, listen, known)
        )
        self._tasks.start("address watch", partial(watch_addresses, self._config, self._home, self._stop_with))

    def _dial_voters(self) -> None:
        """Dial the voters, which register this boot or report that the node was removed.

        A node that may be a clone dials every member, because any of them may be connected to the original.
        """
        self._ledger_sync.addresses.resume(self._mesh_file.members if self._mesh_file else ())
        voters = () if self._registration.may_have_clone else self._ledger.quorum().voters
        for node_id in voters or self._trust.members():
            self._peers.connect_soon(node_id)

    # --- apps and the API -----------------------------------------------------------------------------------

    async def _prepare_serving(self) -> AppServices:
        """Import and create the `AppServices`. The imports run in a thread, so the node keeps answering its peers."""
        await trio.to_thread.run_sync(importlib.import_module, "daemon.local.confinement")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._find_confinement)
            await trio.to_thread.run_sync(importlib.import_module, "daemon.startup.app_wiring")
        from daemon.startup.app_wiring import AppServices
        from daemon.startup.mesh_components import MeshComponents

        mesh = MeshComponents(
            config=self._config,
            home=self._home,
            identity=self.identity,
            boot_counter=self._boot.counter,
            name=self._mesh_file.name if self._mesh_file else self._config.name,
            listeners=self._listeners,
            peers=self._peers,
            server=self._server,
            gossip=self._gossip,
            views=self._views,
            ledger=self._ledger,
            address_book=self._ledger_sync.addresses,
            groups=self._groups,
            group_recovery=self._group_recovery,
            keys=self._keys,
            secrets=self._secrets,
            store=self._store,
            store_key=self._part_key(SQL_PART),
            shards_key=self.identity.derive_key(f"shards:{self._mesh_id}"),
            events=self._events,
            refusals=self._refusals,
            change_signal=self._change_signal,
            tasks=self._tasks,
            rng=self._rng,
            registration_notice=self._registration.notice,
            stop=self._request_stop,
            stop_with=self._stop_with,
            is_ending=self._stop.is_set,
        )
        serving = AppServices(mesh, self._confinement, self._gate)
        self._server.complete()
        return serving

    async def _find_confinement(self) -> None:
        from daemon.local.confinement import find_confinement

        self._confinement = await self._reserve.start_step(
            partial(find_confinement, self._config, self._home, self.identity.node_id)
        )
        for line in self._confinement.report.log_lines():
            self._events.add("node.sandbox", line)

    async def _start_gossip_once_registered(self, nursery: trio.Nursery) -> None:
        """Start gossip once this boot is registered, which rules out a conflict with a clone of the node."""
        await self._registration.boot_applied.wait()
        await nursery.start(self._gossip.run, self._listeners.gossip)
        self._gossip_started.set()

    async def _start_apps_once_registered(self, serving: AppServices, nursery: trio.Nursery) -> None:
        await self._gossip_started.wait()
        await serving.start_apps(nursery)

    async def _start_features(self, serving: AppServices, nursery: trio.Nursery) -> None:
        """Start apps, S3 and the optional features, once the mesh is at a feature level that they can use."""
        await self._gate.wait_for_level()
        if self._registration.may_have_clone:
            nursery.start_soon(self._start_apps_once_registered, serving, nursery)
        else:
            await serving.start_apps(nursery)
        await serving.start_features(nursery)
        self._gate.opened.set()

    # --- readiness and shutdown ---------------------------------------------------------------------------------

    def _report_ready(self, serving: AppServices) -> None:
        notices = [*self._listeners.notices, *self._restart_notices, *self._join_notices]
        notices += [*self._confinement.report.warnings(), *serving.api_tls.warnings(), *serving.ingress_notices()]
        if notice := self._registration.notice():
            notices.append(notice)
        if notice := level_notice(self._ledger.state, self.identity.node_id, self._peers.linked()):
            notices.append(notice)
        self._ready.tell(self.identity.node_id, self._listeners.addresses, notices)
        # Objects created during startup are long-lived. Scanning them in every full garbage collection would block the
        # event loop for about 30 ms.
        gc.collect()
        gc.freeze()

    def _stop_with(self, error: FreecloudError) -> None:
        """Stop the node and make `run` raise `error`. Only the first error is kept."""
        self._failure = self._failure or error
        self._shutdown_reason = (
            ShutdownReason.FENCED if isinstance(self._failure, FencedError) else ShutdownReason.TEMPORARY
        )
        self._request_stop()

    def _request_stop(self) -> None:
        self._stop.set()
        self._registration.end()

    async def _watch_signals(self) -> None:
        with trio.open_signal_receiver(*stop_signals()) as signals:
            async for number in signals:
                timeout_s = await shutdown_timeout_s() if number == signal.SIGTERM else 0.0
                if timeout_s > 0 and self._serving is not None and not self._stop.is_set():
                    with Isolation("moving apps to other nodes"):
                        await self._serving.move_apps(timeout_s)
                if self._failure is None or isinstance(self._failure, AddressChanged | DataMoveDue):
                    self._failure, self._shutdown_reason = None, ShutdownReason.TEMPORARY
                if not self._stop.is_set():
                    assignments = self._ledger.state.assignments.values()
                    replicas = sum(one.node == self.identity.node_id for one in assignments)
                    say("stopping" if timeout_s else signal_notice(replicas))
                self._request_stop()
