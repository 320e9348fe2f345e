"""Lets a node that stops wait until other nodes have taken over its primaries."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import live_members
from mesh.errors import FreecloudError
from scheduler.planning.placement import landscape_of
from scheduler.planning.standbys import placement_of
from scheduler.replication.model import Standing, hosts_of

QUORUM_S = 4.0
"""Outlasts an election."""

CHECK_EVERY_S = 0.25


def apps_to_hand_over(context: VolumeContext) -> list[str]:
    """Return the apps whose primary is on this node, and could go to a member on another one."""
    core, apps = context.core, []
    view, hosts = current_view(core), hosts_of(core.ledger.state)
    staying = {node for node in live_members(core) if node in hosts and hosts[node].standing is Standing.STAYING}
    landscape = landscape_of(view)
    for app, replication in sorted(context.replications().items()):
        if replication.primary.node != context.me:
            continue
        placement = placement_of(view, view.volumes[app], landscape)
        takers = {each.node for each in replication.members[1:]} & staying & placement.runners
        if replication.is_held or (placement.may_fail_over and takers):
            apps.append(app)
    return apps


async def wait_for_hand_overs(
    context: VolumeContext, limit_s: float, show: Callable[[str], Awaitable[None]] | None = None
) -> list[str]:
    """Wait while the leader can move primaries off this node. Return the apps that are still waiting at the end."""
    apps: list[str] = []
    with trio.move_on_after(limit_s):
        while pending := apps_to_hand_over(context):
            if show is not None and pending != apps:
                await show(f"handing over the volumes of {', '.join(pending)}")
            apps = pending
            await trio.sleep(CHECK_EVERY_S)
            try:
                await context.core.ledger.read_barrier(deadline=deadline_in(QUORUM_S))
            except FreecloudError:  # the other nodes may be stopping too
                return apps
        return []
    return apps
