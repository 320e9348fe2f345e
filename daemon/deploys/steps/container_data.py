"""Starts a container's new volumes with the files that it has at their paths, or refuses to leave those behind."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import trio

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release
from daemon.apps.volumes.messages import KEEP_LAYER, KeepLayer, LayerFiles
from daemon.apps.volumes.written_data import ANSWER_S, KEEP_S
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import observed
from daemon.cluster.remote_errors import by_name
from daemon.deploys.caller import Caller
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.consent import DETACHES_DATA
from daemon.deploys.steps.rollouts import deploy_line
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from mesh.errors import FreecloudError, RefusedError, UnavailableError, UpgradeNeeded
from mesh.names import NodeId
from scheduler.agent.kept.layers import is_disposable
from scheduler.agent.kept.model import KEEP_DAYS
from scheduler.manifest.container_spec import SharedMount
from scheduler.manifest.image_volumes import unkept_paths, volume_name
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.planning.scaling import replicas_after


async def keep_container_data(
    services: AppComponents, caller: Caller, manifest: Manifest, base: Release | None, emit: Emit[DeployLine]
) -> list[str]:
    """Carry an app's files into the new volumes of its next release, which has its images. Return warnings.

    Args:
        base: The app's current release, which this may change.

    Raises:
        RefusedError: The release would hide data, or cannot keep a `VOLUME`, and the owner has not agreed to that.
    """
    state = services.ledger.state
    assert manifest.container is not None
    app, config = manifest.name, await services.images.store.config(manifest.container.images[0].digest)
    unkept, obstacle = unkept_paths(manifest, config.volumes, replicas_after(state.apps.get(app), manifest))
    if base is None:
        if not manifest.container.project:  # a compose file's plan names them
            _check_unkept(caller, manifest, [path for path in unkept if not is_disposable(f"{path[1:]}/-")], obstacle)
        return []
    before = decode_manifest(base.manifest)
    mounts = new_mounts(state, before, manifest)
    if before.container is None or not (mounts or unkept):
        return []
    found, failures = await _look(services, app, [*(each.path for each in mounts), *unkept])
    containers = list(failures)
    for node, files in found.items():
        containers += [node] * files.containers
    with_data = {path for each in found.values() for path in each.with_data}
    _check_unkept(caller, manifest, [path for path in unkept if path in with_data], obstacle)
    obstacles = {each.path: carrying_obstacle(state, before, manifest, each, containers) for each in mounts}
    hidden = _unchecked(app, mounts, failures.values())
    for path in sorted(with_data):
        if why := obstacles.get(path):
            hidden.append(f"{app} has written data in {path}, and {why}")
    if hidden and not before.discards_files and not caller.may_detach_data:
        why = "; ".join([*hidden, f"the files of its containers would be set aside for only {KEEP_DAYS} days"])
        hint = "consent with --detach-data (API: detach_data); `freecloud volumes list` then shows the set-aside files"
        raise RefusedError("the release would leave data behind", why=why, hint=hint, code=DETACHES_DATA)
    for node, files in found.items():
        # A container's logs alone do not decide what a volume that others share starts with.
        written = [each for each in mounts if each.path in (files.changed if each.app == app else files.with_data)]
        if carried := [each for each in written if not obstacles[each.path]]:
            await _carry(services, manifest, node, carried, emit)
    warnings = [f"warning: cannot check which files {app} has written: {each.what}" for each in failures.values()]
    return warnings + [f"warning: no volume keeps the image's VOLUME {path}, because {obstacle}" for path in unkept]


def new_mounts(state: LedgerState, before: Manifest, after: Manifest) -> list[SharedMount]:
    """Return the mounts of a release's volumes, apart from those that the app has already."""
    present = {(each.path, each.app, each.volume) for each in _mounts(before) if _exists(state, each)}
    return [each for each in _mounts(after) if (each.path, each.app, each.volume) not in present]


def carrying_obstacle(
    state: LedgerState, before: Manifest, after: Manifest, mount: SharedMount, containers: Sequence[NodeId]
) -> str:
    """Say why a mount cannot start with the files that the app has at its path, or return "".

    Args:
        containers: The node of each of the app's containers.
    """
    volume, record = f"{mount.app}/{mount.volume}", state.volumes.apps.get(mount.app)
    if _exists(state, mount):
        return f"the volume {volume} exists already, and would hide it"
    if mount.app == after.name:
        main = next(each.path for each in after.volumes if each.name == mount.volume)
    else:
        main = next(each.path for each in _mounts(after) if each.volume == mount.volume)
    if mount.path != main:
        return f"that is only a further mount of the volume {volume}"
    if before.volume_app not in ("", mount.app):
        return f"it cannot get the volume {volume} while it has those of {before.volume_app}"
    if len(containers) > 1:
        return f"the volume {volume} cannot start with the files of {len(containers)} replicas"
    if record is not None and containers and record.node != containers[0]:
        move = f"`freecloud volumes move {mount.app} {state.members[containers[0]].name}`"
        return f"the volumes of {mount.app} are on another node; {move} lets the new one start with it"
    return ""


def _mounts(manifest: Manifest) -> list[SharedMount]:
    if manifest.container is None:
        return []
    own = [SharedMount(each.path, manifest.name, each.name) for each in manifest.volumes if each.path]
    return [*own, *manifest.container.mounts]


def _exists(state: LedgerState, mount: SharedMount) -> bool:
    record = state.volumes.apps.get(mount.app)
    return record is not None and record.volume(mount.volume) is not None


def _check_unkept(caller: Caller, manifest: Manifest, paths: Sequence[str], obstacle: str) -> None:
    if paths and not caller.may_detach_data:
        raise RefusedError(
            f"cannot keep the data of {manifest.name} in {', '.join(paths)}",
            why=f"its image declares a VOLUME there, and {obstacle}",
            hint="to keep it, run one replica with a volume at that path; if the files may go, set `volumes: {}`, "
            "or add --detach-data (API: detach_data) for this release",
            code="app.local-data",
        )


def _nodes_with_files(services: AppComponents, app: str) -> list[NodeId]:
    """Return the nodes that run a replica of the app, or keep the folder of a stopped one."""
    state = services.ledger.state
    assigned = {each.node for each in state.assignments.values() if each.app == app}
    nodes = set(assigned)
    for node, member in state.active_members().items():
        seen = observed(services, node)
        if not member.trusted or seen.record is None or (assigned and seen.state != "alive"):
            continue  # a replica elsewhere has taken the place of one that this node had
        kept = [each for each in seen.record.kept_folders if not each.is_spent]
        if app in {each.app for each in kept} | {each.app for each in seen.record.replicas}:
            nodes.add(node)
    return sorted(nodes)


async def _look(
    services: AppComponents, app: str, paths: Sequence[str]
) -> tuple[Mapping[NodeId, LayerFiles], Mapping[NodeId, FreecloudError]]:
    """Return what the app has written at these paths on each node, and the errors of the nodes that cannot say."""
    found, failures = {}, dict[NodeId, FreecloudError]()
    for node in _nodes_with_files(services, app):
        try:
            found[node] = await _ask(services, node, KeepLayer(app, tuple(paths)))
        except UpgradeNeeded as error:
            failures[node] = error
        except FreecloudError as error:
            name, cause = services.ledger.state.members[node].name, by_name(services, error)
            failures[node] = UnavailableError(f"{name} cannot read its files: {cause.what}")
    return found, failures


def _unchecked(app: str, mounts: Sequence[SharedMount], failures: Iterable[FreecloudError]) -> list[str]:
    """Describe the data that may be hidden. During an upgrade, a volume that nobody asked for stops no deploy."""
    sentences = []
    for error in failures:
        is_upgrade = isinstance(error, UpgradeNeeded)
        if paths := [each.path for each in mounts if not is_upgrade or each.volume != volume_name(each.path)]:
            why = "it cannot be copied until every node is upgraded" if is_upgrade else error.what
            sentences.append(f"{app} may have written data in {', '.join(paths)}, and {why}")
    return sentences


async def _carry(
    services: AppComponents, manifest: Manifest, node: NodeId, mounts: Sequence[SharedMount], emit: Emit[DeployLine]
) -> None:
    from daemon.apps.volumes.layer_keeper import describe

    app, text = manifest.name, "keeping the files that the app has written"
    wanted = tuple(each for each in manifest.volumes if SharedMount(each.path, app, each.name) in mounts)
    request = KeepLayer(app, wanted=wanted, mounts=tuple(each for each in mounts if each.app != app))
    await emit(deploy_line(app, None, text))
    try:
        await _ask(services, node, request)
    except FreecloudError as error:
        raise by_name(services, error) from error
    await services.ledger.read_barrier(deadline=deadline_in(ANSWER_S))
    await emit(deploy_line(app, None, text, output=[describe(app, each) for each in mounts]))


async def _ask(services: AppComponents, node: NodeId, request: KeepLayer) -> LayerFiles:
    result = LayerFiles()
    with trio.move_on_after(ANSWER_S) as silence:
        async with services.peers.stream(node, KEEP_LAYER, request, deadline=deadline_in(KEEP_S)) as answers:
            async for result in answers:  # noqa: B007 - the last one counts
                silence.deadline = deadline_in(KEEP_S)
    if silence.cancelled_caught:
        raise UnavailableError(f"node {services.ledger.state.members[node].name} does not answer")
    return result
