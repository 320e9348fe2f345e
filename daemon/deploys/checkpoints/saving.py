"""Takes a checkpoint of an app or a project."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from consensus.ledger.records import Release, ReleaseState
from daemon.apps.images.retention import images_of
from daemon.apps.projects.checkpoints import LEVEL, Checkpoint, Reason, SavedApp
from daemon.apps.projects.ownership import OwnedData, all_groups, owned_data
from daemon.apps.projects.schedule import predecessors
from daemon.base.clock import wall_ms
from daemon.deploys.checkpoints.data import Say, Warnings, cause_of, save_data
from daemon.deploys.checkpoints.history import store_checkpoint
from daemon.deploys.checkpoints.states import present_state, write_state
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.records import read_record
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.serving import why_unhealthy
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FreecloudError
from mesh.levels import GATE
from scheduler.manifest.manifest import Manifest
from scheduler.planning.model import serving_release

GAP_CHARACTERS_MAX = 300


@dataclass(frozen=True, slots=True)
class Saved:
    """The result of `take_checkpoint`. Everything was saved if there are no warnings."""

    checkpoint: Checkpoint | None  # None if no app has ever run, or if it was not stored
    volumes: Mapping[str, int]  # by app, the number of its snapshot; 0 if none was taken
    warnings: dict[str, str]  # by app or project


async def quietly(text: str) -> None:
    """Take the progress of a checkpoint that no client follows."""


async def take_checkpoint(
    services: AppComponents,
    group: str,
    reason: Reason,
    say: Say = quietly,
    *,
    also: Collection[str] = (),
    after: Mapping[str, Collection[str]] | None = None,
    with_data: bool = True,
    only_whole: bool = False,
) -> Saved:
    """Save a group. The caller decides whether a warning stops its change.

    Args:
        also: Further apps whose data is saved, because a deploy will release them.
        after: The apps that each app waits for, directly or not; by default, as at the last deploy.
        only_whole: The caller will stop after a warning. Snapshots then get more time, and no checkpoint is stored
            after a warning, because the next attempt would name it as the one to return to.
    """
    state, warnings = services.ledger.state, Warnings()
    members = all_groups(state).get(group, {})
    checkpoint = replace(await describe_group(services, group, after), reason=reason, has_data=with_data)
    if checkpoint.apps:
        checkpoint = await with_state(services, group, checkpoint, warnings)
    if with_data:
        data = owned_data(state, {*also, *members}, members)
        data = data if checkpoint.apps else OwnedData(data.volumes)
        is_required = only_whole or reason in ("daily", "manual")
        checkpoint = await save_data(services, group, checkpoint, data, say, warnings, is_required=is_required)
    volumes = {app: each.snapshot for app, each in checkpoint.volumes.items()}
    if not checkpoint.apps or (only_whole and warnings):
        return Saved(None, volumes, warnings.by_name())
    try:
        stored = await store_checkpoint(services, group, with_gaps(checkpoint, warnings))
    except FreecloudError as error:
        warnings.add(group, f"cannot store a checkpoint of {group}: {error}")
        return Saved(None, volumes, warnings.by_name())
    await say(f"saved the present state as checkpoint {stored.number}")
    return Saved(stored, volumes, warnings.by_name())


def with_gaps(checkpoint: Checkpoint, warnings: Warnings) -> Checkpoint:
    if not GATE.allows(LEVEL):
        return checkpoint
    return replace(checkpoint, gaps=[text[:GAP_CHARACTERS_MAX] for _, text in warnings])


async def describe_group(
    services: AppComponents, group: str, after: Mapping[str, Collection[str]] | None = None
) -> Checkpoint:
    """Return a checkpoint of the apps that have ever run, still without their state and their data."""
    state, apps, was_healthy = services.ledger.state, {}, True
    members = all_groups(state).get(group, {})
    order = start_order(services, group, members) if after is None else after
    for name in members:
        app = state.apps[name]
        if (release := state.releases.get((name, serving_release(app)))) is None:
            continue
        try:
            variables = app_secrets_of(services).compose_values(name)
        except DamagedError:  # the plan of a restore says that they are missing
            variables = None
        is_running = not state.runs.is_stopped(name)
        before = sorted({*order.get(name, ()), *(server for _, server in members[name].servers if server in members)})
        apps[name] = SavedApp(release.number, release.created_ms, app.replicas, is_running, before, variables)
        was_healthy &= not (is_running and app.state is ReleaseState.ROLLING)
    for name in apps:
        was_healthy &= not await why_unhealthy(services, name, limit_s=0.0)
    return Checkpoint("deploy", wall_ms(), was_healthy, apps, {})


def start_order(services: AppComponents, group: str, members: Mapping[str, Manifest]) -> Mapping[str, Collection[str]]:
    """Return the apps that each app waits for: those of its `depends_on`, or its main app."""
    try:
        after = read_record(services, group).after
    except DamagedError:  # the next deploy warns about it
        after = {}
    return order_of(after, members)


def order_of(after: Mapping[str, Collection[str]], members: Mapping[str, Manifest]) -> Mapping[str, Collection[str]]:
    direct = {app: {*after.get(app, ()), each.main_app} & members.keys() for app, each in members.items()}
    return predecessors({app: sorted(names) for app, names in direct.items()})


async def with_state(services: AppComponents, group: str, checkpoint: Checkpoint, warnings: Warnings) -> Checkpoint:
    """Store the releases and secrets. Without them, a restore needs the releases that the mesh still has."""
    if not GATE.allows(LEVEL):
        return checkpoint
    releases = services.ledger.state.releases
    present = {name: saved for name, saved in checkpoint.apps.items() if (name, saved.release) in releases}
    checkpoint = replace(checkpoint, apps=present)  # an app may have been removed meanwhile
    try:
        state = present_state(services, group, checkpoint)
        object_id = await write_state(services, group, state)
    except FreecloudError as error:
        warnings.add(group, f"cannot save the releases and secrets of {group}: {cause_of(error)}")
        return checkpoint
    apps = {name: pinning(saved, state.apps[name].release) for name, saved in present.items()}
    return replace(checkpoint, apps=apps, state=object_id)


def pinning(saved: SavedApp, release: Release) -> SavedApp:
    """Return an app's entry for a checkpoint whose state has this release."""
    return replace(saved, variables=None, bundle=release.bundle, images=[each.digest for each in images_of(release)])
