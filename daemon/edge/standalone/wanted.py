"""Derives from the cluster state what a standalone node's folder should hold. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field

from blake3 import blake3

from consensus.ledger.features.packages import DependencyLock, PackageLock
from consensus.ledger.ledger_state import LedgerState
from daemon.apps.packages.dependency_locks import locks_of
from daemon.apps.packages.locks import key_prefix
from daemon.edge.untrusted.order_contents import orders_for
from daemon.edge.untrusted.orders import ORDERS
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.builds.lock_source import refresh_id
from scheduler.manifest.manifest import decode_manifest
from scheduler.planning.trust import may_run


@dataclass(frozen=True, slots=True)
class Wanted:
    """A node's current orders, and what it needs to follow them."""

    digest: bytes  # of the orders and the locks
    orders: bytes = field(repr=False)  # encoded
    locks: tuple[PackageLock, ...]
    sources: frozenset[str]
    replicas: dict[int, str]  # the app of each, by assignment index
    dependencies: tuple[DependencyLock, ...] = ()


def wanted_for(state: LedgerState, node_id: NodeId, decrypt: Callable[[str], bytes]) -> Wanted:
    """Return what a node's folder should hold. Raises like `orders_for`."""
    orders = orders_for(state, node_id, decrypt)
    encoded = ORDERS.encode_oldest(orders)
    prefixes = {key_prefix(plan.packages) for plan in orders.replicas if plan.packages}
    locks = tuple(lock for key, lock in sorted(state.packages.locks.items()) if key.partition(" ")[0] in prefixes)
    dependencies = {
        lock.key: lock
        for plan in orders.replicas
        for lock in locks_of(state, plan.main_app or plan.app, refresh_id(plan.packages), plan.bundle)
    }
    keys = "\n".join([*(lock.key for lock in locks), *dependencies])
    digest = blake3(encoded + keys.encode() + b"".join(lock.listing for lock in dependencies.values())).digest()
    sources = frozenset(plan.bundle for plan in orders.replicas)
    replicas = {plan.assignment_index: plan.app for plan in orders.replicas}
    return Wanted(digest, encoded, locks, sources, replicas, tuple(dependencies.values()))


def may_return(state: LedgerState, node_id: NodeId, app: str) -> bool:
    """Return whether an app exists and allows a node, so that its build is worth keeping while it has no replica there.

    That happens when the app is stopped or scaled to zero, and when the mesh loses sight of the node for a while.
    """
    release = state.releases.get((app, state.apps[app].current)) if app in state.apps else None
    return release is not None and may_run(decode_manifest(release.manifest), state.members[node_id], True)
