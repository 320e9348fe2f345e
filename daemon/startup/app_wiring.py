"""Creates and starts a trusted node's user-facing services: apps, ingress, files, SQL, the API and optional features.

This module imports about a third of the program. `daemon.startup.node` therefore loads it in a thread, when the node is
already answering its peers.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import fields
from functools import partial
from typing import TYPE_CHECKING

import trio

from daemon.api.app import Api
from daemon.api.cluster import system
from daemon.api.feature import Feature
from daemon.api.services import Services
from daemon.apps.autoscaling.service import AutoscalingService
from daemon.apps.dns.service import DnsService
from daemon.apps.domains.service import Domains
from daemon.apps.git.service import GitService
from daemon.apps.images.preparer import ImagePreparer
from daemon.apps.images.service import ImageService
from daemon.apps.packages.channel import Channel
from daemon.apps.packages.dependency_locks import FETCH_DEPENDENCIES, TrustedLocks
from daemon.apps.packages.locks import FETCH_LOCK, Locks
from daemon.apps.packages.source import package_source
from daemon.apps.ports.app_access import AppAccess
from daemon.apps.ports.other_nodes import OtherNodes
from daemon.apps.ports.service import PublishedPorts
from daemon.apps.projects.histories import Histories
from daemon.apps.volumes.service import VolumeService
from daemon.audit.service import AuditLog
from daemon.backup import MARKER as RESTORE_MARKER
from daemon.backup.schedule.service import BackupScheduler
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.handover import VoterHandover
from daemon.cluster.leaders_clock import LeadersClock
from daemon.cluster.member_status import stale_routes_problem
from daemon.cluster.own_record import OwnRecord
from daemon.cluster.shutdown import Shutdown
from daemon.cluster.sync_times import SyncTimes
from daemon.config.config import is_loopback, split_address
from daemon.config.exposure import setting_notices
from daemon.config.listeners import trio_listener
from daemon.config.serving_limits import FOR_OWNER, for_api, for_archives, for_replicas, hit_in_ingress
from daemon.config.tls import ApiTls
from daemon.deploys.components import AppComponents
from daemon.deploys.service import DeployService
from daemon.deploys.views.apps import preferred_url
from daemon.disk.service import DiskService
from daemon.edge.gateway.settings import gateway_notices
from daemon.edge.gateway.trusted import make_ingress
from daemon.edge.sleep.service import SleepService
from daemon.edge.untrusted.machines import list_untrusted_machines
from daemon.edge.untrusted.order_contents import permitted_replicas
from daemon.edge.untrusted.peers import UntrustedPeers
from daemon.edge.untrusted.remote_apps import RemoteApps
from daemon.files.cdn.service import Cdn
from daemon.files.remotes.service import RemoteService
from daemon.files.s3.service import S3Service, with_buckets
from daemon.local.confinement import Confinement
from daemon.local.disk_reserve import DiskReserve
from daemon.local.headroom import Headroom, disk_in_use
from daemon.monitoring.alerts.service import AlertService
from daemon.monitoring.alerts.sources import AlertSources
from daemon.monitoring.export.service import Exports
from daemon.monitoring.metrics.collector import Collector
from daemon.monitoring.metrics.families import read_sample
from daemon.monitoring.metrics.recorder import Recorder
from daemon.postgres.service import PostgresService
from daemon.providers.keeper.service import Keeper
from daemon.secrets.unlocked import UnlockedKey
from daemon.sql.app_databases import AppDatabases
from daemon.sql.database import Database, DatabaseSecrets
from daemon.sql.history.service import SqlHistory
from daemon.sql.instances import Instances
from daemon.sql.lock_tunnels import LockTunnels
from daemon.sql.refusals import EngineRefusals
from daemon.sql.shards.calls import ShardCalls
from daemon.sql.shards.service import Shards
from daemon.sql.sql_access import SQL_TLS, here, owners_password
from daemon.sql.sql_salt import SqlSalt
from daemon.sql.tunnel_server import TunnelServer
from daemon.startup.features import FEATURES, OPERATIONS
from daemon.startup.mesh_components import MeshComponents
from daemon.startup.minimum_level import EARLY_FEATURES, MinimumLevelGate
from daemon.startup.storage_wiring import StorageServices
from daemon.startup.tracing import follow_destinations
from mesh.http.asgi import asgi_handler, serve_asgi
from mesh.http.messages import HttpRefused
from mesh.job import Jobs
from mesh.loop.allocator import memory_in_use
from mesh.names import NodeId
from mesh.peers.link_report import register_link_report, round_trips_from
from query.store.maintenance import StoreMaintenance
from scheduler.agent.runner import Runner, RunnerConfig, folders_under
from scheduler.app_exec import AppExec
from scheduler.app_logs import AppLogs
from scheduler.bundles.bundles import BundleStore
from scheduler.bundles.transfer import BundleExchange
from scheduler.containers.requirements import why_no_containers
from scheduler.ingress.factors import cost_factors
from scheduler.ingress.local import LocalReplicas
from scheduler.ingress.public_names import PublicNames
from scheduler.ingress.route_watcher import RouteWatcher
from scheduler.ingress.routes import RouteTable
from scheduler.ingress.tunnel_forwarding import register_detour, way_round
from scheduler.ingress.tunnel_handler import register_landing
from scheduler.ingress.upstreams import MeshUpstreams
from scheduler.leader import SchedulerLeader
from scheduler.planning.handover import live_reports
from scheduler.runtimes.memory_guard import guard_memory
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.refusing import RefusingRuntime, no_rung
from scheduler.service import Scheduler
from scheduler.services.connector import ServiceConnector
from scheduler.services.shim_server import ShimServer
from scheduler.services.tunnels import ServiceTunnels
from storage.objects.versions import Versions

if TYPE_CHECKING:
    from daemon.edge.front.service import Front

READMISSION_S = 10.0
"""A node that waits to be readmitted leaves HTTP requests queued for this long, and then answers them with 503."""


class AppServices:
    """A running node's app, file, SQL and API services. They are idle until their `start_` methods are called."""

    def __init__(self, mesh: MeshComponents, confinement: Confinement, gate: MinimumLevelGate) -> None:
        self._mesh, self._gate = mesh, gate
        self._me = mesh.identity.node_id
        self._confinement = confinement
        self._headroom = Headroom(
            mesh.config.limits, memory=memory_in_use, disk=lambda: disk_in_use(mesh.home), note=mesh.events.add
        )
        self._reserve = DiskReserve(mesh.home)
        mesh.ledger.host.make_room = self._reserve.make_room
        self._jobs = Jobs()
        self._ingress_runs = self._runs_apps = False
        self._make_apps()
        self._make_scheduler()
        self._make_ingress()
        self._storage = StorageServices(
            self._me,
            mesh.home,
            ledger=mesh.ledger,
            groups=mesh.groups,
            gossip=mesh.gossip,
            peers=mesh.peers,
            server=mesh.server,
            secrets=mesh.secrets,
            check_copy=self._headroom.check_chunk_copy,
            limits=mesh.config.limits,
            change_signal=mesh.change_signal,
            jobs=self._jobs,
            note=mesh.events.add,
            is_first_start=mesh.boot_counter == 1,
        )
        self._untrusted_peers = UntrustedPeers(
            self._me,
            mesh.ledger,
            mesh.peers,
            beat=mesh.change_signal.notify,
            wait=mesh.change_signal.reader(),
            note=mesh.events.add,
            is_resting=self._sleep.is_away,
        )
        self._database = self._make_database()
        self._metrics = self._make_metrics()
        self._make_own_record()
        self.api_tls = ApiTls(mesh.config, mesh.identity, mesh.listeners.addresses)
        self._core = self._make_core()
        self._front = self._make_front()
        self._make_features()
        services = self._make_services(mesh)
        self._api = Api(services, OPERATIONS, services.audit, self._reserve)
        self._ingress.set_hooks(asgi_handler(gate.guard(self._api)))
        self.shutdown = self._make_shutdown(mesh, confinement)

    def _make_shutdown(self, mesh: MeshComponents, confinement: Confinement) -> Shutdown:
        return Shutdown(
            ledger=mesh.ledger,
            index_groups=mesh.groups,
            boot_counter=mesh.boot_counter,
            gossip=mesh.gossip,
            runner=self._runner,
            groups=confinement.groups,
            ingress=self._ingress,
            local=self._local,
            hand_over_postgres=self._postgres.hand_over,
            stop_postgres=self._postgres.stop,
            prepare_volumes=self._volumes.prepare_stop,
            stop_volumes=self._volumes.stop_members,
            leave_front=self._front.leave if self._front else None,
            note=mesh.events.add,
        )

    async def move_apps(self, timeout_s: float) -> None:
        """Hand the apps that can move to other nodes, because systemd kills the daemon after this time."""
        self.shutdown.is_machine_stopping = True
        if self._runs_apps and await system.move_apps(self._api.services, timeout_s):
            self.shutdown.undo_drain = partial(system.end_move, self._api.services)

    async def start_apps(self, nursery: trio.Nursery) -> None:
        """Start the local replicas, the ingress that routes requests to them, and the scheduler's loops."""
        await self._bundles.open_store()
        await nursery.start(self._runner.run)
        tasks = self._mesh.tasks
        tasks.start("domains", self._domains.run)
        await self._domains.started.wait()
        await nursery.start(self._routes.run)
        self._runs_apps = True
        await self._start_ingress(nursery)
        tasks.start("services", self._shim_server.run)
        tasks.start("ports of other nodes", partial(self._others.run, self._mesh.change_signal))
        tasks.start("machines of untrusted nodes", partial(list_untrusted_machines, self._core))
        tasks.start("gossip record", self._own.run)
        tasks.start("container trials", partial(self._images.watch_trials, self._own.recheck_containers))
        nursery.start_soon(self._remote_apps.run)
        tasks.start("scheduler", self._leader.run)
        if isinstance(runtime := self._runner.context.runtime, ProcessRuntime):
            tasks.start("memory guard", partial(guard_memory, runtime))
        for feature in FEATURES:
            for name, work in feature.app_tasks.items():
                tasks.start(name, work(self._api.services))

    async def _start_ingress(self, nursery: trio.Nursery) -> None:
        if self._ingress_runs:
            return
        self._ingress_runs = True
        listeners = self._mesh.listeners
        https = None if self._front else listeners.https
        tls = None if https is None else {trio_listener(https): self._domains.certificates.listener_context()}
        await nursery.start(self._ingress.run, [trio_listener(listeners.ingress)], tls)
        if self._front:
            self._mesh.tasks.start("front", self._front.run)

    async def _start_ingress_late(self, nursery: trio.Nursery) -> None:
        await trio.sleep(READMISSION_S)
        if not self._mesh.is_ending():
            await self._start_ingress(nursery)

    def _ingress_refusal(self) -> HttpRefused | None:
        if self._runs_apps:
            return self._headroom.refusal()
        why = "the mesh has not readmitted it yet" if self._gate.is_level_reached else self._gate.refusal().why
        return HttpRefused("this node is not ready", status=503, why=why, code="not-ready")

    def ingress_notices(self) -> list[str]:
        config, addresses = self._mesh.config, self._mesh.listeners.addresses
        return [*gateway_notices(config, addresses), *setting_notices(config, addresses)]

    async def start_stores(self, nursery: trio.Nursery) -> None:
        """Start the chunk store and the SQL process, which also run below the minimum feature level."""
        await nursery.start(self._storage.run)
        nursery.start_soon(self._database.run)
        self._start_tasks(each for each in FEATURES if each.name in EARLY_FEATURES)

    async def start_features(self, nursery: trio.Nursery) -> None:
        """Start the S3 server and the optional features."""
        self._start_tasks(each for each in FEATURES if each.name not in EARLY_FEATURES)
        self.shutdown.servers.append(await nursery.start(self._s3.run, self._mesh.listeners.s3))

    def _start_tasks(self, features: Iterable[Feature]) -> None:
        for feature in features:
            for name, work in feature.tasks.items():
                self._mesh.tasks.start(name, work(self._api.services))

    async def start_api(self, nursery: trio.Nursery) -> None:
        """Start the API's servers."""
        # until the node is readmitted, peers may be able to connect only through the ingress port
        if self._mesh.config.network.public_url:
            await self._start_ingress(nursery)
        elif not self._ingress_runs:
            nursery.start_soon(self._start_ingress_late, nursery)
        self._mesh.tasks.start("tracing", partial(follow_destinations, self._api))
        nursery.start_soon(self._api.watch_members)
        nursery.start_soon(self._core.vault_key.run)
        listeners = self._mesh.listeners
        await nursery.start(self.api_tls.run)
        tls = self.api_tls.choose if self.api_tls.is_enabled else None
        http = [trio_listener(listeners.http)]
        limits, room = for_api(self._mesh.config.limits), self._headroom
        by_tcp = partial(serve_asgi, limits=limits, tls=tls, shed=room.refusal, is_memory_low=room.is_tight)
        api = self._gate.guard(self._api)
        server = await nursery.start(by_tcp, api, http)
        self._mesh.refusals.ask_http(server.statistics)
        self._mesh.refusals.ask_http(self._ingress.http_statistics)
        self._mesh.refusals.ask_limits(lambda: hit_in_ingress(self._ingress.accounts.statistics()))
        self._mesh.refusals.ask_reached(self._ingress.reached)
        self._mesh.refusals.ask_reached(lambda: dict(self._runner.statistics().reached))
        unix = await nursery.start(partial(serve_asgi, limits=FOR_OWNER), api, [trio_listener(listeners.unix)])
        self.shutdown.servers += [server, unix]
        self._mesh.refusals.ask(lambda: {"password": self._database.statistics().wrong_passwords})
        self._mesh.refusals.ask_limits(self._database.limits_hit)
        self._mesh.refusals.ask_reached(self._database.limits_reached)
        nursery.start_soon(StoreMaintenance(self._mesh.store).run)
        nursery.start_soon(self._headroom.watch, self._mesh.ledger)
        self._mesh.tasks.start("disk reserve", self._reserve.keep_filled)
        self._mesh.tasks.start("refusal events", self._mesh.refusals.watch)

    # --- apps -----------------------------------------------------------------------------------------------

    def _make_apps(self) -> None:
        mesh = self._mesh
        self._bundles = BundleStore(
            mesh.home.bundles,
            key=mesh.identity.derive_key("bundles"),
            on_new=lambda: self._own.changed(),
            bytes_max=mesh.config.limits.bundle_mib << 20,
            unpacked=for_archives(mesh.config.limits),
        )
        self._exchange = BundleExchange(
            self._bundles, mesh.peers, mesh.server, self._holders, self._headroom.check_copy
        )
        self._local = LocalReplicas(lambda replica, index: self._runner.local_port(replica, index))
        self._app_databases = AppDatabases(
            mesh.ledger, mesh.secrets, mesh.home.sql_socket, here(mesh.listeners.addresses["sql"])
        )
        self._engine_refusals = EngineRefusals(self._me, mesh.peers, mesh.server)
        channel = self._channel = Channel(folders_under(mesh.home.root).packages, mesh.config.network.package_mirror)
        self._locks = Locks(mesh.ledger, channel, lambda node_id: permitted_replicas(mesh.ledger.state, node_id))
        mesh.server.register(FETCH_LOCK, self._locks.serve)
        self._dependency_locks = TrustedLocks(
            mesh.ledger,
            lambda node_id: permitted_replicas(mesh.ledger.state, node_id),
            lambda plan: self._runner.choose_versions(plan),
        )
        mesh.server.register(FETCH_DEPENDENCIES, self._dependency_locks.serve)
        self._runner = self._make_runner(channel)
        self._local.admission = self._runner.switchovers
        self._logs = AppLogs(mesh.home.logs, mesh.peers, self._live_replicas, lambda: mesh.ledger.state)
        self._logs.register(mesh.server)
        self._exec = AppExec(self._runner.replica, mesh.peers)
        self._exec.register(mesh.server)

    def _make_scheduler(self) -> None:
        mesh = self._mesh
        self._scheduler = Scheduler(
            self._me,
            ledger=mesh.ledger,
            sights=mesh.views.view,
            store=self._bundles,
            exchange=self._exchange,
            round_trips=partial(round_trips_from, mesh.peers),
            now_ms=wall_ms,
        )
        self._leader = SchedulerLeader(
            mesh.ledger,
            sights=mesh.views.view,
            wait=mesh.change_signal.reader(),
            note=mesh.events.add,
            round_trips=partial(round_trips_from, mesh.peers),
            rebalance_after_s=mesh.config.limits.rebalance_after_s,
        )
        signal = mesh.change_signal
        self._remote_apps = RemoteApps(
            mesh.ledger, mesh.peers, mesh.server, mesh.views, self._exchange, mesh.secrets, signal, mesh.events.add
        )
        self._sleep = SleepService(
            mesh.ledger,
            mesh.peers,
            mesh.views,
            self._remote_apps,
            mesh.config.limits,
            mesh.change_signal,
            mesh.events.add,
        )
        mesh.refusals.ask_reached(self._sleep.limits_reached)

    def _make_runner(self, channel: Channel) -> Runner:
        mesh, groups = self._mesh, self._confinement.groups
        member = mesh.ledger.state.members.get(self._me)
        zone = mesh.config.zone or (member.zone if member else "")
        probed = self._confinement.probed.sandbox
        sandbox = probed or no_rung(self._me)
        addresses, name = mesh.listeners.addresses, member.name if member else mesh.name
        database, s3 = split_address(addresses["sql"])[1], split_address(addresses["s3"])[1]
        limits = mesh.config.limits
        runtime = ProcessRuntime(sandbox, groups=groups, services_socket=mesh.home.services_socket)
        return Runner(
            RunnerConfig(
                self._me,
                name,
                zone,
                database,
                for_replicas(limits),
                s3,
                limits.http_answer_s,
                mesh.home.services_socket,
            ),
            ledger=mesh.ledger,
            bundles=self._exchange,
            runtime=runtime if probed else RefusingRuntime(),
            sandbox=sandbox,
            folders=folders_under(mesh.home.root),
            open_secrets=with_buckets(self._app_databases.open_secrets, mesh.config, addresses),
            on_change=self._apps_changed,
            rng=mesh.rng,
            wait_idle=self._local.wait_idle,
            packages=package_source(lambda: (channel, self._locks.for_plan)),
            locks=lambda: self._dependency_locks,
            volumes=lambda: self._volumes,
            images=lambda: self._images,
            url_of=lambda app: preferred_url(self._api.services, app),
            reported=lambda: live_reports(mesh.gossip.view().values()),
        )

    def _make_ingress(self) -> None:
        mesh = self._mesh
        forwarding = way_round(mesh.gossip.view, mesh.peers, mesh.rng)
        upstreams = MeshUpstreams(self._me, mesh.peers, self._local, forwarding)
        self._ingress = make_ingress(
            mesh.config,
            mesh.listeners.addresses,
            upstreams,
            ledger=mesh.ledger,
            peers=mesh.peers,
            server=mesh.server,
            headroom=self._headroom,
            shed=self._ingress_refusal,
            health_problem=lambda: stale_routes_problem(self._core),
            rng=mesh.rng,
            note=mesh.events.add,
        )
        register_landing(mesh.server, self._local)
        register_detour(mesh.server, mesh.peers, self._local)
        tunnels = ServiceTunnels(self._me, mesh.peers, self._runner.local_port, forwarding, self._is_trusted)
        tunnels.register(mesh.server)
        self._connector = ServiceConnector(self._ingress, tunnels, mesh.rng)
        addresses, listed = mesh.listeners.addresses, mesh.config.network.local_ports
        state, folder = (lambda: mesh.ledger.state), mesh.home.services_socket.parent
        self._others = OtherNodes(self._me, listed, folder, state, mesh.views.view)
        access = AppAccess(addresses, listed, state, self._connector, self._runner.ports_in_use, self._others, tunnels)
        access.register(mesh.server)
        self._shim_server = ShimServer(mesh.home.services_socket, self._connector, access, mesh.events.add)
        register_link_report(mesh.server, mesh.peers)
        self._ingress.set_wake(self._sleep.wake_for_request)
        self._routes = RouteWatcher(
            self._me,
            mesh.ledger,
            mesh.views,
            self._runner.reports,
            self._set_routes,
            lambda: mesh.ledger.state.sleep.nodes,
            mesh.secrets.plain_or_empty,
        )
        self._domains: Domains = Domains(
            self._me,
            mesh.config.domains,
            mesh.listeners.addresses,
            ledger=mesh.ledger,
            sealed=mesh.secrets,
            publish=self._set_names,
            is_gateway=bool(mesh.config.network.public_url),
            has_inside=bool(mesh.config.inside),
            note=mesh.events.add,
        )

    def _make_front(self) -> Front | None:
        if not self._mesh.config.domains.front or (port := self._mesh.listeners.https) is None:
            return None
        from daemon.edge.front.service import Front

        return Front(self._core, port, self._ingress, self._domains, self._channel)

    def _set_names(self, names: PublicNames) -> None:
        self._ingress.set_names(names)
        if self._front:
            self._front.check_certificates()

    def _is_trusted(self, node_id: NodeId) -> bool:
        member = self._mesh.ledger.state.members.get(node_id)
        return member is not None and member.trusted

    def _set_routes(self, routes: RouteTable) -> None:
        members, views = self._mesh.ledger.state.members, self._mesh.views.view()
        factors = cost_factors(routes.targets(), self._me, members, views, self._mesh.peers.rtt_s)
        self._ingress.balancer.set_factors(factors)
        self._ingress.set_untrusted({node_id for node_id, member in members.items() if not member.trusted})
        self._ingress.set_routes(routes)

    def _holders(self, bundle: str) -> list[NodeId]:
        return self._scheduler.holders(bundle)

    def _live_replicas(self) -> frozenset[str]:
        return frozenset(report.replica_id for report in self._runner.reports())

    def _apps_changed(self) -> None:
        self._own.changed()
        self._routes.wake()
        self._mesh.change_signal.notify()

    def _make_database(self) -> Database:
        mesh = self._mesh
        listeners = (mesh.listeners.sql_unix, mesh.listeners.sql)
        pem = "" if is_loopback(mesh.listeners.addresses["sql"]) else mesh.identity.derive_pem(SQL_TLS)
        salt = SqlSalt(mesh.ledger, mesh.keys, mesh.secrets, mesh.identity.derive_key("sql-salt"))
        self._instances = Instances(mesh.ledger, mesh.store, mesh.secrets)
        password = owners_password(mesh.identity)
        secrets = DatabaseSecrets(mesh.store_key, password, salt.value, salt.keep, pem, self._instances.send_urls)
        TunnelServer(mesh.ledger, mesh.server, mesh.listeners.sql)
        locks = LockTunnels(self._me, mesh.ledger, mesh.peers, mesh.server)
        calls = self._shard_calls = ShardCalls(self._me, mesh.home.shards, mesh.shards_key, mesh.peers, mesh.server)
        limits, note, postgres = mesh.config.limits, mesh.events.add, mesh.home.postgres_socket
        make = partial(Database, postgres=postgres, on_refusal=self._engine_refusals.note)
        return make(listeners, mesh.ledger, mesh.store, locks, calls, secrets, limits, note)

    # --- metrics and the gossip record --------------------------------------------------------------------------

    def _make_metrics(self) -> Recorder:
        mesh = self._mesh
        collector = Collector(
            mesh.home,
            mesh.ledger,
            self._runner,
            self._ingress,
            self._database,
            self._storage.files,
            self._storage.repair_backlog,
            self._storage.chunks,
        )
        return Recorder(collector, mesh.home.metrics, mesh.server, mesh.events.add)

    def _make_own_record(self) -> None:
        mesh, sandbox = self._mesh, self._confinement.probed.sandbox
        self._own = OwnRecord(
            mesh.config,
            self._me,
            mesh.boot_counter,
            mesh.listeners.addresses,
            self._confinement.probed.rung,
            gossip=mesh.gossip,
            ledger=mesh.ledger,
            bundles=self._bundles,
            reports=self._runner.reports,
            replicas=self._runner.replicas,
            kept_folders=self._runner.kept_folders,
            standby_builds=self._runner.standby_builds,
            why_no_services=sandbox.why_no_services if sandbox else "",
            why_no_containers=lambda: why_no_containers(sandbox) or self._images.trial_failure,
            note=mesh.events.add,
        )
        mesh.refusals.ask_limits(lambda: {"limit.record": self._own.too_large})

    # --- optional features and the API ----------------------------------------------------------------------

    def _make_core(self) -> NodeCore:
        mesh = self._mesh
        return NodeCore(
            config=mesh.config,
            home=mesh.home,
            headroom=self._headroom,
            identity=mesh.identity,
            addresses=mesh.listeners.addresses,
            api_tls=self.api_tls,
            peers=mesh.peers,
            views=mesh.views,
            ledger=mesh.ledger,
            leaders_clock=LeadersClock(mesh.ledger, mesh.peers, mesh.server, wall_ms),
            keys=mesh.keys,
            vault_key=UnlockedKey(lambda: mesh.ledger.state.vault.header, mesh.events.add, mesh.change_signal.notify),
            events=mesh.events,
            refusals=mesh.refusals,
            change_signal=mesh.change_signal,
            tasks=mesh.tasks,
            is_ending=mesh.is_ending,
            started_at=trio.current_time(),
            untrusted_state=self._untrusted_peers.state,
        )

    def _make_features(self) -> None:
        core, mesh, server, storage = self._core, self._mesh, self._mesh.server, self._storage
        self._autoscaling = AutoscalingService(core, self._ingress, self._runner, server)
        self._ports = PublishedPorts(core, server, self._connector, self._runner.ports_in_use)
        self._images: ImageService = ImageService(core, self._runner, storage.files, self._channel, server)
        ImagePreparer(self._images, self._bundles, self._exchange).register(server)
        DiskService(self._images, storage.chunks).register(server)
        self._volumes: VolumeService = VolumeService(
            core, self._runner, storage.files, self._channel, self._images, server
        )
        self._postgres = PostgresService(core, self._runner, storage.files, self._channel, server)
        self._read_sample = partial(
            read_sample,
            core,
            storage.replica_audit,
            self._database,
            self._ingress,
            self._metrics,
            self._runner,
            self._postgres,
        )
        self._keeper = Keeper(core, self._sleep)
        self._shards = Shards(core, mesh.store, self._shard_calls)
        self._exports = Exports(core, self._read_sample, server)
        self._cdn = Cdn(core, storage.files, server)
        self._remotes = RemoteService(core, storage.files, mesh.groups, server, storage.copies, self._exchange)
        self._versions = Versions(storage.files)
        self._s3 = S3Service(core, self._cdn, storage.chunks, self._exports, storage.files, self._versions)
        self._s3.register(server)
        self._backups = BackupScheduler(core, self._jobs, server)
        self._git = GitService(core, self._runner)
        self._dns = DnsService(core, server, lambda: self._runs_apps)
        sources = AlertSources(
            replica_audit=storage.replica_audit,
            repair_backlog=storage.repair_backlog,
            domains=self._domains,
            files=storage.files,
            ingress=self._ingress,
            own_record=self._own,
            postgres=self._postgres,
            runner=self._runner,
            shards=self._shards,
            sleep=self._sleep,
            volumes=self._volumes,
            backup_problem=self._backups.problem,
            is_restoring=lambda: RESTORE_MARKER in core.ledger.state.secrets,
            git_problems=self._git.problems,
            dns_problems=self._dns.problems,
        )
        self._alerts = AlertService(core, self._exports, sources)

    def _make_app_components(self, mesh: MeshComponents) -> AppComponents:
        return AppComponents(
            **{each.name: getattr(self._core, each.name) for each in fields(NodeCore)},
            bundles=self._bundles,
            scheduler=self._scheduler,
            package_locks=self._locks,
            runner=self._runner,
            logs=self._logs,
            app_databases=self._app_databases,
            engine_refusals=self._engine_refusals,
            ingress=self._ingress,
            connector=self._connector,
            ports=self._ports,
            volumes=self._volumes,
            images=self._images,
            git=self._git,
            postgres=self._postgres,
            domains=self._domains,
            files=self._storage.files,
            instances=self._instances,
            sql_history=SqlHistory(self._core, self._storage.files, self._instances, Histories(self._core).points),
            checkpoints=Histories(self._core),
            sleep=self._sleep,
            audit=AuditLog(self._core, self._exports, mesh.server),
        )

    def _make_services(self, mesh: MeshComponents) -> Services:
        apps = self._make_app_components(mesh)
        return Services(
            **{each.name: getattr(apps, each.name) for each in fields(AppComponents)},
            deploys=DeployService(apps, self._jobs),
            features=FEATURES,
            gossip=mesh.gossip,
            address_book=mesh.address_book,
            own_record=self._own,
            groups=mesh.groups,
            group_recovery=mesh.group_recovery,
            sync_times=SyncTimes(self._core, mesh.groups),
            voter_handover=VoterHandover(mesh.ledger, mesh.peers, mesh.server, mesh.change_signal),
            keeper=self._keeper,
            bundle_exchange=self._exchange,
            exec=self._exec,
            autoscaling=self._autoscaling,
            mirror_files=self._storage.mirror,
            chunks=self._storage.chunks,
            repair_backlog=self._storage.repair_backlog,
            replica_audit=self._storage.replica_audit,
            versions=self._versions,
            database=self._database,
            shards=self._shards,
            expirer=self._storage.expirer,
            rekey=self._storage.rekey,
            reclaim=self._storage.reclaim,
            old_copy_release=self._storage.release,
            untrusted_peers=self._untrusted_peers,
            untrusted_copies=self._storage.untrusted_copies,
            jobs=self._jobs,
            metrics=self._metrics,
            read_sample=self._read_sample,
            alerts=self._alerts,
            remotes=self._remotes,
            exports=self._exports,
            cdn=self._cdn,
            front=self._front,
            dns=self._dns,
            backups=self._backups,
            sandbox=self._confinement.probed.rung,
            sandbox_report=self._confinement.report,
            registration_notice=mesh.registration_notice,
            stop=mesh.stop,
            stop_with=mesh.stop_with,
        )
