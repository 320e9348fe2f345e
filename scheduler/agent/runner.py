"""Runs exactly the replicas that the cluster state assigns to this node, one instance of each.

`scheduler.agent.local_plan.decide` chooses what to start and stop, and the runner carries that out. Replicas keep
running without a quorum. The exception is an exclusive replica, which its shim (its supervisor process) stops after 8 s
without contact with the leader; see `scheduler.agent.lease`.

Cancelling `run` leaves every app running under its shim. The next daemon finds the apps through their folders.
"""

from __future__ import annotations

import random
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import field
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any

import trio

from consensus.ledger.records import Assignment
from gossip.record import KeptFolderReport, ReplicaReport, StandbyBuildReport
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError
from mesh.faults import Isolation
from mesh.loop.sleep import Sleep, next_grid_time
from mesh.names import NodeId
from scheduler.agent import replica_files
from scheduler.agent.assignments import AssignmentSource, Ledger, LedgerAssignments, has_soft_disk_limit
from scheduler.agent.context import Bundles, Images, ReplicaContext, Volumes, fetch_source
from scheduler.agent.early_builds import EarlyBuilds
from scheduler.agent.kept import data_checks
from scheduler.agent.kept.folders import KeptFolders
from scheduler.agent.kept.model import is_successor
from scheduler.agent.kept_ports import KeptPorts
from scheduler.agent.lease import ExclusiveLease
from scheduler.agent.local_plan import Running, belongs, decide
from scheduler.agent.one_off_runner import OneOffRunner
from scheduler.agent.replica import DRAIN_S, LEAVE_S, VOLUME_DRAIN_S, Replica
from scheduler.agent.replica_files import STANDBY, ReplicaFolder, RunnerFolders
from scheduler.agent.switchover import Switchovers
from scheduler.builds.builder import Builder
from scheduler.builds.lock_source import LockSource
from scheduler.builds.toolchain import PackageSource
from scheduler.manifest.folder_spec import any_writable
from scheduler.ports import LocalPort
from scheduler.runtimes.logs import prune_logs
from scheduler.runtimes.messages import ReplicaPlan, ReplicaRecord
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import NodeAppLimits, Runtime
from scheduler.runtimes.sandbox import Sandbox

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState
    from scheduler.agent.standby_builds import StandbyBuilds
    from scheduler.builds.portable import SavedBuilds

BARRIER_S_MAX = 5.0
PRUNE_EVERY_S = 3600.0
SHUTDOWN_DRAIN_S = 5.0
"""The time for open requests to finish when the daemon stops."""

SHUTTING_DOWN = "this node is shutting down"


@dataclass(frozen=True, slots=True)
class RunnerConfig:
    node_id: NodeId
    node_name: str
    zone: str
    database: int = 0  # port of the SQL database on this machine
    allowance: NodeAppLimits = field(default_factory=NodeAppLimits)
    s3_port: int = 0
    drain_s: float = DRAIN_S  # the time for a replica's open requests to finish
    services_socket: Path | None = None
    build_name_key: bytes = field(default=b"", repr=False)  # keys the names of `Runner.portable_builds`


@dataclass(frozen=True, slots=True)
class RunnerStatistics:
    replicas: int
    retiring: int
    started: int  # lives begun since this daemon started, adopted ones included
    refused: tuple[tuple[str, str], ...]  # replicas that cannot even be planned, and why
    reached: tuple[tuple[str, int], ...]  # how often replicas ran into a limit, by its name


class Runner:
    """Starts and stops replicas so that those running on this node match its assignments.

    Args:
        config: This node's identity and settings.
        ledger: The cluster state. An untrusted node has none, and runs no one-off commands or exclusive replicas.
        source: Provides the assignments on a node without `ledger`.
        bundles: Fetches and unpacks app sources.
        runtime: Starts the replicas' processes.
        sandbox: The sandbox that `runtime` uses.
        folders: The directories for the replicas' files.
        open_secrets: Decrypts the named app secrets.
        wait_idle: Waits until no request that this node relays is in flight to a replica.
        on_change: Called after every change of `reports()`; must be quick.
        rng: Chooses ports and jitter.
        packages: Installs the packages of apps. Without it, an app that names packages cannot start.
        volumes: Returns the node's volumes. Without it, an app that names volumes cannot start.
        images: Returns the node's images. Without it, a container cannot start.
        saved_builds: Tried before packages or dependencies are installed and before a build runs.
        url_of: Returns the value of an app's `url_variable`.
        locks: Returns the mesh's record of the versions of PyPI and npm packages.
        reported: Returns the replicas that the live nodes report.
    """

    def __init__(
        self,
        config: RunnerConfig,
        *,
        ledger: Ledger | None,
        source: AssignmentSource | None = None,
        bundles: Bundles,
        runtime: Runtime,
        sandbox: Sandbox,
        folders: RunnerFolders,
        open_secrets: Callable[[tuple[str, ...]], Awaitable[Mapping[str, str]]],
        on_change: Callable[[], None],
        rng: random.Random,
        wait_idle: Callable[[str], Awaitable[None]] | None = None,
        packages: PackageSource | None = None,
        volumes: Callable[[], Volumes] | None = None,
        images: Callable[[], Images] | None = None,
        saved_builds: SavedBuilds | None = None,
        url_of: Callable[[str], str] | None = None,
        locks: Callable[[], LockSource] | None = None,
        reported: Callable[[], Iterable[ReplicaReport]] = tuple,
    ) -> None:
        if source is None:
            assert ledger is not None, "a runner needs a ledger or another source of assignments"
            source = LedgerAssignments(config.node_id, ledger, url_of, reported)
        self._init_state(config, source)
        self._ledger, self._folders, self._on_change = ledger, folders, on_change
        builds = packages, saved_builds, config.build_name_key, locks, ledger is not None
        self._around = ReplicaContext(
            runtime=runtime,
            sandbox=sandbox,
            folders=folders,
            bundles=bundles,
            builder=Builder(folders, runtime, sandbox, config.allowance, open_secrets, *builds),
            open_secrets=open_secrets,
            retry_facts=source.retry_facts,
            entitled=self._entitled,
            confirm=self._confirm,
            ports_given=self._ports_given,
            kept_ports=KeptPorts(config.node_id, ledger, folders.apps / ".ports", rng, self._ports_held),
            has_soft_disk_limit=lambda plan: has_soft_disk_limit(ledger, plan),
            predecessor_end=self._predecessor_end,
            wait_idle=wait_idle or _at_once,
            node={"FREECLOUD_NODE": config.node_name, "FREECLOUD_ZONE": config.zone},
            database=config.database,
            s3_port=config.s3_port,
            ledger=ledger,
            services_socket=config.services_socket,
            allowance=config.allowance,
            rng=rng,
            kept=lambda: self._kept,
            donor_end=self._donor_end,
            volumes=volumes,
            images=images,
            current_plan=self._current_plan,
            take_prepared=self._take_prepared,
        )
        self._init_helpers(reported)

    def _init_helpers(self, reported: Callable[[], Iterable[ReplicaReport]]) -> None:
        ledger, source = self._ledger, self._source
        self._runs = None if ledger is None else OneOffRunner(self._me, ledger, self._around, source.plan_for)
        self._kept = KeptFolders(self._me, self._around, source, ledger, self._newcomers, self._on_change)
        self._checks = data_checks.DataChecks(self._around, self.replicas)
        self._early = EarlyBuilds(self._around, source.plan_for)
        self._standbys: StandbyBuilds | None = None
        self.switchovers = Switchovers(self._me, self._around, self.replica, lambda: (*reported(), *self.reports()))

    def _init_state(self, config: RunnerConfig, source: AssignmentSource) -> None:
        self._me, self._source, self._drain_s = config.node_id, source, config.drain_s
        self._entitlement = ExclusiveLease()
        self._between_ticks = Sleep(allow_slack=True)
        self._replicas: dict[str, Replica] = {}
        self._refused: dict[str, str] = {}
        self._gone = trio.Event()  # set whenever a replica's life has ended
        self._word_wanted = trio.Event()  # set when what runs here needs to hear from the leader again
        self._stopping: str | None = None
        self._suspended: set[str] = set()  # apps
        self._started = 0
        self._had_standbys = False

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Adopt, then follow the assignments until cancelled."""
        records = await trio.to_thread.run_sync(self._look_around)
        async with trio.open_nursery() as nursery, self._source.watch() as changes:
            for replica_id, record in records.items():
                with Isolation(f"adopting the replica {replica_id}"):
                    await (self._adopt_build(record.plan) if record else self._forget(replica_id))
                if record is not None:
                    self._begin(nursery, record.plan, record)
            if self._runs is not None:
                await self._runs.adopt(nursery)
            if self._ledger is not None:
                nursery.start_soon(self._follow_leader, self._ledger)
                nursery.start_soon(self._checks.run, self._ledger)
            nursery.start_soon(self._kept.run)
            nursery.start_soon(self._ask_for_exclusive)
            nursery.start_soon(self._prune)
            nursery.start_soon(self._around.kept_ports.run)
            nursery.start_soon(self._around.builder.keep_pruned, self._source.apps)
            nursery.start_soon(self._around.builder.recorder.run)
            task_status.started()
            while True:
                gone = self._gone  # of any end from here on, though it come before the wait has begun
                self._compare(nursery)
                self._kept.look_again()
                self._checks.look_again()
                if self._runs is not None:
                    self._runs.compare(nursery)
                await self._wait(changes, gone)

    def reports(self) -> tuple[ReplicaReport, ...]:
        """What runs here and how it is, for this node's gossip record."""
        return tuple(replica.report for _, replica in sorted(self._replicas.items()))

    def kept_folders(self) -> tuple[KeptFolderReport, ...]:
        """Return the folders of ended replicas that wait for a successor, for this node's gossip record."""
        return self._kept.reports()

    def standby_builds(self) -> tuple[StandbyBuildReport, ...]:
        """Return the releases that are prepared for this node's standbys, for its gossip record."""
        return () if self._standbys is None else self._standbys.reports()

    def replica(self, replica_id: str) -> Replica | None:
        """A replica of this node, for whoever shows it or reaches it."""
        return self._replicas.get(replica_id)

    def replicas(self) -> tuple[Replica, ...]:
        """Return the replicas of this node, including those that are stopping."""
        return tuple(self._replicas.values())

    def local_port(self, replica_id: str, assignment_index: int) -> LocalPort | None:
        """Return a replica's port, or None if this assignment does not run here or takes no new connections."""
        replica = self._replicas.get(replica_id)
        if replica is None or replica.plan.assignment_index != assignment_index or not replica.takes_connections:
            return None
        return replica.visitors_port

    async def _adopt_build(self, plan: ReplicaPlan) -> None:
        await self._around.builder.adopt_replica(plan, partial(fetch_source, plan, self._around))

    async def choose_versions(self, plan: ReplicaPlan) -> None:
        """See `Builder.choose_versions`."""
        await self._around.builder.choose_versions(plan, partial(fetch_source, plan, self._around))

    def portable_builds(self) -> dict[str, str]:
        """Return the app of each finished part of a build that a replica uses, by the part's opaque name.

        It is empty without `saved_builds`. A replica adds its names, before a call of `on_change`, only once its build
        is restored or finished. So while one is starting, a missing name does not mean that its archive is obsolete.
        """
        return self._around.builder.portable_builds()

    async def pack_build(self, name: str, into: Path) -> None:
        """Write the archive that `SavedBuilds.fetch` should return for this name. It may contain the app's secrets.

        Raises:
            MissingError: `portable_builds` does not list the name.
            FailedError, DeadlineError: The archive cannot be written; `into` does not exist.
        """
        await self._around.builder.pack(name, into)

    def statistics(self) -> RunnerStatistics:
        return RunnerStatistics(
            replicas=len(self._replicas),
            retiring=sum(replica.retiring for replica in self._replicas.values()),
            started=self._started,
            refused=tuple(sorted(self._refused.items())),
            reached=tuple(sorted(self._around.reached.items())),
        )

    async def wait_drained(self) -> None:
        """Wait until the replicas that have lost their assignment have no open request."""
        for replica_id in self._replicas.keys() - self._assigned().keys():
            await self._around.wait_idle(replica_id)

    async def suspend(self, apps: Collection[str]) -> None:
        """Stop the replicas of these apps, and start none until `resume`. Their assignments stay in the ledger."""
        self._suspended.update(apps)
        replicas = [replica for replica in self._replicas.values() if replica.plan.app in apps]
        for replica in replicas:
            replica.retire(SHUTTING_DOWN, leave_s=0.0, drain_s=self._drain_s)
        for replica in replicas:
            await replica.ended.wait()

    def resume(self) -> None:
        self._suspended.clear()
        self._wake()

    async def stop_all(self, *, deadline: float) -> None:
        """Stop every replica and run of this node, and start none: `down`. Their assignments stay in the ledger.

        Args:
            deadline: For reporting the results of runs. It is extended by the time that processes take to exit.
        """
        report_s = max(0.0, deadline - trio.current_time())
        self._stopping = SHUTTING_DOWN
        self._kept.is_paused = True
        self._early.cancel_all()
        if self._standbys is not None:
            self._standbys.cancel_all()
        for replica in self._replicas.values():
            replica.retire(self._stopping, leave_s=0.0, drain_s=SHUTDOWN_DRAIN_S)
        if self._runs is not None:
            await self._runs.stop_all(report_s)
        while self._replicas:
            await self._gone.wait()

    def _compare(self, nursery: trio.Nursery) -> None:
        """One round: what should be against what is."""
        running = {
            replica_id: Running(replica_id, replica.plan.assignment_index, replica.retiring)
            for replica_id, replica in self._replicas.items()
        }
        assigned = self._assigned()
        plan = decide(assigned, running, self._source.applied())
        awaited = {replica.plan.replaces for replica in self._replicas.values() if not replica.retiring}
        for replica_id in plan.stop:
            drain_s = max(self._drain_s, self._replicas[replica_id].plan.request_timeout_s)
            drain_s = min(drain_s, VOLUME_DRAIN_S) if replica_id in awaited else drain_s
            self._retire(nursery, self._replicas[replica_id], drain_s)
        for replica_id, replica in self._replicas.items():
            if replica_id in assigned and assigned[replica_id].index > replica.plan.assignment_index:
                replica.hurry()  # its app was removed and deployed again
            if self.switchovers.is_due_to_restart(replica):
                nursery.start_soon(_restart, replica)
        self._note_ports()
        self._refused.clear()
        for assignment in () if self._stopping else (each for each in plan.start if each.app not in self._suspended):
            with Isolation(f"a replica of {assignment.app}") as isolation:
                try:
                    self._begin(nursery, self._source.plan_for(assignment), None)
                except FreecloudError as error:
                    self._refused[assignment.replica_id] = str(error)
            if isolation.failure:
                self._refused[assignment.replica_id] = f"internal error: {isolation.failure}"
        if self._ledger is not None and not self._stopping:
            self._early.compare(nursery, self._ledger.state, assigned.values())
            self._compare_standbys(nursery, self._ledger.state)

    def _compare_standbys(self, nursery: trio.Nursery, state: LedgerState) -> None:
        """Load the code for standbys only in a mesh that has some, or if an earlier daemon has left their folders."""
        if self._standbys is None:
            if not self._had_standbys and all(each.replication is None for each in state.volumes.apps.values()):
                return
            from scheduler.agent.standby_builds import StandbyBuilds

            self._standbys = StandbyBuilds(self._me, self._around, self._source.plan_for, self._on_change)
        self._standbys.compare(nursery, state)

    async def _take_prepared(self, plan: ReplicaPlan, folder: ReplicaFolder) -> None:
        if self._standbys is not None:
            await self._standbys.give(plan, folder)

    def _retire(self, nursery: trio.Nursery, replica: Replica, drain_s: float) -> None:
        is_awaited = self.switchovers.needs_last_look(replica)
        replica.retire("no longer assigned to this node", leave_s=0.0 if is_awaited else LEAVE_S, drain_s=drain_s)
        if is_awaited:
            nursery.start_soon(self.switchovers.look_last, replica)

    def _assigned(self) -> Mapping[str, Assignment]:
        plans = {replica_id: replica.plan for replica_id, replica in self._replicas.items()}
        return self._source.assigned(plans.get)

    @property
    def context(self) -> ReplicaContext:
        """The runtime, sandbox and limits that this node's runs share."""
        return self._around

    def _current_plan(self, plan: ReplicaPlan) -> ReplicaPlan:
        """Return the replica's plan as of now. The plan that it started with outlasts its rollout."""
        if (assignment := self._assigned().get(plan.replica_id)) is not None:
            with suppress(FreecloudError):  # its release is gone, so the replica is about to stop
                return self._source.plan_for(assignment)
        return plan

    def _entitled(self) -> float:
        """Return when the lease was last confirmed. A node that is marked out renews nothing."""
        return 0.0 if self._ledger is not None and self._me in self._ledger.state.outs else self._entitlement.since()

    def _predecessor_end(self, plan: ReplicaPlan) -> trio.Event | None:
        """Return the end of the replica that this one replaces, or of an earlier one that writes to its folders."""
        for other in self._replicas.values():
            is_earlier = other.plan.app == plan.app and other.plan.assignment_index < plan.assignment_index
            is_rival = is_earlier and any_writable(plan.folders) and any_writable(other.plan.folders)
            if (is_rival or other.plan.replica_id == plan.replaces) and not other.ended.is_set():
                return other.ended
        if plan.replaces and self._source.has_predecessor(plan):
            return trio.Event()  # nothing announces an end on another node, so the replica asks again
        return None

    async def _donor_end(self, plan: ReplicaPlan) -> trio.Event | None:
        """Return the end of a replica whose files this one should wait for.

        With volumes that is any earlier one of the release, or an earlier process with volumes, whose end may add one.
        Otherwise it must be stopping already, and hold data.
        """
        for other in self.replicas():
            is_earlier = other.plan.app == plan.app and other.plan.assignment_index < plan.assignment_index
            if is_earlier and other.has_files and other.plan.container is None and other.plan.volumes and plan.volumes:
                return other.ended
            if other.plan.replica_id == plan.replica_id or not other.has_files or not is_successor(other.plan, plan):
                continue
            if plan.volume_app:
                return other.ended
            is_next = other.retiring and not plan.discards_files and self._kept.find(plan) is None
            if is_next and await data_checks.holds_data(other, self._around):
                return other.ended
        return None

    def _newcomers(self) -> list[ReplicaPlan]:
        """Return the plans of the assigned replicas that have not got their files yet."""
        plans = []
        for replica_id, assignment in self._assigned().items():
            replica = self._replicas.get(replica_id)
            if replica is None or replica.retiring:
                with suppress(FreecloudError):  # `_compare` reports it
                    plans.append(self._source.plan_for(assignment))
            elif not replica.has_files:
                plans.append(replica.plan)
        return plans

    def _ports_given(self) -> set[int]:
        """Return the ports that no new run may get. The sandbox would let it connect to a published one."""
        return self.ports_in_use().union(self._ledger.state.ports.owners() if self._ledger else ())

    def ports_in_use(self) -> set[int]:
        ports = {port for replica in self._replicas.values() for port in replica.ports_given}
        ports |= self._around.kept_ports.reserved()
        return ports if self._runs is None else ports | self._runs.ports()

    def _ports_held(self, plan: ReplicaPlan) -> set[int]:
        """Return the ports of the other runs, and the published ones. A volume's previous writer has ended."""
        held = set(self._ledger.state.ports.owners() if self._ledger else ())
        for replica in self._replicas.values():
            own, front_end = replica.ports_given
            held.add(front_end)
            if replica.plan.app != plan.app or not (plan.volumes or replica.plan.replica_id == plan.replica_id):
                held.add(own)
        return held if self._runs is None else held | self._runs.ports()

    def _note_ports(self) -> None:
        """Note the port of each app's oldest replica, which has its files until a rollout has succeeded."""
        for replica in sorted(self._replicas.values(), key=lambda each: each.plan.assignment_index, reverse=True):
            if not replica.retiring:
                self._around.kept_ports.note(replica.plan, replica.ports_given[0])

    def _begin(self, nursery: trio.Nursery, plan: ReplicaPlan, record: ReplicaRecord | None) -> None:
        replica = Replica(plan, self._around, record=record, on_change=self._replica_changed)
        self._replicas[plan.replica_id] = replica
        if self._ledger is not None and data_checks.needs_checks(plan):
            replica.report_data(holds_data=False, restart_index=0)
        self._started += 1
        self._between_ticks.wake()
        nursery.start_soon(self._live, replica)
        self._on_change()

    def _replica_changed(self) -> None:
        self._checks.look_again()
        self._on_change()

    async def _live(self, replica: Replica) -> None:
        what = f"stopping a replica of {replica.plan.app}"
        with Isolation(what) as isolation:
            await replica.run()
        if isolation.failure:  # its folder may hold data of its volumes, so it stays until the daemon's next start
            with Isolation(what):
                await self._around.runtime.abandon(replica.folder.run)
        del self._replicas[replica.plan.replica_id]
        replica.ended.set()
        self._around.builder.forget_replica(replica.plan.replica_id)
        self._wake()
        self._on_change()

    def _wake(self) -> None:
        self._gone.set()
        self._gone = trio.Event()

    async def _wait(self, changes: trio.MemoryReceiveChannel[Any], gone: trio.Event) -> None:
        """Until the ledger changed, or a replica's end made room for its successor."""
        async with trio.open_nursery() as nursery:

            async def until_gone() -> None:
                await gone.wait()
                nursery.cancel_scope.cancel()

            nursery.start_soon(until_gone)
            await changes.receive()
            nursery.cancel_scope.cancel()

    async def _follow_leader(self, ledger: Ledger) -> None:
        """Once a second while something exclusive runs here; else there is nothing to be entitled to."""
        while True:
            self._entitlement.tick(monotonic=trio.current_time(), boottime=boottime(), ledger_age_s=ledger.proven_age())
            runs_exclusive = any(replica.plan.exclusive for replica in self._replicas.values())
            if runs_exclusive and self._entitlement.should_ask(boottime()):
                self._word_wanted.set()
            await self._between_ticks.until(next_grid_time() if runs_exclusive else inf)

    async def _ask_for_exclusive(self) -> None:
        """Keep the leader's word fresh while something exclusive runs here."""
        while True:
            await self._word_wanted.wait()
            with suppress(FreecloudError):  # without a leader the lease ends, as it has to
                await self._ask_leader()
            self._word_wanted = trio.Event()

    async def _confirm(self, plan: ReplicaPlan) -> float:
        """Ask the leader, now: an exclusive replica starts only on its word.

        Raises:
            ConflictError: By that word it belongs here no more: whoever took its place may run already.
        """
        asked_at = await self._ask_leader()
        if not belongs(self._assigned(), plan.replica_id, plan.assignment_index):
            raise ConflictError(f"replica {plan.replica_id} is no longer assigned to this node")
        return asked_at

    async def _ask_leader(self) -> float:
        if self._ledger is None:
            raise ConflictError("an untrusted node cannot run exclusive replicas")
        asked_at = boottime()
        await self._ledger.read_barrier(deadline=trio.current_time() + BARRIER_S_MAX)
        self._entitlement.confirm(asked_at)
        return asked_at

    async def _prune(self) -> None:
        while True:
            living = frozenset(self._replicas).union(() if self._runs is None else self._runs.kept_logs())
            with Isolation("removing old logs"):
                await trio.to_thread.run_sync(prune_logs, self._folders.logs, living, time.time())
            await trio.sleep(PRUNE_EVERY_S)

    def _look_around(self) -> dict[str, ReplicaRecord | None]:
        """What an earlier daemon left; the folders are made traversable where apps have uids of their own."""
        for folder in (self._folders.apps, self._folders.logs, self._folders.venvs):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if self._around.sandbox.owner_of("") is not None:
            self._folders.apps.chmod(0o711)
        self._had_standbys = any(self._folders.apps.glob(f"{STANDBY}/*"))
        self._kept.load()
        self._around.kept_ports.load()
        return replica_files.read_records(self._folders)

    async def _forget(self, replica_id: str) -> None:
        """A folder without a readable record: never started, or damaged; what runs in it has the run's own record."""
        folder = ReplicaFolder(self._folders.apps / replica_id)
        await self._around.runtime.abandon(folder.run)
        await self._around.runtime.abandon(folder.installation)
        await self._kept.put(folder, None)


async def _restart(replica: Replica) -> None:
    with Isolation(f"restarting {replica.plan.replica_id}"):
        await replica.restart_in_place()


async def _at_once(replica_id: str) -> None:
    """Nothing is ever in flight where nothing is relayed."""
    await trio.lowlevel.checkpoint()


def folders_under(home: Path) -> RunnerFolders:
    """The usual places in a node's home."""
    return RunnerFolders(apps=home / "apps", logs=home / "logs", venvs=home / "venvs")
