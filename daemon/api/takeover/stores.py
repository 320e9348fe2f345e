"""The part of a takeover that continues replicated volumes from this node's stores.

It always forces a recovery, even if this node has the primary. The lost node may have gone on alone, and only a forced
recovery keeps its store.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.records import Member
from daemon.api.cluster.takeover import answers
from daemon.api.services import Services
from daemon.api.takeover import volumes
from daemon.base.clock import when
from daemon.documents.recovery import TakeoverData
from mesh.errors import ConflictError

if TYPE_CHECKING:
    from daemon.apps.volumes.stores.choice import Choice

ATTEMPTS = 5
"""The planner changes the members at the same time, as soon as the mesh has a leader again."""


def apps_shared_with(services: Services, lost: Member) -> list[str]:
    """List the apps that have a member on the lost node. A node that has returned meanwhile keeps its members."""
    if answers(services, lost.node_id):
        return []
    groups = ((app, record.replication) for app, record in sorted(services.ledger.state.volumes.apps.items()))
    return [app for app, group in groups if group is not None and group.member_on(lost.node_id) is not None]


async def choose(services: Services, record: AppVolumes) -> Choice | None:
    """Choose between this node's store and the snapshots. Return None for plain volumes. It needs no quorum."""
    if record.replication is None:
        return None
    from daemon.deploys.steps.store_recovery import plan_forced_recovery

    return (await plan_forced_recovery(services, record.app))[1]


def describe(services: Services, record: AppVolumes, choice: Choice | None = None) -> list[TakeoverData]:
    """Describe the volumes that continue from the chosen store, or all if this node has the primary.

    A primary or a standby had every write for as long as this node's cluster state is known to have been current.
    """
    text, at_ms = "continues from this node's store", services.sync_times.synced.state_ms
    if choice is not None and not choice.is_lossless:
        text, at_ms = f"{text}, which had not caught up", choice.changed_ms
    names = (f"{record.app}/{each.name}" for each in record.volumes if each.is_replicated or choice is None)
    return [
        {"kind": "volume", "name": name, "in_sync_at": when(at_ms) or None, "taken_over": True, "text": text}
        for name in names
    ]


def plain_part(record: AppVolumes) -> AppVolumes:
    """Leave out the replicated volumes, which need no snapshot if a store serves."""
    return replace(record, volumes=record.plain)


async def take_over(services: Services, app: str, lost: Member, *, is_resumed: bool) -> str:
    """Make this node's store the only member. Return what was done, or "" if the snapshots must serve instead."""
    for _ in range(ATTEMPTS - 1):
        try:
            return await _force(services, app, lost, is_resumed)
        except ConflictError:
            continue
    return await _force(services, app, lost, is_resumed)


async def _force(services: Services, app: str, lost: Member, is_resumed: bool) -> str:
    from daemon.deploys.steps.store_recovery import force_primary, plan_forced_recovery

    record = services.ledger.state.volumes.apps.get(app)
    if record is None or record.replication is None:
        return ""
    done = f"recovered the volumes of {app} from this node's store"
    if record.node != lost.node_id:
        if record.replication.member_on(lost.node_id) is not None:
            await force_primary(services, record, record.replication.primary)
        return done
    health, choice = await plan_forced_recovery(services, app)
    if health.record.node != lost.node_id:
        raise ConflictError(f"the primary of the volumes of {app} has changed", hint="run `freecloud recover` again")
    if choice.member is None:
        return ""
    if health.record.plain:  # the leader recovers them as soon as this node has the primary
        found = await volumes.survey(services, plain_part(health.record))
        if volumes.obstacle(services, found):
            return ""
        await volumes.drop_incomplete(services, found, is_resumed=is_resumed)
    await force_primary(services, health.record, choice.member)
    return done
