"""Lists the data that a removed app still holds, and the other apps that use each part of it. No I/O.

An app that an earlier version removed has no record. Its volumes and its database are found by its name.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.projects.members import current_manifests
from daemon.deploys.removed.records import RemovedApp, keyed_buckets
from daemon.deploys.removed.tables import AppTables
from daemon.documents.removed_apps import DataKind
from daemon.sql.replica_secrets import role_of
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import ENGINE
from scheduler.shared_databases import apps_on_database

TITLES: Mapping[DataKind, str] = {
    "volume": "the volume",
    "set_aside": "the set-aside files of",
    "postgres": "the PostgreSQL database",
    "tables": "the tables in schema",
    "bucket": "the bucket",
    "server": "the server",
    "attached": "its tables in the attached database",
    "folder": "the shared folder",
    "app": "its part of the data of",
}

KEPT_STORE = "store."
"""With its id, the name of a kept store among the set-aside files. No volume's name has a dot."""

EXTERNAL: Collection[DataKind] = ("attached", "folder", "app")
"""The kinds of data that belong to another server or app, and are never deleted with a removed app."""


@dataclass(frozen=True, slots=True)
class Holding:
    """One part of an app's data."""

    kind: DataKind
    name: str
    users: frozenset[str] = frozenset()  # the other apps and the access keys that use it

    def __str__(self) -> str:
        return f"{TITLES[self.kind]} {self.name}"

    def is_deletable(self, along_with: Collection[str]) -> bool:
        """Check whether a purge of these apps deletes it."""
        return self.kind not in EXTERNAL and self.users <= set(along_with)


class Inventory:
    """The data of a mesh's apps at one moment.

    Args:
        records: By name, those of removed apps, and of apps whose removal is previewed.
        tables: By app, its tables in the built-in engine.
        filled_buckets: The buckets that have files, each with the users' access keys that name it.
    """

    def __init__(
        self,
        state: LedgerState,
        records: Mapping[str, RemovedApp],
        tables: Mapping[str, AppTables],
        filled_buckets: Mapping[str, Collection[str]],
    ) -> None:
        self._state = state
        self.records = records
        self.tables = tables
        self._filled_buckets = filled_buckets
        self._running = {name: each for name, each in current_manifests(state).items() if name not in records}
        self._manifests = self._running | {name: record.manifest for name, record in records.items()}

    def removed_apps(self) -> list[str]:
        """List the apps that do not exist, and hold data."""
        state = self._state
        names = {*self.records, *state.volumes.apps}
        names |= {each.app for each in state.volumes.leftovers if each.is_kept}
        names |= {each.app for each in state.volumes.retired if each.copy.is_kept}
        names |= {each.app for each in state.postgres.databases.values() if each.app}
        names |= {app for app, tables in self.tables.items() if not tables.can_log_in}
        return [name for name in sorted(names) if name not in state.apps and self.holdings(name)]

    def project_of(self, name: str) -> str:
        return self._manifests[name].project if name in self._manifests else ""

    def removed_members(self, project: str) -> list[str]:
        """List the apps of a project that have a record."""
        return [name for name in sorted(self.records) if project and self.project_of(name) == project]

    def holdings(self, name: str) -> list[Holding]:
        """List an app's data. That of other apps counts only if this one has secrets or settings to keep."""
        own, record = self._with_servers(name), self.records.get(name)
        if own or record is None or not (record.secrets or record.settings):
            return own
        manifest = record.manifest
        others = {manifest.database_app, manifest.volume_app}
        if manifest.project:
            others |= {app for app, each in self._manifests.items() if each.project == manifest.project}
        return [Holding("app", app) for app in sorted(others - {"", name}) if self._with_servers(app)]

    def _with_servers(self, name: str) -> list[Holding]:
        found = self._stored(name)
        if (manifest := self._manifests.get(name)) is None:
            return found
        for key, server in manifest.servers:
            is_own = not manifest.main_app or key in dict(manifest.stored)
            if is_own and self._is_server(server):
                found.append(Holding("server", server, self._server_users(server) - {name}))
        return found

    def _is_server(self, name: str) -> bool:
        """Check that a name still stands for a server from the catalog, or for its data."""
        if (manifest := self._manifests.get(name)) is not None and manifest.installation is None:
            return False
        return name in self._running or bool(self._stored(name))

    def _server_users(self, server: str) -> frozenset[str]:
        users = {app for app, each in self._running.items() if server in dict(each.network.uses).values()}
        users |= {app for app, each in self._manifests.items() if server in dict(each.servers).values()}
        return frozenset(users)

    def _stored(self, name: str) -> list[Holding]:
        found = [*self._volumes(name), *self._databases(name), *self._buckets(name)]
        if (manifest := self._manifests.get(name)) is not None:
            found += [Holding("folder", each.source) for each in manifest.folders if not each.read_only]
        return found

    def _volumes(self, name: str) -> Iterator[Holding]:
        volumes = self._state.volumes
        mounting = {app: each for app, each in self._running.items() if each.volume_app == name and app != name}
        if (record := volumes.apps.get(name)) is not None:
            for volume in record.volumes:
                users = frozenset(app for app, each in mounting.items() if volume.name in each.volume_names)
                yield Holding("volume", f"{name}/{volume.name}", users)
        for volume_name in sorted({each.name for each in volumes.leftovers if each.is_kept and each.app == name}):
            yield Holding("set_aside", f"{name}/{volume_name}")
        for store in volumes.retired:
            if store.app == name and store.copy.is_kept:
                yield Holding("set_aside", f"{name}/{KEPT_STORE}{store.copy.id}")

    def _databases(self, name: str) -> Iterator[Holding]:
        state = self._state
        engine = self._manifests[name].engine if name in self._manifests else ""
        for database in state.postgres.databases.values():
            if database.app == name or database.name == engine:
                users = {database.app, *apps_on_database(state, database.name)}
                users |= {app for app, record in self.records.items() if record.manifest.engine == database.name}
                yield Holding("postgres", database.name, frozenset(users - {"", name}))
        if engine and engine not in state.postgres.databases and ENGINE + engine in state.secrets:
            yield Holding("attached", engine)
        if (tables := self.tables.get(name)) is not None:
            users = {app for app in self._running if role_of(app) in tables.grantees}
            users |= {app for app, each in self._running.items() if each.database_app == name}
            yield Holding("tables", role_of(name), frozenset(users - {name}))

    def _buckets(self, name: str) -> Iterator[Holding]:
        for bucket in self._buckets_of(name):
            if bucket in self._filled_buckets:
                yield Holding("bucket", bucket, self._bucket_users(bucket) - {name})

    def _bucket_users(self, bucket: str) -> frozenset[str]:
        apps = [app for app in self._manifests if bucket in self._buckets_of(app)]
        return frozenset([*apps, *self._filled_buckets.get(bucket, ())])

    def _buckets_of(self, name: str) -> tuple[str, ...]:
        if name in self.records:
            return self.records[name].buckets
        return keyed_buckets(self._state, name) if name in self._running else ()


def in_words(things: Collection[object]) -> str:
    """Join things as in a sentence: "a, b and c"."""
    *first, last = map(str, things)
    return f"{', '.join(first)} and {last}" if first else last


def keys_in_words(record: RemovedApp) -> list[str]:
    """Name the secrets and the stored settings that a record holds."""
    found = []
    if record.secrets:
        found.append(f"its secrets ({', '.join(sorted(record.secrets))})")
    if record.settings:
        found.append(f"its stored settings ({', '.join(record.settings)})")
    return found
