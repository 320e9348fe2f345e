"""Finds the apps that mount other apps' volumes, and checks a new release against them. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

from mesh.errors import MissingError, RefusedError
from mesh.levels import GATE
from scheduler.manifest.manifest import Manifest
from scheduler.planning.filters import PlacementRequest, constraints, draining, empty_room, refusal, removed
from scheduler.planning.model import ClusterView, serving_release

UNTRUSTED_VOLUMES_LEVEL = 31
"""A leader below this feature level would place an app with volumes and `untrusted` on an untrusted node."""

Borrowers = Mapping[str, Mapping[str, frozenset[str]]]
"""For each app whose volumes others mount: those apps, each with the names of the volumes."""


def borrowers_in(view: ClusterView) -> Borrowers:
    """Collect the `mounts` of all current releases, and of those that still serve. A process mounts all volumes."""
    found: dict[str, dict[str, frozenset[str]]] = {}
    for name in sorted(view.apps):
        for manifest in _manifests(view, name):
            if manifest.volume_app not in ("", name):
                apps = found.setdefault(manifest.volume_app, {})
                stating = _manifests(view, manifest.main_app) if manifest.uses_main_volumes else [manifest]
                apps[name] = apps.get(name, frozenset()).union(*(each.volume_names for each in stating))
    return found


def borrowers_of(view: ClusterView, owner: str) -> Mapping[str, frozenset[str]]:
    return borrowers_in(view).get(owner, {})


def running_users(view: ClusterView, owner: str) -> list[str]:
    """Return the apps that have or mount an app's volumes and are not stopped, the owner first."""
    names = [owner] * any(each.volumes for each in _manifests(view, owner)) + [*borrowers_of(view, owner)]
    return [name for name in names if not view.is_stopped(name)]


def check_sharing(view: ClusterView, manifest: Manifest) -> None:
    """Refuse a release that would share volumes with a process app, or with an app of another project."""
    if manifest.uses_main_volumes:
        _check_one_replica(manifest)
    elif manifest.volume_app not in ("", manifest.name):
        owner = _current(view, manifest.volume_app)
        if owner is not None and (why := _obstacle(owner, manifest)):
            raise RefusedError(
                f"{manifest.name} cannot mount the volumes of {owner.name}",
                why=why,
                hint="only containers of one project share volumes",
                code="volume.not-shared",
            )
    for name in borrowers_of(view, manifest.name):
        borrower = _current(view, name)
        if borrower is not None and borrower.volume_app == manifest.name and (why := _obstacle(manifest, borrower)):
            raise RefusedError(
                f"{name} could no longer mount the volumes of {manifest.name}",
                why=why,
                hint=f"first remove {name}, or deploy it without `mounts`",
                code="volume.not-shared",
            )


def _check_one_replica(process: Manifest) -> None:
    if max(process.replicas, process.autoscale.max if process.autoscale else 0) > 1:
        raise RefusedError(
            f"{process.name} cannot have more than one replica",
            why=f"it uses the volumes of {process.main_app}",
            hint=f"`freecloud apps set {process.name} 'volumes={{}}'` runs it without them",
            code="volume.not-shared",
        )


def _obstacle(owner: Manifest, borrower: Manifest) -> str:
    if borrower.uses_main_volumes:
        return ""
    assert borrower.container is not None
    if owner.container is None:
        return f"{owner.name} is not a container"
    projects = [
        f"the project {each.project}" if each.project else "no project"
        for each in (owner.container, borrower.container)
    ]
    if projects[0] != projects[1]:
        return f"{owner.name} belongs to {projects[0]}, and {borrower.name} to {projects[1]}"
    return ""


def check_trusted_node(view: ClusterView, manifest: Manifest) -> None:
    """Refuse the first volumes of an app with `untrusted`, unless a trusted node that is always on can run it."""
    if not manifest.volumes or not (manifest.untrusted or manifest.hosted):
        return
    from scheduler.manifest.detected_volumes import unkept_data

    paths, elsewhere = [each.path for each in manifest.volumes], "or move it to a database or a bucket"
    if not GATE.allows(UNTRUSTED_VOLUMES_LEVEL):
        why = "until every trusted node is upgraded, an app with volumes cannot set `untrusted`"
        raise unkept_data(manifest.name, paths, why, f"finish the upgrade, remove `untrusted`, {elsewhere}")
    if manifest.name in view.volumes:
        return
    wish = PlacementRequest(manifest.name, 0, "", manifest)
    for member in view.members.values():
        room = empty_room(view, member)
        takes_apps = member.is_always_on and room.facts.record is not None and room.record.takes_apps
        if takes_apps and refusal(room, wish, (removed, draining, constraints)) is None:
            return
    why = "volumes are only on trusted nodes, and none that is always on runs apps and meets its `constraints`"
    raise unkept_data(manifest.name, paths, why, f"add such a node, remove `untrusted` and `constraints`, {elsewhere}")


def missing_mounts(view: ClusterView, manifest: Manifest) -> list[str]:
    """Return the mounted volumes of another app that neither exist nor are in that app's manifest, as APP/NAME."""
    if (owner := manifest.volume_app) in ("", manifest.name):
        return []
    record, declared = view.volumes.get(owner), _current(view, owner)
    known = {each.name for each in record.volumes} if record else set()
    known |= {each.name for each in declared.volumes} if declared else set()
    return [f"{owner}/{name}" for name in sorted(manifest.volume_names - known)]


def require_mounts(view: ClusterView, manifest: Manifest) -> None:
    """Refuse a release that mounts an unknown volume, because its first run would create an empty one."""
    if missing := missing_mounts(view, manifest):
        owner = manifest.volume_app
        raise MissingError(
            f"{manifest.name} cannot mount the volume {missing[0]}",
            why=f"{owner} has no such volume" if owner in view.apps else f"there is no app {owner}",
            hint=f"first deploy {owner} with it in `volumes`, or see `freecloud volumes list`",
        )


def _current(view: ClusterView, name: str) -> Manifest | None:
    return view.manifest_of(name, view.apps[name].current) if name in view.apps else None


def _manifests(view: ClusterView, name: str) -> list[Manifest]:
    app = view.apps.get(name)
    found = () if app is None else (view.manifest_of(name, each) for each in {app.current, serving_release(app)})
    return [each for each in found if each is not None]
