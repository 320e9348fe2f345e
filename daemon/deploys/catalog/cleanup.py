"""Finds what exists under an installation's names before its install, and removes the rest after a failure."""

from __future__ import annotations

from collections.abc import Collection

import trio

from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.catalog.releases import InstallationReleases
from daemon.deploys.components import AppComponents
from daemon.deploys.removal import remove_app
from daemon.deploys.removed.holdings import Holding, Inventory, in_words
from daemon.deploys.removed.inventory import take_inventory
from daemon.deploys.removed.purge import delete_holding
from daemon.deploys.removed.records import delete_removed, write_removed
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.secrets.app_secrets import remove_app_secrets
from mesh.errors import ConflictError, FreecloudError

CLEANUP_S = 180.0

CREATED = ("volume", "set_aside", "tables")
"""The kinds of data that carry an app's name, so that the install has created those that it did not find."""


class PriorState:
    """The data, secrets and settings that apps which do not exist yet would inherit."""

    def __init__(self, services: AppComponents, apps: Collection[str], inventory: Inventory) -> None:
        self._services = services
        self._apps = list(apps)
        self._holdings = {app: inventory.holdings(app) for app in apps}
        self._records = {app: inventory.records.get(app) for app in apps if self._holdings[app]}
        self._databases = {app for app in apps if self._has_database(app)}
        store = app_secrets_of(services)
        self._secrets = {app: {name: each.value for name, each in store.read(app).items()} for app in apps}
        self._had_server = services.ledger.state.postgres.server is not None

    def require_no_data(self) -> None:
        """Refuse to start a program on data that the user may have forgotten."""
        name, holders = self._apps[-1], [app for app in self._apps if self._would_inherit(app)]
        found = [str(each) for app in holders for each in self._holdings[app] if each.kind != "app"]
        found = found or [str(each) for app in holders for each in self._holdings[app]]
        if all(record is not None and record.manifest.project == name for record in self._records.values()):
            holders = [name] if holders else []  # one purge deletes them all
        cures = [f"`freecloud apps purge {app}`" for app in holders]
        for app in sorted(self._databases):
            if (database := str(Holding("postgres", app))) not in found:  # no app was bound to it
                found.append(database)
                cures.append(f"`freecloud db postgres drop {app}`")
        if found:
            raise ConflictError(
                f"the name {name} already has data",
                why=f"there {'are' if found[1:] else 'is'} {in_words(found)}",
                hint=f"add --reuse-data, choose another name with --name, or run {in_words(cures)}",
                code="catalog.data-exists",
            )

    def _would_inherit(self, app: str) -> bool:
        """Check whether a new app would get anything. Set-aside files, as from a failed install, stay apart from it."""
        return self._records.get(app) is not None or any(each.kind != "set_aside" for each in self._holdings[app])

    async def restore(self, releases: InstallationReleases) -> str:
        """Remove what the install has created, also after a cancellation. Return why some of it is left, or ""."""
        if self._services.is_ending():
            return "its node is stopping"
        try:
            with trio.CancelScope(deadline=trio.current_time() + CLEANUP_S, shield=True):
                await self._restore(releases)
                return ""
        except FreecloudError as error:
            return str(error)
        return f"the removal took longer than {CLEANUP_S:g} s"

    async def _restore(self, releases: InstallationReleases) -> None:
        services = self._services
        await services.ledger.read_barrier(deadline=change_deadline(services))
        apps = [app for app in reversed(self._apps) if releases.is_own(app) or app not in services.ledger.state.apps]
        for app in apps:
            if releases.is_own(app):
                await remove_app(services, app)
            else:
                await services.app_databases.close(app, deadline=change_deadline(services))
                await remove_app_secrets(services.ledger, app, deadline=change_deadline(services))
            await self._restore_keys(app)
        await services.ledger.read_barrier(deadline=change_deadline(services))
        await self._drop_databases([app for app in apps if app not in self._databases and self._has_database(app)])
        inventory = await take_inventory(services)
        for app in apps:
            known = {(each.kind, each.name) for each in self._holdings[app]}
            for holding in inventory.holdings(app):
                if holding.kind in CREATED and (holding.kind, holding.name) not in known:
                    await delete_holding(services, inventory, app, holding)

    async def _restore_keys(self, app: str) -> None:
        """Put back the secrets and answers that fit the data, in place of those of the failed install."""
        services = self._services
        if (record := self._records.get(app)) is not None:
            await write_removed(services, record)
        else:
            await delete_removed(services, app)
        if self._secrets[app]:
            await app_secrets_of(services).update(app, self._secrets[app], deadline=change_deadline(services))

    async def _drop_databases(self, names: list[str]) -> None:
        if not names:
            return
        from daemon.postgres.databases import drop_database
        from daemon.postgres.recovery import destroy_server

        services = self._services
        for name in names:
            await drop_database(services.postgres.node, services.instances, name)
        await services.ledger.read_barrier(deadline=change_deadline(services))
        postgres = services.ledger.state.postgres
        if not self._had_server and postgres.server is not None and not postgres.databases and not postgres.unfinished:
            await destroy_server(services.postgres.node)

    def _has_database(self, name: str) -> bool:
        postgres = self._services.ledger.state.postgres
        return name in postgres.databases or name in postgres.unfinished
