"""Plans and commits a forced recovery of replicated volumes. Planning needs no quorum."""

from __future__ import annotations

import trio

from consensus.ledger.features.replica_sets import Member
from consensus.ledger.features.volume_records import AppVolumes, ForcePrimary, for_volumes
from daemon.apps.volumes.stores.choice import Choice, candidates, choose_store
from daemon.apps.volumes.stores.health import Health
from daemon.apps.volumes.stores.messages import INSPECT_STORE, InspectStore, StoreFacts
from daemon.apps.volumes.stores.overview import healths_of
from daemon.apps.volumes.warnings import current_view, is_up
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from mesh.errors import ConflictError, FreecloudError, UnavailableError
from mesh.names import NodeId

INSPECT_S = 30.0


async def plan_forced_recovery(services: AppComponents, app: str, node: NodeId | None = None) -> tuple[Health, Choice]:
    """Ask the nodes for their stores of an app, and choose one.

    Raises:
        ConflictError: The volumes are no longer replicated.
        UnavailableError: No store is usable, but a running node has not answered. That must not lead to a snapshot.
    """
    reports = await services.volumes.replication_reports()
    view, retired = current_view(services), services.ledger.state.volumes.retired
    if (health := healths_of(services, view, reports).get(app)) is None:
        raise ConflictError(f"the volumes of {app} were changed meanwhile", hint="try again")
    found: dict[str, StoreFacts] = {}
    failures: dict[str, FreecloudError] = {}

    async def inspect(member: Member) -> None:
        request = InspectStore(app, health.group.id, member.id)
        try:
            deadline = deadline_in(INSPECT_S)
            async with services.peers.stream(member.node, INSPECT_STORE, request, deadline=deadline) as answers:
                async for answer in answers:
                    found[member.id] = answer
        except FreecloudError as error:
            failures[view.name_of(member.node)] = error

    async with trio.open_nursery() as nursery:
        for member in candidates(health, retired):
            is_wanted = member != health.group.primary or member.node == node
            if is_wanted and is_up(view, member.node):
                nursery.start_soon(inspect, member)
    choice = choose_store(health, retired, found, node)
    if choice.member is None and failures:
        name = min(failures)
        hint = f"try again; to do without it, run `freecloud volumes recover {app} --from-snapshot`"
        raise UnavailableError(f"cannot read the store of {app} on {name}", why=str(failures[name]), hint=hint)
    return health, choice


async def force_primary(services: AppComponents, record: AppVolumes, member: Member) -> None:
    """Make a store the only member.

    Raises:
        ConflictError: The members have changed since `record` was read.
    """
    assert record.replication is not None, "the caller has chosen one of its stores"
    entry = ForcePrimary(record.app, record.replication.id, record.replication.revision, member)
    deadline = change_deadline(services)
    committed = await services.ledger.propose(for_volumes(entry), deadline=deadline)
    await services.ledger.wait_index(committed.index, deadline=deadline)
