"""The part that volumes play in other requests: drains, changes of a node, and `down`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import AppVolumes, Reason
from consensus.ledger.records import Member
from daemon.api.services import NodeHooks, Progress, Recovery, Services
from daemon.apps.volumes.mounts import borrowers_of, running_users
from daemon.apps.volumes.warnings import absence, current_view, drain_obstacle, is_up, specs_of, worst_loss
from daemon.cluster.stop_report import StopReport
from daemon.deploys.steps.snapshots import take_snapshot
from daemon.documents.nodes import NodeLeaving
from mesh.errors import FreecloudError, RefusedError
from scheduler.planning import part_time

if TYPE_CHECKING:
    from daemon.apps.volumes.stores.health import Health

EXIT_S, STOP_SNAPSHOT_S = 60.0, 90.0
"""The timeouts of `down` for the apps' exit and for the snapshots. Its client waits 120 s for each line."""


def _is_scheduled(services: Services, record: AppVolumes) -> bool:
    """Check whether an app uses one of these volumes whose snapshots are not switched off."""
    view = current_view(services)
    specs, mounted = specs_of(view, record.app), set[str]().union(*borrowers_of(view, record.app).values())
    return any(specs[each.name].snapshot_s if each.name in specs else each.name in mounted for each in record.volumes)


def _has_data(services: Services, member: Member) -> bool:
    volumes = services.ledger.state.volumes
    return bool(volumes.folders_on(member.node_id) or volumes.stores_on(member.node_id))


def _standbys_on(services: Services, member: Member) -> list[AppVolumes]:
    """List the volumes of which a member has a store that is not the primary."""
    records = (record for _, record in sorted(services.ledger.state.volumes.apps.items()))
    others = (each for each in records if each.node != member.node_id)
    return [each for each in others if each.replication is not None and each.replication.member_on(member.node_id)]


async def drain_progress(services: Services, member: Member, left: NodeLeaving) -> bool:
    """Count the volumes that are on a member or arriving there, and say why some cannot leave."""
    if not _has_data(services, member):
        return False
    view = current_view(services)
    records = [record for _, record in sorted(view.volumes.items()) if record.node == member.node_id]
    arriving = [each for each in view.volumes.values() if each.operation and each.operation.target == member.node_id]
    arriving += _standbys_on(services, member)
    count = sum(len(record.volumes) or 1 for record in {each.app: each for each in records + arriving}.values())
    reasons = {record.app: drain_obstacle(view, record) for record in records}
    if gone := absence(view, member.node_id):
        cure = "start it, or run `freecloud volumes recover {}`"
        reasons = {app: f"{member.name} {gone}; {cure.format(app)}" for app in reasons}
    warnings = [f"the volumes of {app} cannot move: {why}" for app, why in reasons.items() if why]
    if kept := _set_aside_on(services, member):
        warnings.append(
            f"{member.name} cannot be removed while it has set-aside folders of {kept}; see `freecloud volumes list`"
        )
    leftovers = services.ledger.state.volumes.leftovers
    if apps := sorted({e.app for e in leftovers if e.is_kept and e.expires_ms and e.node == member.node_id}):
        warnings.append(
            f"{member.name} has set aside files that {', '.join(apps)} wrote outside volumes, and removing it gives "
            "them up; see `freecloud volumes list`"
        )
    left["volumes"] = count
    left["warnings"] += warnings
    return count > 0


async def part_time_progress(services: Services, member: Member) -> tuple[list[str], list[str]]:
    """Warn of the volumes on a part-time member. Nothing is pending, because only the user moves them."""
    view = current_view(services)
    apps = [app for app, record in sorted(view.volumes.items()) if record.node == member.node_id]
    return [], [advice for app in apps if (advice := part_time.volume_advice(view, app))]


async def recovery_advice(services: Services, recovery: Recovery) -> str:
    """Return the sentences that follow a recovery of the mesh if volumes were on the missing nodes, or ""."""
    records = sorted(services.ledger.state.volumes.apps.items())
    return ". ".join(filter(None, (_lost_volumes(records, recovery), _lost_standbys(records, recovery))))


def _lost_standbys(records: list[tuple[str, AppVolumes]], recovery: Recovery) -> str:
    apps = []
    for app, record in records:
        standbys = () if record.replication is None else record.replication.replicas
        if record.node in recovery.survivors and any(each.node not in recovery.survivors for each in standbys):
            apps.append(app)
    if not apps:
        return ""
    return (
        f"If {', '.join(apps)} had failed over to a missing node, the later writes are only in the store there, "
        "which is kept when that node returns"
    )


def _lost_volumes(records: list[tuple[str, AppVolumes]], recovery: Recovery) -> str:
    if not (apps := [app for app, record in records if record.volumes and record.node not in recovery.survivors]):
        return ""
    has_stores = any(record.replication is not None for app, record in records if app in apps)
    source = "a standby's store or the last snapshot" if has_stores else "the last snapshot"
    return (
        f"The volumes of {', '.join(apps)} were on a missing node; continue from {source} with "
        f"`freecloud volumes recover {apps[0] if len(apps) == 1 else 'APP'}`"
    )


def _set_aside_on(services: Services, member: Member) -> str:
    leftovers = services.ledger.state.volumes.leftovers
    names = {f"{e.app}/{e.name}" for e in leftovers if e.awaits_user and e.node == member.node_id}
    stores = (each for each in services.ledger.state.volumes.retired if each.copy.node == member.node_id)
    return ", ".join(sorted(names.union(each.app for each in stores if each.copy.keep is Keep.ALWAYS)))


async def check_removal(services: Services, member: Member) -> None:
    """Raise RefusedError if a member has volumes or set-aside folders."""
    if not _has_data(services, member):
        return
    view, anyway = current_view(services), f"to remove it anyway, add --force {member.node_id}"
    records = sorted(view.volumes.items())
    homes = {app: (each.node, each.operation and each.operation.target) for app, each in records}
    if apps := [app for app, nodes in homes.items() if member.node_id in nodes]:
        cure = f"recover them first with `freecloud volumes recover {apps[0]}`"
        if is_up(view, member.node_id):
            cure = f"move them first with `freecloud nodes drain {member.name} --wait`"
        what = f"{member.name} has the volumes of {', '.join(apps)}"
        if kept := _set_aside_on(services, member):
            what += f", and set-aside folders of {kept}"
            cure += "; export those folders, or give them up with `freecloud volumes rm APP --set-aside`"
        raise RefusedError(what, hint=f"{cure}; {anyway}", code="member.volumes")
    for record in _standbys_on(services, member):
        if not is_up(view, record.node):
            raise RefusedError(
                f"{member.name} has a store of the volumes of {record.app}",
                why=f"their primary on {view.name_of(record.node)} is not reachable, so it may be the last copy",
                hint=f"start that node, or run `freecloud volumes recover {record.app}`; {anyway}",
                code="member.volumes",
            )
    if kept := _set_aside_on(services, member):
        raise RefusedError(
            f"{member.name} has set-aside folders of {kept}",
            why="they may hold writes that no snapshot has",
            hint=f"export them, or give them up with `freecloud volumes rm APP --set-aside`; {anyway}",
            code="member.volumes",
        )


def _own_records(services: Services) -> list[AppVolumes]:
    records = sorted(services.ledger.state.volumes.apps.items())
    return [record for _, record in records if record.node == services.identity.node_id and record.volumes]


async def snapshot_before_stop(services: Services, show: Progress) -> list[str]:
    """Stop the apps of this node's volumes and save those, so that a recovery loses nothing. Return warnings."""
    apps, warnings = {record.app for record in _own_records(services)}, list[str]()
    if not apps:
        return []
    users = apps.union(*(borrowers_of(current_view(services), app) for app in apps))

    async def save(record: AppVolumes) -> None:
        try:
            await take_snapshot(services, record, Reason.BACKUP, STOP_SNAPSHOT_S)
        except FreecloudError as error:
            warnings.append(f"no snapshot of the volumes of {record.app} was taken: {error}")

    await show("waiting for the apps with volumes to exit")
    with trio.move_on_after(EXIT_S):
        await services.runner.suspend(users)
    for app in sorted(apps):  # its volumes may be recovered on another node before this one returns
        try:
            await services.volumes.fence(app)
        except OSError as error:
            warnings.append(f"{app} may start here at the next boot even if its volumes were recovered: {error}")
    if records := [each for each in _own_records(services) if _is_scheduled(services, each)]:
        await show(f"taking a snapshot of the volumes of {', '.join(record.app for record in records)}")
    async with trio.open_nursery() as nursery:
        for record in records:
            nursery.start_soon(save, record)
    return sorted(warnings)


def stop_warnings(services: Services) -> list[str]:
    """Name the apps that cannot run elsewhere while this node is stopped."""
    view = current_view(services)
    handed_over = {app for app, health in services.volumes.healths(view).items() if health.can_hand_over}
    return [
        f"{user} stays down until this node is back, because its volumes are here; to avoid that, run "
        f"`freecloud volumes move {each.app}` before `freecloud down` ({worst_loss(each, view.wall_ms)})"
        for each in _own_records(services)
        if each.app not in handed_over
        for user in running_users(view, each.app)
    ]


def check_stop(services: Services, report: StopReport) -> None:
    view = current_view(services)
    healths = services.volumes.healths(view)
    for app, record in sorted(view.volumes.items()):
        if (health := healths.get(app)) is not None:
            _check_members(health, report)
        if record.operation is not None and report.me in (record.node, record.operation.target):
            report.wait("volume", f"the {record.operation.kind.noun} of the volumes of {app} has not finished")
        elif record.node == report.me and record.volumes:
            effect = "is down until this node returns, because its volumes are here"
            if health is not None and health.can_hand_over:
                effect = "starts again on a standby of its volumes"
            for user in running_users(view, app):
                report.cost("volume", f"{user} {effect}")


def _check_members(health: Health, report: StopReport) -> None:
    """Wait for members that are on their way, so that one restart after another never leaves a single copy."""
    app, group = health.record.app, health.group
    if (own := group.member_on(report.me)) is None:
        return
    others = [each for each in group.members if each != own and each.node in report.present]
    if not health.reports:
        report.wait("volume", f"the state of the volumes of {app} is not known yet")
    elif group.is_held or group.move is not None:
        report.wait("volume", f"the volumes of {app} are changing their primary")
    elif coming := [each for each in others if health.is_coming(each)]:
        report.wait("volume", f"for the volumes of {app}, {health.trouble(coming[0])}")
    elif own in group.replicas and group.primary.node not in report.present:
        report.needs("volume", f"without this node the volumes of {app} could not be recovered", [group.primary.node])
    elif own in group.replicas and set(health.streaming) <= {own}:
        report.cost("volume", f"new writes of {app} have one copy until this node returns")


async def probe_stop(services: Services, report: StopReport) -> None:
    """Renew the members' reports, which `check_stop` reads."""
    await services.volumes.replication_reports()


NODE_HOOKS = NodeHooks(
    check_stop=check_stop,
    probe_stop=probe_stop,
    stop_warnings=stop_warnings,
    hand_over=lambda services, show: services.volumes.drain(show),
    before_stop=snapshot_before_stop,
    drain_progress=drain_progress,
    part_time_progress=part_time_progress,
    check_removal=check_removal,
    after_recovery=recovery_advice,
)
