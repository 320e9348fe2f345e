"""Keeps a caller without the scope `data` from reaching data through an app that it deploys.

An app keeps the access that it or its project has been given, and may get whatever the deploy creates for it.
"""

from __future__ import annotations

from collections.abc import Iterator

from daemon.apps.projects.members import current_manifests
from daemon.deploys.components import AppComponents
from daemon.deploys.removed import PREFIX
from daemon.deploys.removed.inventory import find_removed, take_inventory
from daemon.deploys.removed.tables import read_granted
from daemon.deploys.steps.app_limits import given_access, some_of
from daemon.files.s3.management import has_bucket
from daemon.sql.replica_secrets import role_of
from daemon.web.auth import Principal
from mesh.errors import RefusedError
from scheduler.manifest.access import Reach, access_of, data_reach
from scheduler.manifest.manifest import DATABASE, Manifest, bucket_secret, decode_manifest


async def check_data_scope(
    services: AppComponents,
    principal: Principal,
    manifest: Manifest,
    *,
    main: Manifest | None = None,
    is_compose: bool = False,
) -> None:
    """Raise RefusedError if a release would reach data that is not its app's, and the caller lacks the scope `data`.

    Args:
        main: For a process, the checked release of its main app.
        is_compose: It is a service of a compose project that is deployed as a whole.
    """
    if "data" in principal.scopes:
        return
    release = _Release(services, principal, manifest, is_compose=is_compose)
    given = set() if main is None else access_of(main)
    given = given.union(*(given_access(services, app) for app in release.kin))
    added = {each.text for each in data_reach(manifest) if each.text not in given and not await release.owns(each)}
    added |= {*release.adopted(), *await _inherited(services, manifest.name), *await _granted(services, manifest)}
    if added:
        raise RefusedError(
            f"permission denied for {principal.name}",
            why=f"giving {manifest.name} {some_of(added)} requires the scope 'data'",
            hint="deploy it once as the node's owner, or with a token that has the scopes deploy and data",
            code="scope",
        )


async def _inherited(services: AppComponents, name: str) -> list[str]:
    """Name the data that a new app would get because of its name."""
    state = services.ledger.state
    if name in state.apps:
        return []
    await find_removed(services, name)  # this waits for data that a replica's end may still leave
    holdings = (await take_inventory(services)).holdings(name)
    if PREFIX + name not in state.secrets and DATABASE + name in state.secrets:
        # A removal deletes that password, so an unfinished first deploy has created this database.
        holdings = [each for each in holdings if each.kind != "postgres"]
    return [f"{each} (kept under that name)" for each in holdings]


async def _granted(services: AppComponents, manifest: Manifest) -> list[str]:
    """Name the rights that an app would get with its SQL role, which outlives an earlier app of that name."""
    state, name = services.ledger.state, manifest.name
    if manifest.database_app != name or (name in state.apps and DATABASE + name in state.secrets):
        return []
    own = state.postgres.database_of(name)  # `_inherited` decides about that one
    rights = await read_granted(services.instances, name, "" if own is None else own.name)
    return [f"{each} (granted to {role_of(name)})" for each in rights]


class _Release:
    """Tells a release's own data from that of others."""

    def __init__(self, services: AppComponents, principal: Principal, manifest: Manifest, *, is_compose: bool) -> None:
        self._services, self._principal, self._manifest = services, principal, manifest
        self._state = services.ledger.state
        apps, project = current_manifests(self._state), manifest.project
        self._members = {name for name, each in apps.items() if project and each.project == project}
        # An app.yaml can name any compose project, so that alone does not make its app a member.
        is_grouped = bool(manifest.processes or manifest.main_app or manifest.installation)
        self._is_member = is_compose or is_grouped or manifest.name in self._members
        self.kin = {manifest.name, manifest.main_app} & apps.keys()
        """The existing apps that count as this one."""
        if self._is_member:
            self.kin |= self._members
        self._others = {name: each for name, each in apps.items() if name not in self.kin}

    def adopted(self) -> Iterator[str]:
        """Name the existing project or database that the app would take without naming its data."""
        manifest = self._manifest
        if self._members and not self._is_member:
            yield f"a place in the project {manifest.project}"
        database = self._state.postgres.databases.get(manifest.name)
        if manifest.wants_postgres and database is not None and not database.app:
            yield f"the existing database {database.name}"

    async def owns(self, reach: Reach) -> bool:
        match reach.kind:
            case "app":
                return self._owns_app(reach.name)
            case "database":
                database = self._state.postgres.databases.get(reach.name)
                return database is not None and database.app in {self._manifest.name, *self.kin}
            case "bucket":
                has_key = bucket_secret(self._manifest.name, reach.name) in self._state.secrets
                return has_key or not await has_bucket(self._services.files, reach.name)
            case "network":
                return not any(_is_on_network(each, reach.name) for each in self._others.values())
            case "folder":
                return False

    def _owns_app(self, name: str) -> bool:
        manifest, state = self._manifest, self._state
        if name in (manifest.name, manifest.main_app, *self.kin):
            return True
        if name in dict(manifest.servers).values():
            return name not in state.apps or self._is_new_server(name)  # its install is checked like any deploy
        if name in state.apps or name in state.volumes.apps or PREFIX + name in state.secrets:
            return False
        return bool(manifest.project) and (name == manifest.project or name.startswith(f"{manifest.project}-"))

    def _is_new_server(self, name: str) -> bool:
        """Check for a server that this caller's unfinished first deploy of the app has installed."""
        releases = [each for each in self._state.releases.values() if each.app == name]
        makers = {decode_manifest(each.manifest).origin.deployed_by for each in releases}
        reached = {each.name for other in self._others.values() for each in data_reach(other) if each.kind == "app"}
        return makers == {self._principal.full_name} and name not in reached


def _is_on_network(manifest: Manifest, network: str) -> bool:
    """Check whether an app is on a shared network, or joins it with its next deploy because it is its project's."""
    if (container := manifest.container) is None:
        return False
    is_of_project = bool(container.project) and network.startswith(f"{container.project}_")
    return is_of_project or network in dict(container.networks)
