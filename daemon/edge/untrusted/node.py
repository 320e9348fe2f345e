"""Runs an untrusted node, which stores encrypted chunks and runs only the apps that allow it.

It takes no part in Raft or gossip, and has none of the mesh's keys. It exposes only the mesh port and, as a gateway,
the ingress port. An attacker who takes over its machine finds ciphertext, the trusted members' addresses, and the apps
assigned to it with any secrets sent for them.
"""

from __future__ import annotations

import os
import random
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from consensus.ledger.boot import next_boot
from consensus.log.disk import RealDisk
from daemon.base.clock import wall_ms
from daemon.base.tasks import BackgroundTasks
from daemon.cluster.fencing import clone_running_error, removed_error
from daemon.cluster.joining import identity_of
from daemon.cluster.level_hold import advertised_level, read_hold, wait_released
from daemon.cluster.membership import MeshFile, save_mesh_file, trusted_peers
from daemon.cluster.shutdown import DRAIN_S, ShutdownReason, stop_signals
from daemon.config.addresses import own_addresses
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.config.listeners import UntrustedListeners, trio_listener
from daemon.config.mesh_limits import for_handshakes, for_links
from daemon.edge.gateway.settings import gateway_notices
from daemon.edge.hosted.hosting import Hosting, start_notice
from daemon.edge.quota.meter import TrafficMeter
from daemon.edge.sleep.idle_watch import IdleWatch
from daemon.edge.sleep.idleness import Usage
from daemon.edge.untrusted.local_api import UntrustedApi
from daemon.edge.untrusted.local_apps import LocalApps
from daemon.edge.untrusted.peers import INTRODUCE, Introduce, Introduced
from daemon.local.events import EventLog
from daemon.local.headroom import TRIM_EVERY_S, Headroom, disk_in_use
from daemon.local.log import Journal
from daemon.local.ready import Ready, say
from daemon.local.refusals import Refusals
from daemon.version import VERSION
from gossip.messages import StreamAnswer, StreamProbe
from gossip.stream_probe import STREAM_PROBE
from mesh.errors import FreecloudError
from mesh.http.asgi import serve_asgi
from mesh.link.close_reason import CloseReason, Reason
from mesh.link.hello import Hello
from mesh.loop.allocator import HeapTrimmer, memory_in_use
from mesh.loop.sleep import sleep_on_grid
from mesh.names import NodeId
from mesh.peers.handshake import HOSTED_IDLE_S
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from mesh.security.trust import TrustStore
from storage.chunks.lazy_store import LazyChunkStore
from storage.replication.untrusted_store import UntrustedStore

if TYPE_CHECKING:
    from daemon.documents.status import Addresses
    from daemon.edge.gateway.untrusted import UntrustedGateway

NOTICE = "this node is untrusted: it stores only encrypted chunks of files, and runs only apps that allow it"

SPONSORS = 2
"""Trusted members that it keeps a link to, so that they know whether it is there; others come when they need it."""

LOOK_EVERY_S = 2.0

NO_STORE = b"\0" * 16
"""It has no log whose memory could be told from another's."""


class UntrustedNode:
    """The components of a running untrusted node.

    Args:
        known: The mesh's id and members, as saved by the previous run or by the join.
    """

    def __init__(
        self, config: Config, home: Home, listeners: UntrustedListeners, ready: Ready, known: MeshFile
    ) -> None:
        self._config = config
        self._home = home
        self._listeners = listeners
        self._ready = ready
        self._known = known
        self._told_at = (0, 0)  # epoch and entry of what it was told last
        self._saving = trio.Lock()
        self._rng = random.Random()
        self._stop = trio.Event()
        self._failure: FreecloudError | None = None
        self._boot = next_boot(RealDisk(home.root), NO_STORE, os.urandom)
        self._addresses = own_addresses(config, listeners.address)
        self.identity = identity_of(home, config.passphrase)
        self._trust = TrustStore()
        self._events = EventLog(wall_ms)
        self._headroom = Headroom(
            config.limits, memory=memory_in_use, disk=lambda: disk_in_use(home), note=self._events.add
        )
        server = RpcServer()
        server.register(STREAM_PROBE, self._answer_probe)
        server.register(INTRODUCE, self._take_members)
        self._hosting = Hosting(home, server) if config.hosted else None
        self._chunk_store = LazyChunkStore(home.chunks)
        self._store = UntrustedStore(self._chunk_store, server, self._headroom.check_chunk_copy)
        self._peers = Peers(
            self.identity,
            self._trust,
            server,
            self._hello,
            rng=self._rng,
            on_close_reason=self._take_last_word,
            config=replace(for_links(config.limits), idle_s=HOSTED_IDLE_S if config.hosted else 0.0),
            handshakes=for_handshakes(config.limits),
            dial_private=not config.hosted,
        )
        self._refusals = Refusals(self._events.add)
        self._refusals.ask_links(self._peers, server)
        self._apps = LocalApps(config, home, self.identity, self._peers, server, known.name, self._events.add)
        self._bucket = self._apps.use_bucket(known.mesh_id, self._signers) if config.standalone else None
        self._gateway: UntrustedGateway | None = None
        hosting = self._hosting
        self._idle = IdleWatch(self._peers, server, self._usage, lambda: hosting.is_replaced) if hosting else None
        idle = self._idle
        self._meter = TrafficMeter(server, self._sent_bytes, lambda: idle.is_idle) if idle else None
        self._leaving = ShutdownReason.PERMANENT
        self._let_in(known)

    async def run(self) -> None:
        """Hold chunks until told to stop.

        Raises:
            FreecloudError: Why it had to.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_signals)
            nursery.start_soon(Journal(self._events, self._home.daemon_log).run)
            nursery.start_soon(self._store.run)
            tasks = BackgroundTasks(self._events.add)
            await nursery.start(tasks.run)
            if self._bucket is not None:
                tasks.start("bucket", self._bucket.run)
            await nursery.start(self._apps.run)
            await nursery.start(self._peers.run, [trio_listener(self._listeners.mesh)])
            nursery.start_soon(self._keep_links)
            tasks.start("refusal events", self._refusals.watch)
            tasks.start("heap trimming", _trim_heap)
            tasks.start("upgrade", self._report_level_after_hold)
            api = UntrustedApi(
                self.identity.node_id,
                self._known,
                self._addresses[0],
                self._chunk_store,
                self._headroom,
                self._refusals,
                self._apps,
                linked=lambda: len(self._peers.linked()),
                stop=self._stop.set,
                is_hosted=self._config.hosted,
                task_warnings=tasks.warnings,
                home=self._home.root,
            )
            gateway = self._gateway = await self._start_gateway(nursery, api.addresses)
            await nursery.start(serve_asgi, api, [trio_listener(self._listeners.unix)])
            notices = [*self._listeners.notices, *self._apps.warnings(), NOTICE]
            if self._hosting:
                notices[-1] = start_notice(self._known.name)
            notices += gateway_notices(self._config, api.addresses)
            self._ready.tell(self.identity.node_id, api.addresses, notices)
            if self._idle is not None:
                tasks.start("sleep", self._idle.run)
            await self._stop.wait()
            if self._meter is not None:
                self._meter.flush()
            await self._apps.leave(self._leaving if self._failure is None else ShutdownReason.FENCED)
            if gateway is not None:
                await gateway.drain()
            else:
                await self._apps.local.drain_tunnels(trio.current_time() + DRAIN_S)
            nursery.cancel_scope.cancel()
        if self._failure is not None:
            raise self._failure

    async def _start_gateway(self, nursery: trio.Nursery, addresses: Addresses) -> UntrustedGateway | None:
        """Serve the ingress port if this node has a public URL, and add that port to `addresses`."""
        if self._listeners.ingress is None:
            return None
        from daemon.edge.gateway.untrusted import UntrustedGateway

        addresses["ingress"] = self._listeners.ingress_address
        gateway = UntrustedGateway(
            self._config, addresses, self._peers, self._apps, self._headroom, self._refusals, self._may_sleep
        )
        await nursery.start(gateway.run, self._listeners.ingress)
        return gateway

    def _may_sleep(self) -> bool:
        return self._idle is not None and self._idle.may_sleep

    def _sent_bytes(self) -> int:
        return self._peers.sent_bytes() + (self._gateway.sent_bytes() if self._gateway else 0)

    def _usage(self) -> Usage:
        visits, has_visitor = self._gateway.visits() if self._gateway else (0, False)
        local, relay = self._apps.local, self._peers.relay
        return Usage(
            visits=visits + local.tunnels,
            has_visitor=has_visitor or local.tunnels_open > 0,
            has_task=self._apps.has_task(),
            is_relaying=relay.relayed > 0,
            orders=self._apps.orders_digest,
            relays_missed=relay.missed,
            is_linked=bool(self._peers.linked()),
        )

    # --- links ------------------------------------------------------------------------------------------------

    def _hello(self) -> Hello:
        return Hello(
            mesh_id=self._known.mesh_id,
            node_id=self.identity.node_id,
            epoch=self._known.epoch,
            ledger_index=0,
            store_id=self._boot.store_id,
            boot_counter=self._boot.counter,
            boot_nonce=self._boot.nonce,
            program_version=VERSION,
            feature_level=advertised_level(self._home.root),
            addresses=self._addresses,
        )

    async def _report_level_after_hold(self) -> None:
        """Reconnect when an upgrade has ended, because the mesh learns this node's level only from a new link."""
        if read_hold(self._home.root) is not None:
            await wait_released(self._home.root)
            for node_id in self._peers.linked():
                self._peers.disconnect(node_id, "this node's feature level has risen")

    def _let_in(self, known: MeshFile) -> None:
        """Links are for these trusted members, and for nobody else."""
        trusted = {member.node_id: member for member in known.members if member.trusted}
        self._known = known
        self._trust.update(trusted_peers(trusted, frozenset()))
        self._peers.trust_changed()
        for member in trusted.values():
            addresses = self._hosting.to_dial(member.addresses) if self._hosting else member.addresses
            self._peers.set_addresses(member.node_id, addresses)

    def _signers(self) -> dict[NodeId, bytes]:
        """Return the keys that may sign the index in this node's bucket: those that may open a link."""
        return {member.node_id: member.public_key for member in self._known.members if member.trusted}

    async def _keep_links(self) -> None:
        """To some of the trusted members; one that is gone is replaced by another."""
        while True:
            others = [node_id for node_id in self._trust.members() if node_id not in self._peers.linked()]
            missing = SPONSORS - len(self._peers.linked())
            for node_id in self._rng.sample(others, max(0, min(missing, len(others)))):
                self._peers.connect_soon(node_id)
            await sleep_on_grid(LOOK_EVERY_S)

    # --- what trusted members say -----------------------------------------------------------------------------

    async def _answer_probe(self, caller: Caller, probe: StreamProbe) -> StreamAnswer:
        return StreamAnswer(probe.sequence, 0)

    async def _take_members(self, caller: Caller, told: Introduce) -> Introduced:
        """Whom to let in from now on, unless somebody has told what is newer."""
        async with self._saving:
            if (told.epoch, told.index) > self._told_at and told.members:
                me = next(member for member in self._known.members if not member.trusted)
                known = replace(self._known, epoch=told.epoch, members=(me, *told.members))
                if known != self._known:
                    self._refusals.newcomer()
                    await trio.to_thread.run_sync(save_mesh_file, self._home.mesh, known)
                self._told_at = told.epoch, told.index
                self._let_in(known)
        return Introduced(*self._told_at)

    def _take_last_word(self, node_id: NodeId, word: CloseReason) -> None:
        """Trusted members do not lie: one of them is enough."""
        if self._hosting and word.reason is not Reason.REMOVED:
            self._hosting.note_replaced()
            self._let_in(self._known)
        elif self._trust.get(node_id) is not None:
            self._failure = removed_error() if word.reason is Reason.REMOVED else clone_running_error("a trusted node")
            self._stop.set()

    async def _watch_signals(self) -> None:
        with trio.open_signal_receiver(*stop_signals()) as signals:
            async for _ in signals:
                self._leaving = ShutdownReason.TEMPORARY
                say("stopping")
                self._stop.set()


async def _trim_heap() -> None:
    """Return the memory that startup and busy periods leave behind."""
    trimmer = HeapTrimmer(memory_in_use)
    while True:
        await sleep_on_grid(TRIM_EVERY_S)
        trimmer.maybe_trim(TRIM_EVERY_S)
