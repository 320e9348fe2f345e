"""Finds what exists under an installation's names before its install, and removes the rest after a failure."""

from __future__ import annotations

from collections.abc import Collection

import trio

from consensus.ledger.features.volume_records import for_volumes
from daemon.apps.volumes.requests import plan_removal
from daemon.apps.volumes.warnings import current_view
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.catalog.releases import InstallationReleases
from daemon.deploys.components import AppComponents
from daemon.deploys.removal import remove_app
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.secrets.app_secrets import remove_app_secrets
from mesh.errors import ConflictError, FreecloudError, RefusedError, UnavailableError

CLEANUP_S = 180.0


class PriorState:
    """The volumes, databases and secrets that apps which do not exist yet would inherit."""

    def __init__(self, services: AppComponents, apps: Collection[str]) -> None:
        self._services = services
        self._apps = list(apps)
        state, store = services.ledger.state, app_secrets_of(services)
        self._volumes = {(app, name) for app in apps for name in self._volume_names(app)}
        self._databases = {app for app in apps if self._has_database(app)}
        self._secrets = {app: {name: each.value for name, each in store.read(app).items()} for app in apps}
        self._had_server = state.postgres.server is not None

    def require_no_data(self) -> None:
        """Refuse to start a program on data that the user may have forgotten."""
        found = [f"the volume {app}/{name}" for app, name in sorted(self._volumes)]
        found += [f"the PostgreSQL database {name}" for name in sorted(self._databases)]
        cures = [f"`freecloud volumes rm {app}/{name}`" for app, name in sorted(self._volumes)]
        cures += [f"`freecloud db postgres drop {name}`" for name in sorted(self._databases)]
        if found:
            raise ConflictError(
                f"the name {self._apps[-1]} already has data",
                why=f"there {'are' if found[1:] else 'is'} {' and '.join(found)}",
                hint=f"add --reuse-data, choose another name with --name, or run {' and '.join(cures)}",
                code="catalog.data-exists",
            )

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
            if self._secrets[app]:
                await app_secrets_of(services).update(app, self._secrets[app], deadline=change_deadline(services))
        await services.ledger.read_barrier(deadline=change_deadline(services))
        await self._drop_databases([app for app in apps if app not in self._databases and self._has_database(app)])
        for app in apps:
            for name in self._volume_names(app):
                if (app, name) not in self._volumes:
                    await self._remove_volume(app, name)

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

    async def _remove_volume(self, app: str, name: str) -> None:
        """Delete a volume once the replica that used it has ended."""
        services = self._services
        while app not in services.ledger.state.apps and name in self._volume_names(app):
            if services.is_ending():
                raise UnavailableError("its node is stopping")
            seen = services.change_signal.count
            try:
                removal = for_volumes(plan_removal(current_view(services), app, name))
                await services.ledger.propose(removal, deadline=change_deadline(services))
                await services.ledger.read_barrier(deadline=change_deadline(services))
            except RefusedError as error:
                if error.stable_code != "volume.in-use":
                    raise
                with trio.move_on_after(1.0):
                    await services.change_signal.wait_after(seen)

    def _volume_names(self, app: str) -> list[str]:
        record = self._services.ledger.state.volumes.apps.get(app)
        return [] if record is None else [each.name for each in record.volumes]

    def _has_database(self, name: str) -> bool:
        postgres = self._services.ledger.state.postgres
        return name in postgres.databases or name in postgres.unfinished
