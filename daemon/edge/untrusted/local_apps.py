"""Runs apps on an untrusted node: receives assignments from trusted nodes, runs the replicas, and reports on them."""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.apps.packages.source import package_source
from daemon.base.changes import ChangeSignal
from daemon.cluster.shutdown import SHUTDOWN_S, ShutdownReason
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.config.serving_limits import for_archives, for_replicas
from daemon.edge.untrusted.held_orders import HeldOrders
from daemon.edge.untrusted.orders import FETCH_BUNDLE, OFFER_ORDERS, Orders
from daemon.edge.untrusted.own_report import OwnReport
from daemon.edge.untrusted.reports import AWAIT_REPORT, Presence
from daemon.local.confinement import Confinement, find_confinement
from daemon.local.loopback_port import LoopbackPort
from daemon.local.ready import say
from daemon.secrets.bucket_variables import key_variables
from daemon.sql.replica_secrets import replica_variables
from daemon.sql.untrusted_tunnel import UntrustedTunnel
from gossip.record import ReplicaHealth, ReplicaReport
from mesh.faults import Isolation
from mesh.http.streams import ByteStream
from mesh.names import MeshId, NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer
from mesh.security.identity import Identity
from scheduler.agent.runner import Runner, RunnerConfig, folders_under
from scheduler.app_exec import AppExec
from scheduler.app_logs import AppLogs
from scheduler.bundles.bundles import KEPT_S_MIN, BundleStore
from scheduler.bundles.transfer import BundleFetcher
from scheduler.ingress.local import LocalReplicas
from scheduler.ingress.routes import Target
from scheduler.ingress.tunnel_handler import register_landing
from scheduler.manifest.manifest import BUCKET_KEY
from scheduler.planning.model import is_first_start
from scheduler.ports import LocalPort
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.refusing import RefusingRuntime, no_rung

if TYPE_CHECKING:
    from consensus.ledger.features.packages import PackageLock
    from daemon.apps.packages.channel import Channel
    from daemon.apps.packages.environments import FindLock
    from daemon.documents.status import AppCounts
    from daemon.edge.standalone.build_server import BuildServer
    from daemon.edge.standalone.reader import BucketReader
    from scheduler.builds.lock_source import LockSource

DECLINED = "this node has no sandbox, so it runs only one app"
PACKED_BUILD = "packed-build"


class LocalApps:
    """Runs the app replicas that are assigned to this untrusted node.

    Args:
        server: `run` registers the RPC methods on it, so start `run` before the node accepts links.
        name: This node's name, for the replicas' environment.
        note: Records an event, as (kind, text).
    """

    def __init__(
        self,
        config: Config,
        home: Home,
        identity: Identity,
        peers: Peers,
        server: RpcServer,
        name: str,
        note: Callable[[str, str], None],
    ) -> None:
        self.debug_pages: Callable[[], list[str]] = list  # a gateway sets it
        self.changes = ChangeSignal()
        """Beats when the orders or the health of a replica change."""
        self.local = LocalReplicas(self._local_port)
        self.confinement: Confinement | None = None
        self._config = config
        self._home = home
        self._identity = identity
        self._me = identity.node_id
        self._peers = peers
        self._server = server
        self._note = note
        self._sql = UntrustedTunnel(peers, home) if config.hosted else None
        sql_port = self._sql.port if self._sql else 0
        self._s3 = LoopbackPort(home.root / "s3-port", 0, "buckets") if config.hosted else None
        self._runner_config = RunnerConfig(
            self._me,
            name,
            config.zone,
            sql_port,
            for_replicas(config.limits),
            s3_port=self._s3.port if self._s3 else 0,
            drain_s=config.limits.http_answer_s,
            build_name_key=identity.derive_key("build names"),
        )
        self._bundles = BundleStore(
            home.bundles,
            key=identity.derive_key("bundles"),
            bytes_max=config.limits.bundle_mib << 20,
            unpacked=for_archives(config.limits),
        )
        self._held = HeldOrders(self._me, running_apps=self._running_apps, on_change=self.changes.notify)
        self._runner: Runner | None = None
        self._report: OwnReport | None = None
        self._exec: AppExec | None = None
        self._bucket: BucketReader | None = None
        self._builds: BuildServer | None = None

    def use_bucket(self, mesh_id: MeshId, signers: Callable[[], Mapping[NodeId, bytes]]) -> BucketReader:
        """Make this a standalone node. Call this before `run`, and run the returned reader."""
        from daemon.edge.standalone.reader import BucketReader

        self._bucket = BucketReader(self._config.standalone, self._identity, mesh_id, self._held, signers, say)
        return self._bucket

    @property
    def orders(self) -> Orders | None:
        """The current orders; None until a trusted node has sent any."""
        return self._held.orders

    @property
    def orders_digest(self) -> bytes:
        return self._held.version.digest

    def has_task(self) -> bool:
        """Return whether there is work that needs no visitors: a worker, a command, a build, a start or an upload."""
        is_executing = self._exec is not None and self._exec.is_running
        has_worker = any(plan.worker or plan.listening.may_be_worker for plan in self._held.plans.values())
        awaits_upload = self._builds is not None and self._builds.awaits_upload()
        return is_executing or has_worker or awaits_upload or any(map(is_first_start, self.reports()))

    def uses_database(self, app: str) -> bool:
        """Return whether an app needs a link to reach its database."""
        orders = self.orders or Orders()
        return any(orders.tunnels_database(plan) for plan in self._held.plans.values() if plan.app == app)

    @property
    def sandbox(self) -> str:
        """The sandbox level."""
        return self.confinement.probed.rung if self.confinement else "none"

    def warnings(self) -> list[str]:
        """Return what the owner should know about the sandbox."""
        return list(self.confinement.report.warnings()) if self.confinement else []

    def counts(self) -> AppCounts:
        """Count this node's own apps and replicas, for its status."""
        reports = self.reports()
        healthy = sum(report.health is ReplicaHealth.HEALTHY for report in reports)
        return {"total": len(self._running_apps()), "replicas": len(reports), "healthy": healthy, "asleep": 0}

    def reports(self) -> tuple[ReplicaReport, ...]:
        """Return the state of each replica that runs here or is ordered."""
        running = self._runner.reports() if self._runner else ()
        here = {report.replica_id for report in running}
        failed = ReplicaHealth.FAILED
        return running + tuple(
            ReplicaReport(plan.replica_id, plan.app, plan.release, plan.assignment_index, failed, 0, 0, DECLINED)
            for plan in self._held.declined
            if plan.replica_id not in here
        )

    def ready(self, app: str) -> tuple[Target, ...]:
        """Return the healthy replicas of an app that a gateway may serve: they are ordered, and of a public release."""
        private = self.orders.private_replicas if self.orders else ()
        ordered = {(each, plan.assignment_index) for each, plan in self._held.plans.items() if each not in private}
        return tuple(
            Target(app, report.replica_id, report.assignment_index, self._me)
            for report in self.reports()
            if report.app == app and report.health is ReplicaHealth.HEALTHY and report.port
            if (report.replica_id, report.assignment_index) in ordered
        )

    def starting(self, app: str) -> int:
        """Count the ordered replicas of an app that a gateway may serve once their first start has ended."""
        private = self.orders.private_replicas if self.orders else ()
        started = {report.assignment_index for report in self.reports() if not is_first_start(report)}
        plans = (plan for plan in self._held.plans.values() if plan.app == app and plan.replica_id not in private)
        return sum(plan.assignment_index not in started for plan in plans)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Adopt the replicas of an earlier daemon, then follow orders. Cancelling leaves the replicas running."""
        confinement = self.confinement = await find_confinement(self._config, self._home, self._me)
        for line in confinement.report.log_lines():
            self._note("node.sandbox", line)
        self._held.one_app = confinement.probed.rung == "none"
        await self._bundles.open_store()
        runner = self._runner = self._make_runner(confinement)
        async with trio.open_nursery() as nursery:
            if self._sql is not None:
                nursery.start_soon(self._sql.run)
            if self._s3 is not None:
                nursery.start_soon(self._s3.run, self._serve_s3)
            await nursery.start(runner.run)
            self._register(runner, confinement.probed.rung)
            task_status.started()
            await self._collect_bundles()

    async def leave(self, leaving: ShutdownReason) -> None:
        """Stop the replicas unless the daemon is only restarting, and tell the trusted nodes."""
        if self._runner is None or self._report is None or self.confinement is None:
            return
        deadline = trio.current_time() + SHUTDOWN_S
        if leaving is ShutdownReason.PERMANENT or (leaving is ShutdownReason.TEMPORARY and self._held.plans):
            presence = Presence.SHUT_DOWN if leaving is ShutdownReason.PERMANENT else Presence.RESTARTING
            await self._report.say_goodbye(presence, is_linked=bool(self._peers.linked()))
        if leaving is not ShutdownReason.TEMPORARY:
            await self._runner.stop_all(deadline=deadline)
            self._held.forget_secrets()
            await trio.to_thread.run_sync(self.confinement.groups.release)

    def _make_runner(self, confinement: Confinement) -> Runner:
        probed = confinement.probed.sandbox
        sandbox = probed or no_rung(self._me)
        return Runner(
            self._runner_config,
            ledger=None,
            source=self._held,
            bundles=_OrderedBundles(self._bundles, self._peers, self._bucket),
            runtime=ProcessRuntime(sandbox, groups=confinement.groups) if probed else RefusingRuntime(),
            sandbox=sandbox,
            folders=folders_under(self._home.root),
            open_secrets=self._open_secrets,
            on_change=self.changes.notify,
            rng=random.Random(),
            wait_idle=self.local.wait_idle,
            packages=package_source(self._package_parts),
            saved_builds=self._bucket,
            locks=self._dependency_locks,
        )

    def _dependency_locks(self) -> LockSource:
        from daemon.apps.packages.dependency_locks import UntrustedLocks

        return UntrustedLocks(self._peers, self._bucket.dependency_lock if self._bucket else None)

    def _package_parts(self) -> tuple[Channel, FindLock]:
        from daemon.apps.packages.channel import Channel

        channel = Channel(folders_under(self._home.root).packages, self._config.network.package_mirror)
        return channel, self._find_lock

    async def _find_lock(self, plan: ReplicaPlan, platform: str, missing: tuple[str, ...]) -> PackageLock:
        from daemon.apps.packages.locks import fetch_lock, lock_key

        saved = self._bucket.lock(lock_key(plan.packages, platform, missing)) if self._bucket else None
        return saved or await fetch_lock(self._peers, plan, platform, missing)

    def _register(self, runner: Runner, sandbox: str) -> None:
        server, peers = self._server, self._peers
        self._report = OwnReport(
            self._home.root,
            sandbox,
            takes_apps=sandbox != "none" or self._config.unsandboxed,
            changes=self.changes,
            orders=lambda: self._held.version,
            replicas=self.reports,
            debug_pages=lambda: self.debug_pages(),
            is_hosted=self._config.hosted,
        )
        server.register(AWAIT_REPORT, self._report.answer)
        server.register(OFFER_ORDERS, partial(self._held.take_offer, peers))
        register_landing(server, self.local)
        self._exec = AppExec(runner.replica, peers)
        self._exec.register(server)
        logs = AppLogs(self._home.logs, peers, lambda: frozenset(each.replica_id for each in runner.reports()))
        logs.register(server)
        if self._bucket is not None:
            from daemon.edge.standalone.build_server import BuildServer

            self._builds = BuildServer(runner, self._bucket, self._identity.public_key, self._home.root / PACKED_BUILD)
            self._builds.register(server)

    async def _collect_bundles(self) -> None:
        """Delete the sources that no order names."""
        wait = self.changes.reader()
        while True:
            needed = {plan.bundle for plan in self._held.plans.values()}
            if self.orders is not None:
                with Isolation("removing old sources"), suppress(OSError):  # the node reports a failing disk itself
                    await self._bundles.keep_only(needed)
            await wait(trio.current_time() + KEPT_S_MIN if set(self._bundles.list()) - needed else inf)

    async def _open_secrets(self, names: tuple[str, ...]) -> Mapping[str, str]:
        values = replica_variables(await self._held.secrets(names), f"127.0.0.1:{self._runner_config.database}")
        for name in names:
            if name.startswith(BUCKET_KEY):
                values |= key_variables(values.pop(name), f"http://127.0.0.1:{self._runner_config.s3_port}")
        return values

    async def _serve_s3(self, client: ByteStream) -> None:
        from daemon.edge.untrusted.bucket_tunnel import serve_connection

        await serve_connection(self._peers, client)

    def _local_port(self, replica_id: str, assignment_index: int) -> LocalPort | None:
        return self._runner.local_port(replica_id, assignment_index) if self._runner else None

    def _running_apps(self) -> set[str]:
        return {report.app for report in self.reports()}


class _OrderedBundles:
    """Fetches the source archives of an untrusted node's apps: from its bucket, or else the nearest trusted node.

    It fetches one at a time, because a trusted node serves only a few at once.
    """

    def __init__(self, store: BundleStore, peers: Peers, bucket: BucketReader | None) -> None:
        self._store = store
        self._bucket = bucket
        self._peers = peers
        self._fetcher = BundleFetcher(store, peers, self._holders, method=FETCH_BUNDLE)
        self._turn = trio.Lock()

    async def unpack(self, bundle: str, folder: Path, *, deadline: float) -> None:
        budget_s = deadline - trio.current_time()
        async with self._turn:
            if self._bucket is not None and not self._store.has(bundle):
                await self._bucket.fetch_source(bundle, self._store)
            await self._fetcher.unpack(bundle, folder, deadline=trio.current_time() + budget_s)

    def _holders(self, bundle: str) -> list[NodeId]:
        return self._peers.nearest()
