"""Finds or makes the lock for a release's packages, and serves it to the untrusted nodes that run the release.

A trusted node resolves when it first needs a lock, and the first lock that the cluster state records for a key wins.
An untrusted node never resolves, because other nodes would install what it chose.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.packages import LOCKS, UNUSED_MS, PackageLock, PutLock, for_packages
from consensus.ledger.records import Assignment
from daemon.apps.packages.channel import PLATFORMS, RESOLVE_S, Channel
from daemon.base.clock import deadline_in, wall_ms
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, RefusedError, UnavailableError
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method
from scheduler.builds.store import digest
from scheduler.manifest.manifest import Manifest, Packages, decode_manifest
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger
    from consensus.ledger.ledger_state import LedgerState

COMMIT_S = 30.0
WAIT_S = 2 * RESOLVE_S + COMMIT_S
PEERS_ASKED = 3


@LOCKS.message("packages.fetch-lock")
@dataclass(frozen=True, slots=True)
class FetchLock:
    replica_id: str
    platform: str
    missing: tuple[str, ...]  # the keys of `versions` that the caller's own runtimes do not satisfy


FETCH_LOCK = Method(
    "untrusted.fetch-package-lock", FetchLock, PackageLock, LOCKS, Role.MEMBER, Priority.BULK, CallType.UNARY
)
"""Answered only for a replica that is assigned to the caller."""


def key_prefix(packages: Packages) -> str:
    """Return the first word of the keys of a release's locks."""
    versions = packages.versions if packages.declared is None else packages.declared
    return digest(packages.lock_id, packages.listed, versions)


def lock_key(packages: Packages, platform: str, missing: tuple[str, ...]) -> str:
    letters = digest(packages.versions)[:12].translate(str.maketrans("0123456789", "ghijklmnop"))  # a key has no digits
    raised = () if packages.declared is None else (letters,)
    return " ".join((key_prefix(packages), platform, *sorted(missing), *raised))


def used_locks(state: LedgerState) -> Iterator[PackageLock]:
    """Yield the locks of all stored releases."""
    manifests = (decode_manifest(release.manifest) for release in state.releases.values())
    prefixes = {key_prefix(each.packages) for each in manifests if each.packages or each.raises_versions}
    return (lock for key, lock in sorted(state.packages.locks.items()) if key.partition(" ")[0] in prefixes)


class Locks:
    """The package locks of a trusted node.

    Args:
        permitted: Lists the replicas that an untrusted node may run.
    """

    def __init__(
        self, ledger: Ledger, channel: Channel, permitted: Callable[[NodeId], Iterable[tuple[Assignment, Manifest]]]
    ) -> None:
        self._ledger = ledger
        self._channel = channel
        self._permitted = permitted
        self._resolving = trio.Lock()

    async def for_plan(self, plan: ReplicaPlan, platform: str, missing: tuple[str, ...]) -> PackageLock:
        return await self.get(plan.packages, platform, missing)

    async def get(self, packages: Packages, platform: str, missing: tuple[str, ...] = ()) -> PackageLock:
        """Return the recorded lock, after resolving and recording it if there is none."""
        ledger, key = self._ledger, lock_key(packages, platform, missing)
        locks = ledger.state.packages.locks
        if key in locks:
            return locks[key]
        with trio.move_on_after(WAIT_S):
            async with self._resolving:
                await ledger.read_barrier(deadline=deadline_in(COMMIT_S))
                if key not in locks:
                    await self._record(await self._channel.resolve(key, packages, platform, missing))
                return locks[key]
        raise UnavailableError("cannot resolve the packages", why="this node is busy resolving those of other apps")

    async def serve(self, caller: Caller, request: FetchLock) -> PackageLock:
        """Answer `FETCH_LOCK`."""
        for assignment, manifest in self._permitted(caller.node_id):
            if assignment.replica_id == request.replica_id and request.platform in PLATFORMS.values():
                missing = tuple(name for name, _ in manifest.packages.versions if name in request.missing)
                if missing or manifest.packages.listed:
                    return await self.get(manifest.packages, request.platform, missing)
        raise RefusedError("no replica with these packages is assigned to the node", code="member.untrusted")

    async def _record(self, lock: PackageLock) -> None:
        state, deadline = self._ledger.state, deadline_in(COMMIT_S)
        used = {each.key for each in used_locks(state)}
        old = (key for key, each in state.packages.locks.items() if each.created_ms < wall_ms() - UNUSED_MS)
        change = PutLock(lock, tuple(key for key in old if key not in used))
        committed = await self._ledger.propose(for_packages(change), deadline=deadline)
        await self._ledger.wait_index(committed.index, deadline=deadline)


async def fetch_lock(peers: Peers, plan: ReplicaPlan, platform: str, missing: tuple[str, ...]) -> PackageLock:
    """Get a lock for an untrusted node from the nearest trusted node that can provide it."""
    errors: list[FreecloudError] = []
    for node_id in peers.nearest()[:PEERS_ASKED]:
        try:
            request = FetchLock(plan.replica_id, platform, missing)
            return await peers.call(node_id, FETCH_LOCK, request, deadline=deadline_in(WAIT_S))
        except FreecloudError as error:
            errors.append(error)
    raise errors[0] if errors else UnavailableError("cannot resolve the packages", why="no trusted node is connected")
