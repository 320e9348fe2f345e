"""The source of the replica assignments that this node runs.

A trusted node reads them from its copy of the cluster state. An untrusted node receives them from a trusted node.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Protocol

import trio

from consensus.ledger.ledger_entries import Entry
from consensus.ledger.records import Assignment
from gossip.record import ReplicaReport
from mesh.errors import MissingError
from mesh.names import NodeId
from scheduler.agent.local_plan import assigned_to
from scheduler.agent.replica_plan import is_exclusive, plan_of
from scheduler.agent.restart_delay import RetryFacts
from scheduler.manifest.app_secrets import with_app_secrets
from scheduler.manifest.domain_names import sample_hosts
from scheduler.manifest.manifest import MemoryUse, decode_manifest
from scheduler.planning.eviction import has_only_failed
from scheduler.planning.handover import must_wait
from scheduler.planning.model import shares_lease
from scheduler.planning.rollout import is_on_trial
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

HEALTH_HOSTS_MAX = 32


class Ledger(Protocol):
    """The interface through which a node's replica runner reads, watches and changes the Raft cluster state."""

    @property
    def state(self) -> LedgerState: ...

    def watch(self) -> AbstractAsyncContextManager[trio.MemoryReceiveChannel[Any]]: ...

    def proven_age(self) -> float: ...

    async def read_barrier(self, *, deadline: float) -> int: ...

    async def propose(self, entry: Entry, *, deadline: float) -> object: ...


class AssignmentSource(Protocol):
    """The interface through which the runner learns which replicas are assigned to this node."""

    def watch(self) -> AbstractAsyncContextManager[trio.MemoryReceiveChannel[Any]]:
        """Open a channel that gets a message after every change."""

    def applied(self) -> int:
        """Return the ledger index that the assignments reflect. A replica assigned after it is left running."""

    def assigned(self, running: Callable[[str], ReplicaPlan | None]) -> Mapping[str, Assignment]:
        """Return the assignments by replica id. `running` returns the plan of a replica that is here."""

    def plan_for(self, assignment: Assignment) -> ReplicaPlan:
        """Return the plan of an assigned replica, or raise a FreecloudError."""

    def apps(self) -> Collection[str]:
        """Return the apps whose builds are worth keeping."""

    def retry_facts(self, plan: ReplicaPlan) -> RetryFacts:
        """Return the facts that decide how soon a failed replica starts again."""

    def has_predecessor(self, plan: ReplicaPlan) -> bool:
        """Return whether a replica that must end before this one starts may still run, on any node."""


class LedgerAssignments:
    """Reads a trusted node's replica assignments from its copy of the cluster state.

    Args:
        url_of: Returns the value of an app's `url_variable`.
        reported: Returns the replicas that the live nodes report.
    """

    def __init__(
        self,
        me: NodeId,
        ledger: Ledger,
        url_of: Callable[[str], str] | None = None,
        reported: Callable[[], Iterable[ReplicaReport]] = tuple,
    ) -> None:
        self._reported = reported
        self._me = me
        self._url_of = url_of
        self._ledger = ledger

    def watch(self) -> AbstractAsyncContextManager[trio.MemoryReceiveChannel[Any]]:
        return self._ledger.watch()

    def applied(self) -> int:
        return self._ledger.state.applied

    def assigned(self, running: Callable[[str], ReplicaPlan | None]) -> Mapping[str, Assignment]:
        state = self._ledger.state

        def runs_alone(assignment: Assignment) -> bool:
            if (plan := running(assignment.replica_id)) is not None:
                return plan.exclusive
            return shares_lease(assignment) or is_exclusive(state.releases.get((assignment.app, assignment.release)))

        return assigned_to(self._me, state.assignments.values(), state.outs, state.log_resets, runs_alone)

    def plan_for(self, assignment: Assignment) -> ReplicaPlan:
        plan = plan_in(self._ledger.state, assignment)
        state = self._ledger.state
        manifest = decode_manifest(state.releases[plan.app, plan.release].manifest)
        if not manifest.resources.has_memory_limit:
            plan = replace(plan, memory_use=MemoryUse.UNLIMITED)
        if main := manifest.main_app:
            release = state.releases[main, state.apps[main].current] if main in state.apps else None
            variable = "" if release is None else decode_manifest(release.manifest).url_variable
            plan = replace(plan, main_app=main, url_variable=variable)
            if manifest.uses_main_volumes and not manifest.volumes:
                from scheduler.main_volumes import with_main_volumes

                plan = with_main_volumes(state, plan)
        return replace(plan, url=self._url_of(main or plan.app)) if plan.url_variable and self._url_of else plan

    def apps(self) -> Collection[str]:
        return self._ledger.state.apps

    def retry_facts(self, plan: ReplicaPlan) -> RetryFacts:
        state = self._ledger.state
        is_failed = plan.app in state.apps and has_only_failed(state.apps[plan.app])
        return RetryFacts(is_failed, hash(tuple(state.secrets.get(name) for name in plan.secrets)))

    def has_predecessor(self, plan: ReplicaPlan) -> bool:
        state = self._ledger.state
        if (assignment := state.assignments.get(plan.replica_id)) is None:
            return state.applied >= plan.assignment_index  # it was unassigned, and must not start before it is retired
        return must_wait(state, assignment, self._reported())


def plan_in(state: LedgerState, assignment: Assignment) -> ReplicaPlan:
    """Plan a replica. It also gets secrets of its app that were first set after the release was deployed."""
    release = state.releases.get((assignment.app, assignment.release))
    if release is None:
        raise MissingError(f"release {assignment.release} is missing from the cluster state")
    manifest = with_app_secrets(decode_manifest(release.manifest), state.secrets)
    plan = plan_of(assignment, release)
    front_page = manifest.origin.front_page if is_on_trial(state.apps.get(release.app), release) else ""
    return replace(plan, secrets=manifest.secrets, domains=_health_hosts(state, plan), front_page=front_page)


def has_soft_disk_limit(ledger: Ledger | None, plan: ReplicaPlan) -> bool:
    """Return whether a run's disk limit applies only while the disk is nearly full, because its owner stated none.

    Args:
        ledger: None on an untrusted node, which always enforces the limit.
    """
    if plan.container is not None:
        return plan.container.has_soft_disk_limit
    if ledger is None:
        return False
    release = ledger.state.releases.get((plan.app, plan.release))
    return release is None or not decode_manifest(release.manifest).resources.is_disk_reserved


def _health_hosts(state: LedgerState, plan: ReplicaPlan) -> tuple[str, ...]:
    """Add the names from `domains add` and from wildcard suffixes, since the app may accept only one of those."""
    added = sorted(name for name, each in state.domains.records.items() if each.app == plan.app and each.by_command)
    suffixes = sorted({each.settings.suffix for each in state.domains.nodes.values()} - {""})
    if not (added or suffixes):
        return plan.domains
    first = plan.domains or (f"{plan.app}.localhost",)
    return sample_hosts((*first, *(f"{plan.app}.{each}" for each in suffixes), *added))[:HEALTH_HOSTS_MAX]
