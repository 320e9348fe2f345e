"""Checks users' requests about volumes against the cluster state, and turns them into Raft entries. No I/O."""

from __future__ import annotations

import re
import secrets
from collections import Counter
from collections.abc import Collection, Mapping

from consensus.ledger.features.volume_records import (
    NAME,
    AppVolumes,
    BeginOperation,
    OperationKind,
    RemoveVolumes,
    RequestMove,
    VolumeOperation,
    VolumeSnapshot,
)
from daemon.apps.volumes.mounts import borrowers_of
from daemon.apps.volumes.warnings import absence, is_up, specs_of
from daemon.base.sizes import format_size
from mesh.errors import ExhaustedError, MissingError, RefusedError, UnavailableError, UsageError
from mesh.names import NodeId
from scheduler.manifest.manifest import VOLUME_NAME
from scheduler.planning.model import ClusterView
from scheduler.planning.placement import Placed, landscape_of
from scheduler.planning.volumes import SPARE_BYTES, choose_target, used_bytes


def record_of(view: ClusterView, app: str) -> AppVolumes:
    if (record := view.volumes.get(app)) is not None:
        return record
    if specs_of(view, app):
        why = "the app's first replica creates them"
        raise MissingError(f"the volumes of {app} do not exist yet", why=why, hint=f"see `freecloud apps why {app}`")
    manifest = view.manifest_of(app, view.apps[app].current) if app in view.apps else None
    if manifest is not None and (owner := manifest.volume_app):
        raise MissingError(f"{app} has no volumes of its own", why=f"it mounts those of {owner}", hint=f"name {owner}")
    raise MissingError(f"no volumes of an app {app!r} found", hint="see `freecloud volumes list`")


def choose_name(app: str, names: Collection[str], name: str | None, where: str = "") -> str:
    """Return the volume that a request means. It may leave out the name if there is only one."""
    listed = ", ".join(f"{app}/{each}" for each in sorted(names))
    if name is None and len(names) > 1:
        raise UsageError(f"{app} has several volumes{where}", hint=f"name one of {listed}")
    if not names or name not in (None, *names):
        hint = f"there is {listed}" if names else "see `freecloud volumes list`"
        raise MissingError(f"volume {app if name is None else f'{app}/{name}'!r} not found{where}", hint=hint)
    return name or next(iter(names))


def snapshot_of(record: AppVolumes, number: int) -> VolumeSnapshot:
    if (snapshot := record.snapshot(number)) is None:
        hint = f"see `freecloud volumes snapshots {record.app}`"
        raise MissingError(f"snapshot {number} of {record.app} not found", hint=hint)
    return snapshot


def require_node(view: ClusterView, record: AppVolumes, action: str) -> None:
    """Raise UnavailableError unless the volumes' node is up."""
    if not is_up(view, record.node):
        raise UnavailableError(
            f"cannot {action} the volumes of {record.app}",
            why=f"their node {view.name_of(record.node)} {absence(view, record.node) or 'is not reachable'}",
            hint=f"wait for it, or continue from the last snapshot with `freecloud volumes recover {record.app}`",
            code="volume.node-down",
        )


def require_idle(record: AppVolumes) -> None:
    """Refuse early what the ledger would refuse after an upload or a question."""
    requested = None if record.replication is None else record.replication.move
    if (operation := record.operation or requested) is not None:
        raise RefusedError(
            f"the volumes of {record.app} are busy",
            why=f"their {operation.kind.noun} is in progress",
            hint=f"wait for it, or run `freecloud volumes cancel {record.app}`",
            code="volume.busy",
        )


def plan_move(view: ClusterView, app: str, node: NodeId | None, *, plain: bool = False) -> BeginOperation | RequestMove:
    """Plan a hand-over if all volumes are replicated, or else a move through snapshots.

    Args:
        plain: Move through snapshots in any case. The volumes arrive as plain folders.
    """
    record = record_of(view, app)
    require_idle(record)
    require_node(view, record, "move")
    if plain or not record.is_fully_replicated:
        return _relocation(view, record, OperationKind.MOVE, node)
    return _hand_over(view, record, node)


def _hand_over(view: ClusterView, record: AppVolumes, node: NodeId | None) -> RequestMove:
    from scheduler.planning.standbys import choose_successor

    what = f"cannot move the volumes of {record.app}"
    if node == record.node:
        raise UsageError(what, why=f"they are on {view.name_of(record.node)} already")
    landscape = landscape_of(view)
    answer = choose_successor(view, landscape, record, node)
    if not isinstance(answer, Placed):
        hint = "see `freecloud nodes list`"
        if isinstance(choose_target(view, landscape, record.app, used_bytes(record), node), Placed):
            hint = "to move them as plain folders, which are not replicated there, add --plain"
        raise RefusedError(what, why=str(answer), hint=hint, code="volume.no-node")
    names = tuple(volume.name for volume in record.volumes)
    operation = VolumeOperation(secrets.token_hex(8), OperationKind.MOVE, answer.node, names)
    return RequestMove(record.app, record.epoch, operation)


def plan_recovery(view: ClusterView, app: str, node: NodeId | None, *, force: bool) -> BeginOperation:
    record = record_of(view, app)
    require_idle(record)
    if not force and not absence(view, record.node):
        state = "is up" if is_up(view, record.node) else "may only be restarting"
        raise RefusedError(
            f"cannot recover the volumes of {app}",
            why=f"their node {view.name_of(record.node)} {state}",
            hint=f"`freecloud volumes move {app}` loses nothing; to continue from the last snapshot, add --force",
            code="volume.node-up",
        )
    return _relocation(view, record, OperationKind.RECOVER, node)


def _relocation(view: ClusterView, record: AppVolumes, kind: OperationKind, node: NodeId | None) -> BeginOperation:
    what = f"cannot {kind.value} the volumes of {record.app}"
    if node == record.node:
        raise UsageError(what, why=f"they are on {view.name_of(record.node)} already")
    answer = choose_target(view, landscape_of(view), record.app, used_bytes(record), node)
    if not isinstance(answer, Placed):
        raise RefusedError(what, why=str(answer), hint="see `freecloud nodes list`", code="volume.no-node")
    names = tuple(volume.name for volume in record.volumes)
    return BeginOperation(record.app, record.epoch, VolumeOperation(secrets.token_hex(8), kind, answer.node, names))


def plan_restore(view: ClusterView, app: str, name: str | None, number: int) -> BeginOperation:
    """Restore one volume, or all that the snapshot holds."""
    record = record_of(view, app)
    names = tuple(part.name for part in snapshot_of(record, number).parts)
    if name is not None:
        names = (choose_name(app, names, name, f" in snapshot {number}"),)
    require_idle(record)
    require_node(view, record, "restore")
    operation = VolumeOperation(secrets.token_hex(8), OperationKind.RESTORE, record.node, names, snapshot=number)
    return BeginOperation(app, record.epoch, operation)


def check_restore_seen(view: ClusterView, restore: BeginOperation) -> list[str]:
    """Refuse a restore that would change nothing for a deployed app. Return the volumes in it that no app uses."""
    app, names = restore.app, restore.operation.names
    used = set(specs_of(view, app)).union(*borrowers_of(view, app).values())
    unused = [name for name in names if name not in used]
    if app in view.apps and len(unused) == len(names):
        raise RefusedError(
            f"cannot restore {app}/{unused[0]}",
            why=f"{app} does not use this volume, and would not see its files",
            hint=f"add `{unused[0]}: PATH` to the app's `volumes`, which gives it the volume's present files",
            code="volume.unused",
        )
    return unused if app in view.apps else []


def plan_import(
    view: ClusterView,
    app: str,
    name: str | None,
    *,
    create: bool,
    prefer: NodeId | None,
    size_bytes: int,
    has_owners: bool = False,
) -> BeginOperation:
    """Plan an import, without its upload. Only `create` allows a volume that neither exists nor is in the manifest.

    Args:
        has_owners: The archive is an export of a container's volume.
    """
    record = view.volumes.get(app)
    known = {*specs_of(view, app), *(volume.name for volume in (record.volumes if record else ()))}
    if name is None and not known:
        raise UsageError(f"no volumes of an app {app!r} found", hint="to create one, name it as APP/NAME")
    name = choose_name(app, known, None) if name is None else name
    if not re.fullmatch(NAME, app) or not re.fullmatch(VOLUME_NAME, name):
        why = "use lowercase letters, digits and hyphens: up to 40 for the app, and up to 30 for the volume"
        raise UsageError(f"invalid volume name {f'{app}/{name}'!r}", why=why)
    if name not in known and not create:
        why = f"the app {app} does not name it" if app in view.apps else f"there is no app {app}"
        raise MissingError(f"volume {app}/{name} not found", why=why, hint="to create it, add --create")
    if record is not None:
        require_idle(record)
        require_node(view, record, "import into")
    node = _first_node(view, app, prefer, size_bytes, has_owners) if record is None else record.node
    operation = VolumeOperation(secrets.token_hex(8), OperationKind.IMPORT, node, (name,))
    return BeginOperation(app, 0 if record is None else record.epoch, operation)


def check_import_room(view: ClusterView, sizes: Mapping[str, int]) -> dict[str, NodeId]:
    """Refuse imports that cannot fit, with their sizes by app. Return for each app a node that has the room.

    A node needs twice the size, for the volume and its mirror. The old content stays until the new one is whole.
    """
    nodes = [node for node, member in view.members.items() if member.trusted and is_up(view, node)]
    records = {node: view.facts(node).record for node in nodes}
    free, chosen = {node: each.disk_free_bytes for node, each in records.items() if each is not None}, {}
    for app, size_bytes in sorted(sizes.items(), key=lambda item: -item[1]):
        if (record := view.volumes.get(app)) is not None:
            require_node(view, record, "import into")
        needed, node = 2 * size_bytes + SPARE_BYTES, max(free, key=free.__getitem__, default=NodeId(""))
        if view.main_node is not None and free.get(view.main_node, 0) >= needed:
            node = view.main_node
        node = chosen[app] = record.node if record else node
        if node not in free:
            raise UnavailableError(f"cannot import into the volumes of {app}", why="no node has reported its disk yet")
        if free[node] < needed:
            what = f"cannot import {format_size(size_bytes)} into the volumes of {app}"
            why = f"that needs {format_size(needed)} with the mirror"
            why += f", and {view.name_of(node)} has {format_size(free[node])} free"
            raise ExhaustedError(what, why=why, hint="free some space, or add a node with more", code="limit.room")
        free[node] -= 2 * size_bytes
    return chosen


def _first_node(view: ClusterView, app: str, prefer: NodeId | None, size_bytes: int, has_owners: bool) -> NodeId:
    """Choose the preferred node, one that runs the app, the main node of two, or the one with the fewest volumes.

    Part-time nodes come after all others.
    """
    users = {app, *borrowers_of(view, app)}
    running = {each.node for each in view.assignments.values() if each.app in users}
    held, landscape = Counter(record.node for record in view.volumes.values()), landscape_of(view)
    for each in view.assignments.values():
        if each.app in users:  # its successor takes its place
            landscape.add(each.node, each.app, each.release, -1)
    nodes = sorted(view.members, key=lambda n: (n != view.main_node, held[n], view.name_of(n)))
    nodes.sort(key=lambda n: (n != prefer, n not in running))
    for node in sorted(nodes, key=lambda n: view.members[n].is_part_time):
        if isinstance(choose_target(view, landscape, app, size_bytes, node, has_owners=has_owners), Placed):
            return node
    why = str(choose_target(view, landscape, app, size_bytes, has_owners=has_owners))
    raise RefusedError(f"no node can take the volumes of {app}", why=why, code="volume.no-node")


def plan_removal(view: ClusterView, app: str, name: str | None) -> RemoveVolumes:
    record = record_of(view, app)
    require_idle(record)
    name = choose_name(app, [volume.name for volume in record.volumes], name)
    what = f"cannot delete the volume {app}/{name}"
    for other, names in borrowers_of(view, app).items():
        is_process = (current := view.manifest_of(other, view.apps[other].current)) is not None and current.main_app
        if name in names and not (is_process and view.is_stopped(other)):
            hint = f"first remove {other}, or deploy it without this mount"
            if is_process:
                hint = f"first stop {app} and {other}, remove {app}, or deploy it without this volume"
            raise RefusedError(what, why=f"{other} mounts it", hint=hint, code="volume.in-use")
    if name in specs_of(view, app) and not view.is_stopped(app):
        hint = f"first run `freecloud apps stop {app}`, remove the app, or deploy it without this volume"
        raise RefusedError(what, why="the app uses it", hint=hint, code="volume.in-use")
    releases = {(each.app, each.release) for each in view.assignments.values()}
    for user, release in releases | {(run.app, run.release) for run in view.active_runs()}:
        manifest = view.manifest_of(user, release)
        if manifest is None:
            is_using = user == app
        elif manifest.uses_main_volumes:
            is_using = manifest.volume_app == app and name in specs_of(view, app)
        else:
            is_using = manifest.volume_app == app and name in manifest.volume_names
        if is_using:
            why = "a replica or a job that uses it has not ended yet"
            raise RefusedError(what, why=why, hint="try again when it has", code="volume.in-use")
    return RemoveVolumes(app, record.epoch, (name,))
