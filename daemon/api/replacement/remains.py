"""Says what a replacement cannot carry over: the lost machine's folders, its backups, and other nodes' settings."""

from __future__ import annotations

import shlex

from daemon.api.replacement.plan import Plan, listed
from daemon.api.services import Services
from daemon.apps.projects.members import current_manifests
from daemon.backup.schedule.store import read_record
from daemon.cluster.roles import part_time_command
from daemon.edge.hosted.notices import removal_notices
from mesh.errors import FreecloudError


def add_shares(services: Services, plan: Plan) -> None:
    name = plan.member.name
    pinned = {app: each for app, each in sorted(current_manifests(services.ledger.state).items()) if each.node == name}
    shared = {each.path: each.writable for each in services.scheduler.shares().get(name) or ()}
    for folder in (folder for manifest in pinned.values() for folder in manifest.folders):
        # Only the node's last report has its shares, and that is gone after its removal or a restart of this node.
        if not any(folder.source == path or folder.source.startswith(path.rstrip("/") + "/") for path in shared):
            mounts = (one for each in pinned.values() for one in each.folders if one.source == folder.source)
            shared[folder.source] = not all(one.read_only for one in mounts)
    for path, is_writable in sorted(shared.items()):
        plan.losses.append(f"the shared folder {path}, unless its disk has survived; the mesh has no copy of it")
        command = f"freecloud shares add {shlex.quote(path)}" + " --writable" * is_writable
        plan.afterwards.append(f"put the content of {path} on the new machine, and run `{command}` there")
    for has_folders in (True, False):
        if apps := [app for app, each in pinned.items() if bool(each.folders) is has_folders]:
            then = "once it shares their folders" if has_folders else "when it has joined"
            then = f"they start on the new machine {then}"
            plan.afterwards.append(f"apps that run only on {name} stay down for now: {listed(apps)}; {then}")


def add_backups(services: Services, plan: Plan) -> None:
    name = plan.member.name
    try:
        record = read_record(services)
    except FreecloudError as error:  # which must not prevent the replacement
        plan.afterwards.append(f"cannot tell whether {name} made the scheduled backups: {error}")
        return
    if record is None or record.schedule.node != plan.member.node_id:
        return
    location = record.schedule.location
    if not location.startswith("s3://"):
        plan.losses.append(f"the backups in {location} on {name}, unless that disk has survived")
    plan.afterwards.append(
        f"no scheduled backup runs any more, because only {name} made them; run `freecloud backup schedule set "
        f"{shlex.quote(location)}` with your options on the new machine, or on another one"
    )


def add_other_nodes(services: Services, plan: Plan) -> None:
    state = services.ledger.state
    plan.afterwards += removal_notices(state, plan.member)
    lost = plan.member.node_id
    always_on = [each for each in state.active_members().values() if each.is_always_on and each.node_id != lost]
    if plan.member.is_always_on and len(always_on) == 1 and always_on[0].node_id in state.layout.mirrored:
        name = always_on[0].name  # `recover` has made it always-on
        plan.afterwards.append(
            f"{name} was part-time before; when the new machine has joined, run {part_time_command(name)}, or writes "
            f"stop whenever {name} is off"
        )
