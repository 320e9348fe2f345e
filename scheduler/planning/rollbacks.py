"""Decides what an app keeps when it returns to an earlier release, by hand or after a failed rollout. No I/O.

The earlier release's stored manifest is amended before it becomes current, so every reader sees what is in force.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.ledger_entries import AmendRelease, Entry, SetApp
from consensus.ledger.records import App, Assignment, Release, ReleaseState
from mesh.dataclass import dataclass
from mesh.errors import ManifestError, MissingError, RefusedError, UpgradeNeeded
from scheduler.manifest import rollbacks
from scheduler.manifest.found_volumes import volume_obstacle
from scheduler.manifest.manifest import Manifest, decode_manifest, encode_manifest
from scheduler.manifest.privacy import stated_manifest
from scheduler.planning.model import ClusterView, Plan, serving_release
from scheduler.shared_data import check_shared_data
from scheduler.shared_databases import check_binding, check_shared_database

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

CONFLICT = "app.rollback-conflict"


@dataclass(frozen=True, slots=True)
class Restored:
    """The data that a rollback to a checkpoint puts back, which therefore returns to the earlier release's places."""

    volumes: bool = False
    database: bool = False


@dataclass(frozen=True, slots=True)
class Return:
    """An earlier release as it would run now."""

    release: Release
    manifest: Manifest
    kept: list[str]  # the keys of the settings that stay in force

    def amendments(self) -> list[Entry]:
        return [_amend(self.release, self.manifest)] if self.kept else []


def plan_return(
    app: App,
    target: int,
    releases: Mapping[tuple[str, int], Release],
    assignments: Collection[Assignment],
    volumes: AppVolumes | None,
    restored: Restored | None = None,
) -> Return:
    """Combine an earlier release with the access rules and the data that the app has now.

    The data is that of the last stable release, because a database or a volume of one that never became healthy may be
    why it failed. Only its additional volumes stay, once they may have taken over the files of the stable replica.
    """
    release = releases[app.name, target]
    earlier, current = stated_manifest(release), stated_manifest(releases[app.name, app.current])
    stable = releases.get((app.name, serving_release(app))) or releases[app.name, app.current]
    manifest = rollbacks.with_access_of(earlier, current)
    if stable.number != target:
        manifest = with_data_of(manifest, decode_manifest(stable.manifest), restored or Restored())
    is_replaced = not any((each.app, each.release) == (app.name, stable.number) for each in assignments)
    if stable.number != app.current and is_replaced and volumes is not None:
        created = [each for each in current.volumes if volumes.volume(each.name) is not None]
        manifest = rollbacks.with_added_volumes(manifest, current, created)
    kept = rollbacks.kept_keys(earlier, manifest)
    if decode_manifest(stable.manifest).uses_main_volumes and _may_gain_main_volumes(manifest):
        manifest, kept = replace(manifest, uses_main_volumes=True), [*kept, "volumes"]
    return Return(release, rollbacks.with_stored(earlier, manifest), kept)


def _may_gain_main_volumes(manifest: Manifest) -> bool:
    """Check whether a release of a process is from before it had the volumes of its main app, and can have them."""
    if not manifest.main_app or manifest.volume_app or manifest.discards_files:
        return False
    return not volume_obstacle(manifest, manifest.replicas)


def with_data_of(target: Manifest, current: Manifest, restored: Restored) -> Manifest:
    manifest = rollbacks.with_stores_of(target, current)
    if not restored.database:
        manifest = rollbacks.with_database_of(manifest, current)
    if restored.volumes:
        return rollbacks.with_added_volumes(manifest, current, current.volumes)
    return rollbacks.with_volumes_of(manifest, current)


def choose_release(app: App, to: int | None, releases: Mapping[tuple[str, int], Release]) -> int:
    """Return the number of the release to return to: the one named, or else the last stable one."""
    target = app.previous_stable if to is None else to
    if target == app.current:
        hint = "choose another release with --to RELEASE"
        raise RefusedError(f"app {app.name} is already running release {target}", code="app.current", hint=hint)
    if target == 0:
        raise MissingError(f"app {app.name} has no earlier stable release", hint="choose a release with --to RELEASE")
    if (app.name, target) not in releases:
        hint = f"run `freecloud apps releases {app.name}` to see its releases"
        raise MissingError(f"release {target} of app {app.name} not found", hint=hint)
    return target


def check_return(state: LedgerState, planned: Return) -> None:
    """Refuse a release that never ran, whose data is gone or taken, or that cannot have what stays in force."""
    release, manifest = planned.release, planned.manifest
    what = f"cannot roll back {release.app} to release {release.number}"
    is_stored = (release.app, release.number) in state.releases  # a checkpoint may have one that was dropped
    if manifest.release_command and is_stored and release.number not in state.runs.of(release.app).released:
        why = "its release command did not succeed"
        raise RefusedError(what, why=why, hint="deploy that version again", code="app.unreleased")
    check_shared_database(state, manifest)
    check_binding(state, manifest)
    check_shared_data(state, manifest)
    if not planned.kept:
        return
    try:
        rollbacks.check_consistent(planned.manifest, release.manifest_text)
    except ManifestError as error:
        raise RefusedError(
            what,
            why=f"a rollback keeps {', '.join(planned.kept)}, and that release cannot have it: {error.what}",
            hint="deploy that version again",
            code=CONFLICT,
        ) from error


def with_amendments(view: ClusterView, plan: Plan) -> Plan:
    """Put the changes of an app's releases before each entry of a plan that ends a rollout."""
    entries: list[Entry] = []
    for entry in plan.entries:
        entries += _verdict_entries(view, entry) if isinstance(entry, SetApp) else [entry]
    return replace(plan, entries=tuple(entries))


def _verdict_entries(view: ClusterView, verdict: SetApp) -> list[Entry]:
    app, after, entries = view.apps[verdict.app.name], verdict.app, list[Entry]()
    if after.current != app.current:
        assignments, volumes = view.assignments.values(), view.volumes.get(app.name)
        planned = plan_return(app, after.current, view.releases, assignments, volumes)
        entries += planned.amendments()
        if planned.kept:
            after = replace(after, reason=f"{after.reason}; the rollback keeps its {', '.join(planned.kept)}")
    entries += _marks(view.releases[app.name, app.current], has_failed=after.state is ReleaseState.FAILED)
    return [*entries, replace(verdict, app=after)]


def _marks(release: Release, *, has_failed: bool) -> list[Entry]:
    manifest = decode_manifest(release.manifest)
    if manifest.origin.has_failed == has_failed:
        return []
    try:
        return [_amend(release, replace(manifest, origin=replace(manifest.origin, has_failed=has_failed)))]
    except UpgradeNeeded:  # the mark is only displayed, and a release must be able to fail during an upgrade
        return []


def _amend(release: Release, manifest: Manifest) -> AmendRelease:
    return AmendRelease(release.app, release.number, release.created_ms, encode_manifest(manifest))
