"""Records the versions of apps' packages in the cluster state, and serves them to untrusted nodes.

An untrusted node records nothing, because other nodes would install what it chose. If it needs a lock that does not
exist, the trusted node that it asks installs the release's packages itself.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from consensus.ledger.features.packages import LOCKS, DependencyLock, PutDependencies, for_packages
from consensus.ledger.records import Assignment
from daemon.base.clock import deadline_in
from mesh.dataclass import dataclass
from mesh.errors import FailedError, OutcomeUnknown, RefusedError, UnavailableError, UpgradeNeeded
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method
from scheduler.agent.assignments import plan_in
from scheduler.builds.lock_source import refresh_id
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger
    from consensus.ledger.ledger_state import LedgerState

COMMIT_S = 30.0
PEERS_ASKED = 3

CHOOSE_S = 1200.0
"""The time for a trusted node to install a release's packages."""


@LOCKS.message("packages.fetch-dependencies", level=31)
@dataclass(frozen=True, slots=True)
class FetchDependencies:
    replica_id: str
    key: str
    needs_build: bool  # the build command installs these packages
    only_recorded: bool = False  # the trusted node builds nothing


@LOCKS.message("packages.found-dependencies", level=31)
@dataclass(frozen=True, slots=True)
class FoundDependencies:
    lock: DependencyLock | None = None


FETCH_DEPENDENCIES = Method(
    "untrusted.fetch-dependency-lock",
    FetchDependencies,
    FoundDependencies,
    LOCKS,
    Role.MEMBER,
    Priority.BULK,
    CallType.UNARY,
)
"""Answered only for a replica that is assigned to the caller."""


def locks_of(state: LedgerState, app: str, refreshed: str, bundle: str) -> Iterator[DependencyLock]:
    """Yield the locks that builds of one release have used.

    Args:
        refreshed: The release's `refresh_id`.
    """
    for _, lock in sorted(state.packages.dependencies.items()):
        if (lock.app, lock.refresh_id) == (app, refreshed) and bundle in lock.bundles:
            yield lock


def used_dependency_locks(state: LedgerState) -> list[DependencyLock]:
    """List the locks of all stored releases."""
    used = set()
    for release in state.releases.values():
        manifest = decode_manifest(release.manifest)
        used.add((manifest.main_app or release.app, refresh_id(manifest.packages), release.bundle))
    locks = (lock for _, lock in sorted(state.packages.dependencies.items()))
    return [lock for lock in locks if any((lock.app, lock.refresh_id, bundle) in used for bundle in lock.bundles)]


class TrustedLocks:
    """The `LockSource` of a trusted node.

    Args:
        permitted: Lists the replicas that an untrusted node may run.
        build: Builds a plan on this node, which records its locks.
    """

    is_trusted = True

    def __init__(
        self,
        ledger: Ledger,
        permitted: Callable[[NodeId], Iterable[tuple[Assignment, Manifest]]],
        build: Callable[[ReplicaPlan], Awaitable[None]],
    ) -> None:
        self._ledger = ledger
        self._permitted = permitted
        self._build = build

    async def find(self, plan: ReplicaPlan, key: str, *, needs_build: bool) -> DependencyLock | None:
        if key not in self._ledger.state.packages.dependencies:
            await self._ledger.read_barrier(deadline=deadline_in(COMMIT_S))
        return await self.look_up(plan, key)

    async def look_up(self, plan: ReplicaPlan, key: str) -> DependencyLock | None:
        return self._ledger.state.packages.dependencies.get(key)

    async def record(self, lock: DependencyLock) -> DependencyLock | None:
        ledger, deadline = self._ledger, deadline_in(COMMIT_S)
        recorded = ledger.state.packages.dependencies.get(lock.key)
        if recorded is not None and recorded.extended(lock) == recorded:
            return recorded
        used = {each.key for each in used_dependency_locks(ledger.state)} if ledger.state.packages.dependencies else ()
        unused = tuple(key for key in ledger.state.packages.dependencies if key not in used)
        try:
            committed = await ledger.propose(for_packages(PutDependencies(lock, unused)), deadline=deadline)
        except UpgradeNeeded:
            return None
        await ledger.wait_index(committed.index, deadline=deadline)
        return ledger.state.packages.dependencies[lock.key]

    async def serve(self, caller: Caller, request: FetchDependencies) -> FoundDependencies:
        """Answer `FETCH_DEPENDENCIES`."""
        assigned = {assignment.replica_id: assignment for assignment, _ in self._permitted(caller.node_id)}
        if request.replica_id not in assigned:
            raise RefusedError(
                f"no replica {request.replica_id[:100]} is assigned to the node", code="member.untrusted"
            )
        LOCKS.encode(FoundDependencies())  # a mesh that refuses the answer needs no build for it
        plan = plan_in(self._ledger.state, assigned[request.replica_id])
        if not request.only_recorded and await self.find(plan, request.key, needs_build=request.needs_build) is None:
            await self._build(plan if request.needs_build else replace(plan, build=""))
        lock = await self.look_up(plan, request.key)
        if lock is None or (lock.app, lock.refresh_id) != (plan.main_app or plan.app, refresh_id(plan.packages)):
            return FoundDependencies()
        return FoundDependencies(await self.record(replace(lock, bundles=(plan.bundle,))))


class UntrustedLocks:
    """The `LockSource` of an untrusted node.

    Args:
        saved: Set on a standalone node, which must build without a trusted node too. It looks in the node's bucket.
    """

    is_trusted = False

    def __init__(self, peers: Peers, saved: Callable[[str], DependencyLock | None] | None) -> None:
        self._peers = peers
        self._saved = saved

    async def find(self, plan: ReplicaPlan, key: str, *, needs_build: bool) -> DependencyLock | None:
        """Ask the nearest trusted nodes. If they answer and none can choose the versions, this node does."""
        return await self._fetch(FetchDependencies(plan.replica_id, key, needs_build), CHOOSE_S)

    async def look_up(self, plan: ReplicaPlan, key: str) -> DependencyLock | None:
        request = FetchDependencies(plan.replica_id, key, needs_build=False, only_recorded=True)
        try:
            return await self._fetch(request, COMMIT_S)
        except UnavailableError, OutcomeUnknown:
            return None

    async def _fetch(self, request: FetchDependencies, limit_s: float) -> DependencyLock | None:
        if self._saved is not None and (lock := self._saved(request.key)) is not None:
            return lock
        problem, is_answered = "no trusted node is connected", False
        for node_id in self._peers.nearest()[:PEERS_ASKED]:
            try:
                found = await self._peers.call(node_id, FETCH_DEPENDENCIES, request, deadline=deadline_in(limit_s))
            except UnavailableError as error:
                problem = str(error)
            except (RefusedError, FailedError) as error:  # as during an upgrade, or if the install fails there
                if error.stable_code == "member.untrusted":  # it has not seen the assignment yet
                    problem = str(error)
                else:
                    is_answered = True
            else:
                return found.lock
        if is_answered or self._saved is not None:
            return None
        raise UnavailableError("cannot get the versions of the packages", why=problem)

    async def record(self, lock: DependencyLock) -> DependencyLock | None:
        return None
