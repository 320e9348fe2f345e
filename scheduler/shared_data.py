"""Finds the data that a release would newly share with other apps, and refuses it unless the owner has asked. No I/O.

`shares_data_with` asks for it. So does a key that names the other app, such as `database: shop` or `redis: cache`,
unless a copy of an app has merely inherited a name that stood for the original's own data.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

from mesh.errors import RefusedError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Manifest, process_app
from scheduler.manifest.servers import SERVERS
from scheduler.shared_databases import manifests_in_use

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

SHARES_DATA = "app.shares-data"


class Kind(Enum):
    BUCKET = "the bucket"
    ENGINE = "the database"
    FOLDER = "the folder"
    DATABASE = "the database of"
    SERVER = "the server"
    VOLUMES = "the volumes of"
    SERVICE = "the service"


class Data(NamedTuple):
    """A place to which several apps could write."""

    kind: Kind
    name: str
    key: str  # of app.yaml

    def __str__(self) -> str:
        return f"{self.kind.value} {self.name}"


def check_shared_data(state: LedgerState, manifest: Manifest) -> None:
    """Raise RefusedError if a release would get another app's data, and nothing says that this is wanted."""
    for data, users in _newly_shared(state, manifest).items():
        if _is_asked_for(state, manifest, data, users):
            continue
        names = sorted({each.main_app or each.name for each in users})
        raise RefusedError(
            f"{manifest.name} cannot use {data}",
            why=f"it is used by {', '.join(names)}, whose data {manifest.name} could change or delete",
            hint=f"{_own_data_hint(manifest, data)}, or share it with `shares_data_with: [{names[0]}]`",
            code=SHARES_DATA,
        )


def sharing_notices(state: LedgerState, manifest: Manifest) -> list[str]:
    """Name the data that a release begins to share, and the apps that use it."""
    notices = []
    for data, users in _newly_shared(state, manifest).items():
        names = sorted({each.main_app or each.name for each in users})
        notices.append(f"{manifest.name} shares {data} with {', '.join(names)}")
    return notices


def _newly_shared(state: LedgerState, manifest: Manifest) -> dict[Data, list[Manifest]]:
    """Return the data that other apps use and that this app's project does not use yet, with those apps."""
    wanted = _data_of(state, manifest)
    if manifest.main_app:  # the rest is inherited, and was checked with the main app
        wanted = [data for data in wanted if data.key in dict(manifest.stored)]
    if not wanted:
        return {}
    users: dict[Data, list[Manifest]] = {}
    for app in state.apps.values():
        for other in manifests_in_use(state, app):
            for data in _data_of(state, other):
                users.setdefault(data, []).append(other)
    shared = {data: users[data] for data in wanted if data in users}
    return {data: others for data, others in shared.items() if not any(_is_kin(manifest, each) for each in others)}


def _data_of(state: LedgerState, manifest: Manifest) -> list[Data]:
    found = []
    if manifest.bucket:
        found.append(Data(Kind.BUCKET, manifest.bucket, "bucket"))
    if manifest.engine:
        found.append(Data(Kind.ENGINE, manifest.engine, "database"))
    elif manifest.database_app:
        found.append(Data(Kind.DATABASE, manifest.database_app, "database"))
    if manifest.volume_app:
        found.append(Data(Kind.VOLUMES, manifest.volume_app, "mounts"))
    written = [each.source for each in manifest.folders if not each.read_only]
    found += [Data(Kind.FOLDER, f"{manifest.node}:{source}", "folders") for source in written]
    found += [Data(Kind.SERVER, app, key) for key, app in manifest.servers]
    for _, app in manifest.network.uses:
        if app in state.volumes.apps and app not in dict(manifest.servers).values():
            found.append(Data(Kind.SERVICE, app, "uses"))
    return found


def _is_kin(manifest: Manifest, other: Manifest) -> bool:
    """Return whether two releases belong to one app, or to one project."""
    if other.name in (manifest.name, *(process_app(manifest.name, name) for name, _ in manifest.processes)):
        return True
    return bool(manifest.project) and manifest.project == other.project


def _is_asked_for(state: LedgerState, manifest: Manifest, data: Data, users: list[Manifest]) -> bool:
    for other in users:
        if {other.name, other.project} & set(manifest.shares_data_with):
            return True
        if {manifest.name, manifest.project} & set(other.shares_data_with):
            return True
    match data.kind:
        case Kind.BUCKET | Kind.ENGINE:
            return any(_share_a_database(state, manifest, other) for other in users)
        case Kind.FOLDER:  # different programs share a folder by design, and a stored setting was typed for this app
            return "folders" in dict(manifest.stored) or not any(_is_copy(manifest, other) for other in users)
        case Kind.SERVER:  # two long names can give the same server for `true`
            owners = {each.name for each in (manifest, *users) if process_app(each.name, data.key) == data.name}
            return manifest.name not in owners or len(owners) == 1
        case Kind.DATABASE if data.name == manifest.name:
            return True
    return not any(_is_copy(manifest, other) and _names_own_data(state, other, data) for other in users)


def _share_a_database(state: LedgerState, manifest: Manifest, other: Manifest) -> bool:
    """Return whether one of two apps names the other in `database`, as a separate worker does."""
    own = manifests_in_use(state, state.apps[manifest.name]) if manifest.name in state.apps else []
    return other.database_app == manifest.name or any(each.database_app == other.name for each in (manifest, *own))


def _is_copy(manifest: Manifest, other: Manifest) -> bool:
    return _program(manifest) == _program(other)


def _program(manifest: Manifest) -> tuple[object, ...]:
    """Return what a release runs, without the version."""
    if manifest.container is None:
        return (manifest.command,)
    folder, _, last = manifest.container.image.partition("@")[0].rpartition("/")
    return manifest.command, folder, last.partition(":")[0], manifest.container.entrypoint


def _names_own_data(state: LedgerState, other: Manifest, data: Data) -> bool:
    """Return whether an app's app.yaml names the app itself as the holder of this data, or a service of its project."""
    if data.name == other.name:
        release = state.releases[other.name, state.apps[other.name].current]
        return AppYaml(release.manifest_text).settings.get(data.key) == other.name
    if other.container is None or not other.container.project or data.name not in state.apps:
        return False
    return any(each.project == other.project for each in manifests_in_use(state, state.apps[data.name]))


def _own_data_hint(manifest: Manifest, data: Data) -> str:
    match data.kind:
        case Kind.BUCKET:
            return f"give it its own with `bucket: {manifest.name}-files`"
        case Kind.ENGINE:
            return "give it its own with `database: {engine: postgres}` or another attached database"
        case Kind.DATABASE:
            return "give it its own with `database: true`"
        case Kind.SERVER:
            return f"give it its own {SERVERS[data.key].title} with `{data.key}: OTHER_NAME`"
    return f"name its own in `{data.key}`"
