"""Decides which apps share their checkpoints, and which data those checkpoints save and may restore. No I/O.

The apps of a project form one group, which has the project's name. Any other app forms a group by itself. A Redis,
MongoDB or MySQL that only one group uses belongs to it too.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import field

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.projects.members import current_manifests
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import Manifest
from scheduler.shared_databases import BUILT_IN, apps_on_database, database_name, databases_in_use


@dataclass(frozen=True, slots=True)
class OwnedData:
    """The data of a group."""

    volumes: Collection[str] = ()  # the apps that have some
    databases: Mapping[str, str] = field(default_factory=dict)  # on the managed PostgreSQL server, each with an app
    tables: Collection[str] = ()  # the apps that have a schema in the built-in engine
    buckets: Mapping[str, str] = field(default_factory=dict)  # each with an app

    def __bool__(self) -> bool:
        return bool(self.volumes or self.databases or self.tables or self.buckets)


def group_name(manifest: Manifest) -> str:
    return manifest.project or manifest.name


def all_groups(state: LedgerState) -> dict[str, dict[str, Manifest]]:
    """Return the manifests of each group's apps. A server that belongs to a group also has one of its own."""
    return groups_among(current_manifests(state))


def groups_among(manifests: Mapping[str, Manifest]) -> dict[str, dict[str, Manifest]]:
    groups: dict[str, dict[str, Manifest]] = {}
    users: dict[str, set[str]] = {}
    for name, manifest in manifests.items():
        groups.setdefault(group_name(manifest), {})[name] = manifest
        for _, used in manifest.network.uses:
            users.setdefault(used, set()).add(group_name(manifest))
    for manifest in manifests.values():
        for _, server in manifest.servers:
            if server in manifests and users.get(server) == {group_name(manifest)}:
                groups[group_name(manifest)][server] = manifests[server]
    return groups


def outermost_groups(state: LedgerState) -> dict[str, dict[str, Manifest]]:
    """Return the groups that no other group contains."""
    return outermost(all_groups(state))


def outermost(groups: Mapping[str, dict[str, Manifest]]) -> dict[str, dict[str, Manifest]]:
    inner = {
        group_name(each) for name, members in groups.items() for each in members.values() if group_name(each) != name
    }
    return {name: members for name, members in groups.items() if name not in inner}


def owned_data(state: LedgerState, apps: Collection[str], manifests: Mapping[str, Manifest]) -> OwnedData:
    """List the data of these apps. Those that exist have a manifest."""
    owners = {*apps, *(each.volume_app for each in manifests.values() if each.volume_app not in state.apps)}
    tables = [app for app, each in manifests.items() if each.has_database and database_name(state, each) == BUILT_IN]
    return OwnedData(
        volumes=sorted(owners & state.volumes.apps.keys()),
        databases=project_databases(state, apps),
        tables=sorted(tables),
        buckets={each.bucket: app for app, each in sorted(manifests.items(), reverse=True) if each.bucket},
    )


def project_databases(state: LedgerState, apps: Collection[str]) -> dict[str, str]:
    """Map each PostgreSQL database that these apps own or use to one of them. Those of other apps are left out."""
    found = {}
    for name, database in sorted(state.postgres.databases.items()):
        users = [app for app in apps if name in databases_in_use(state, app)]
        if database.app in apps:
            found[name] = database.app
        elif users and database.app not in state.apps:
            found[name] = min(users)
    return found


def outside_users(state: LedgerState, name: str, members: Collection[str]) -> list[str]:
    """List the apps that own or use a PostgreSQL database, and are not among a group's members."""
    users = {*apps_on_database(state, name), state.postgres.databases[name].app}
    return sorted(app for app in users if app in state.apps and app not in members)
