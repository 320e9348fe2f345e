"""Turns the description of a backup's app into a checkpoint with the reason `copy`.

The checkpoint names all its objects from the start, so that a restore can be planned before their upload, and so that
they are deleted with it. `daemon.backup.archiving.one_app` lists the parts.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.images.retention import images_of
from daemon.apps.projects import RECORD_PREFIX
from daemon.apps.projects.checkpoints import (
    Checkpoint,
    SavedApp,
    SavedBucket,
    SavedDatabase,
    SavedTables,
    SavedVolumes,
)
from daemon.backup.records import Fields, required
from daemon.backup.releases import read_release
from daemon.base.clock import wall_ms
from daemon.deploys.checkpoints.saving import GAP_CHARACTERS_MAX, order_of, pinning
from daemon.deploys.checkpoints.states import AppState, GroupState, shared_secrets_of
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.records import ProjectRecord, decode_record
from daemon.secrets.app_secrets import release_variables
from daemon.web.validation import check, decode_base64, strings_of
from mesh.errors import MissingError
from scheduler.manifest import rollbacks
from scheduler.manifest.manifest import Manifest, decode_manifest, encode_manifest

END, TABLES = "end", "tables"

DESCRIPTION = required(
    group="string",
    backup="string",
    backup_ms="integer",
    is_clone="boolean",
    with_data="boolean",
    releases="object[]",
    secrets="object",
    domains="object[]",
    bundles="string[]",
    images="string[]",
    databases="object[]",
    volumes="object[]",
    missing_volumes="object[]",
    has_tables="boolean",
    buckets="string[]",
)
_ITEMS = {
    "releases": required(app="object", release="object"),
    "domains": required(name="string", app="string"),
    "databases": required(name="string", app="string", extensions="string[]", settings="object"),
    "volumes": required(app="string", name="string"),
    "missing_volumes": required(app="string", name="string", why="string"),
}
_ITEMS["databases"]["properties"]["locale"] = {"type": "string"}


def check_items(described: Fields) -> None:
    for name, schema in _ITEMS.items():
        for item in described[name]:
            check(item, schema)


def saved_secrets(described: Fields) -> dict[str, bytes]:
    return {name: decode_base64(text, "secrets") for name, text in strings_of(described, "secrets").items()}


def state_in(state: LedgerState, described: Fields) -> GroupState:
    """Return the releases and secrets of a description."""
    values, apps = saved_secrets(described), {}
    owners = {each["app"] for each in described["databases"]}
    for fields in described["releases"]:
        release, kept = read_release(fields), fields["release"]
        manifest, name = decode_manifest(release.manifest), release.app
        if name in owners and manifest.has_database and not manifest.engine and name not in state.apps:
            # After `db move`, only the other mesh's records say that it uses PostgreSQL.
            manifest = rollbacks.with_stored(manifest, replace(manifest, wants_postgres=True))
            release = replace(release, manifest=encode_manifest(manifest))
        domains = sorted(each["name"] for each in described["domains"] if each["app"] == name)
        variables = release_variables(name, manifest.secrets, values)
        apps[name] = AppState(release, variables, domains, kept["is_released"], kept.get("completed") or 0)
    listed = {name for app in apps.values() for name in shared_secrets_of(app.manifest)}
    listed |= {app.manifest.guard.password for app in apps.values()}
    shared = {name: values[name].decode() for name in sorted(listed & values.keys())}
    record = values.get(RECORD_PREFIX + described["group"])
    return GroupState(apps, shared, ProjectRecord() if record is None else decode_record(described["group"], record))


async def checkpoint_of(services: AppComponents, described: Fields, saved: GroupState) -> Checkpoint:
    """Return the checkpoint, still without its state. Raises MissingError if an app could not run."""
    manifests, apps = {app: each.manifest for app, each in saved.apps.items()}, {}
    order = order_of(saved.project.after, manifests)
    for app in (fields["app"] for fields in described["releases"]):
        name, release = app["name"], saved.apps[app["name"]].release
        before = sorted({*order.get(name, ()), *(each for _, each in manifests[name].servers if each in manifests)})
        entry = SavedApp(release.number, release.created_ms, app["replicas"], not app.get("is_stopped"), before, None)
        apps[name] = pinning(entry, release)
    checkpoint = Checkpoint(
        "copy",
        wall_ms(),
        was_healthy=True,
        apps=apps,
        volumes={},
        has_data=described["with_data"],
        backup=described["backup"],
        backup_ms=described["backup_ms"],
        awaited=[*await _lacking_code(services, described, saved), END],
        original=described["group"] if described["is_clone"] else "",
    )
    if not checkpoint.has_data:
        return checkpoint
    return _with_gaps(_with_data(services.ledger.state, checkpoint, described, manifests), described, manifests)


async def _lacking_code(services: AppComponents, described: Fields, saved: GroupState) -> list[str]:
    """List the sources and images that the mesh needs from the backup."""
    parts, stored = set(), {release.bundle for release in services.ledger.state.releases.values()}
    what = f"cannot {'clone' if described['is_clone'] else 'restore'} {described['group']}"
    hint = "name another backup, or take its data with `freecloud backup extract`"
    for app, each in saved.apps.items():
        if (bundle := each.release.bundle) in described["bundles"]:
            if not (bundle in stored and services.bundles.has(bundle)):
                parts.add(f"source/{bundle}")
        elif bundle not in stored:
            raise MissingError(what, why=f"the backup is incomplete, and lacks the source of {app}", hint=hint)
        for image in images_of(each.release):
            if await services.images.store.find(image.digest) is not None:
                continue
            if image.digest not in described["images"]:
                raise MissingError(what, why=f"the backup is incomplete, and lacks the image of {app}", hint=hint)
            parts.add(f"image/{image.digest}")
    return sorted(parts)


def _with_data(
    state: LedgerState, checkpoint: Checkpoint, described: Fields, manifests: Mapping[str, Manifest]
) -> Checkpoint:
    volumes: dict[str, dict[str, str]] = {}
    for each in described["volumes"]:
        volumes.setdefault(each["app"], {})[each["name"]] = ""
    databases = {
        _database_name(state, each, manifests, is_clone=described["is_clone"]): SavedDatabase(
            secrets.token_hex(8),
            strings_of(each, "settings"),
            source=each["name"],
            owner=each["app"] if each["app"] in manifests else "",
            locale=each.get("locale") or "",
            extensions=each["extensions"],
        )
        for each in described["databases"]
    }
    built_in = _without_database(manifests, databases) if described["has_tables"] else []
    records = SavedTables("", records=secrets.token_hex(8))
    tables = {app: records for app in built_in if not manifests[app].wants_postgres}
    buckets = {name: SavedBucket({}, files=secrets.token_hex(8)) for name in described["buckets"]}
    awaited = [f"database/{each.source}" for each in databases.values()]
    awaited += [f"volume/{app}/{name}" for app, names in volumes.items() for name in names]
    awaited += [f"bucket/{name}" for name in buckets]
    if tables:
        awaited.append(TABLES)
    return replace(
        checkpoint,
        volumes={app: SavedVolumes("", 0, uploads=uploads) for app, uploads in volumes.items()},
        databases=databases,
        tables=tables,
        buckets=buckets,
        awaited=[*awaited, *checkpoint.awaited],
    )


def _database_name(
    state: LedgerState, saved: Mapping[str, Any], manifests: Mapping[str, Manifest], *, is_clone: bool
) -> str:
    """Return the database that takes a dump: the one that its app has or will get here, unless a manifest names it."""
    name, owner = str(saved["name"]), str(saved["app"])
    if is_clone or owner not in manifests or any(each.engine == name for each in manifests.values()):
        return name
    present = state.postgres.database_of(owner)
    return owner if present is None else present.name


def _without_database(manifests: Mapping[str, Manifest], databases: Mapping[str, SavedDatabase]) -> list[str]:
    """List the apps that have a database of their own, and none of these."""
    owners = {each.owner for each in databases.values()}
    return [app for app, each in manifests.items() if each.has_database and not each.engine and app not in owners]


def _with_gaps(checkpoint: Checkpoint, described: Fields, manifests: Mapping[str, Manifest]) -> Checkpoint:
    """Name the data that the backup lacks, and then start no app, because it might run on empty data."""
    lacking = [f"the volume {each['app']}/{each['name']} ({each['why']})" for each in described["missing_volumes"]]
    without = _without_database(manifests, checkpoint.databases)
    lacking += [f"the database of {app}" for app in without if app not in checkpoint.tables]
    if not lacking:
        return checkpoint
    gaps = [f"the backup is incomplete, and lacks {text}"[:GAP_CHARACTERS_MAX] for text in lacking]
    gaps.append("its apps stay stopped; `freecloud apps start` runs an app with the present data, or with none")
    apps = {name: replace(app, is_running=False) for name, app in checkpoint.apps.items()}
    return replace(checkpoint, apps=apps, gaps=gaps)
