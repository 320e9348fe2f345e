"""Derives the releases of a renamed app, and of a clone, in which nothing leads to the original's data. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

from consensus.ledger.records import Release
from daemon.apps.projects.process_manifests import process_files
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.flat_yaml import unflatten
from scheduler.manifest.manifest import (
    APP_NAME,
    APP_NAME_MAX,
    DATABASE,
    DIRECT,
    ENGINE,
    Manifest,
    Origin,
    bucket_secret,
    decode_manifest,
    encode_manifest,
)
from scheduler.manifest.published import published, without_ports
from scheduler.manifest.rollbacks import check_consistent, kept_keys
from scheduler.manifest.settings import settings_of

BUCKET_NAME_MAX = 63

CLOSED_KEYS = ("public", "domains", "publish", "cron")
"""These change as stored settings, so that they outlast a catalog update, and `apps unset` resumes the cron jobs."""


@dataclass(frozen=True, slots=True)
class Names:
    """The names of a clone, by those of the original."""

    group: str
    apps: Mapping[str, str]
    buckets: Mapping[str, str]
    databases: Mapping[str, str]  # each PostgreSQL database that is copied, with the original app whose copy owns it
    is_rename: bool = False  # the copy keeps the original's access, and all that it uses outside its group


def clone_names(group: str, new: str, manifests: Mapping[str, Manifest], databases: Mapping[str, str]) -> Names:
    """Put the new name in place of the group's in the name of each app and bucket. Raises UsageError."""

    def renamed(name: str) -> str:
        return new if name == group else f"{new}-{name.removeprefix(f'{group}-')}"

    apps = {name: renamed(name) for name in manifests}
    buckets = {each.bucket: renamed(each.bucket) for each in manifests.values() if each.bucket}
    buckets = {old: name if len(name) >= 3 else f"{name}-files" for old, name in buckets.items()}
    for name in (new, *apps.values()):
        if not re.fullmatch(APP_NAME, name):
            why = f"an app's name has up to {APP_NAME_MAX} lowercase letters, digits and hyphens"
            raise UsageError(f"invalid name {name[:80]!r}", why=why)
    if too_long := [name for name in buckets.values() if len(name) > BUCKET_NAME_MAX]:
        raise UsageError(f"the clone's bucket {too_long[0]} would have too long a name", hint="choose a shorter name")
    if len({*apps.values()}) < len(apps) or len({*buckets.values()}) < len(buckets):
        raise UsageError(f"cannot clone {group}", why="two of its apps or buckets would get the same name")
    return Names(new, apps, buckets, databases)


def cloned_releases(releases: Mapping[str, Release], names: Names, now_ms: int) -> dict[str, Release]:
    """Return the first release of each copy, by the original's name. Raises ManifestError if one is invalid."""
    cloned = {app: _cloned_release(release, names, now_ms) for app, release in releases.items()}
    files: dict[str, AppYaml] = {}
    for release in cloned.values():
        files |= process_files(decode_manifest(release.manifest), AppYaml(release.manifest_text))
    for app, release in cloned.items():
        if release.app in files:  # its main app recognizes it by this text
            cloned[app] = replace(release, manifest_text=files[release.app].text)
    return cloned


def _cloned_release(release: Release, names: Names, now_ms: int) -> Release:
    original = decode_manifest(release.manifest)
    manifest = _with_data(_renamed(original, names), original, names)
    if not names.is_rename:
        manifest = _isolated(manifest, names)
    flat, stored, values = dict(AppYaml(release.manifest_text).settings), dict(original.stored), settings_of(manifest)
    for key in kept_keys(original, manifest):
        stored.pop(key, None)
        if key == "cron":
            stored[key] = "[]"
        elif key in CLOSED_KEYS:
            stored |= {key: None} if key in flat else {}
        elif key not in values:
            flat.pop(key, None)
        elif key in flat:
            flat[key] = values[key]
        else:
            stored[key] = values[key]
    comments = "".join(f"{line}\n" for line in release.manifest_text.splitlines() if line.startswith("# "))
    text = unflatten(manifest.name, flat) + comments
    manifest = replace(manifest, stored=tuple(sorted(stored.items())))
    check_consistent(manifest, text)
    encoded = encode_manifest(manifest)
    return replace(release, app=manifest.name, number=1, manifest=encoded, manifest_text=text, created_ms=now_ms)


def _renamed(original: Manifest, names: Names) -> Manifest:
    """Point every reference to an app of the group at its copy. The host names of services stay."""

    def copy_of(app: str) -> str:
        return names.apps.get(app, app)

    servers = tuple((key, copy_of(app)) for key, app in original.servers)
    uses = {host: copy_of(app) for host, app in original.network.uses if host not in dict(original.servers).values()}
    uses |= {app: app for _, app in servers}
    container, installed = original.container, original.installation
    if container is not None:
        mounts = tuple(replace(each, app=copy_of(each.app)) for each in container.mounts)
        container = replace(container, mounts=mounts, project=container.project and names.group)
    return replace(
        original,
        name=copy_of(original.name),
        main_app=copy_of(original.main_app),
        installation=installed and replace(installed, name=names.apps.get(installed.name, names.group)),
        container=container,
        servers=servers,
        network=replace(original.network, uses=tuple(sorted(uses.items()))),
        origin=Origin(original.origin.commit, original.origin.is_dirty),
    )


def _with_data(manifest: Manifest, original: Manifest, names: Names) -> Manifest:
    """Give a copy its database and its bucket. Only a rename keeps a database that is not copied."""
    secrets = [name for name in original.secrets if ":" not in name]
    if original.bucket:
        secrets.append(bucket_secret(manifest.name, names.buckets.get(original.bucket, original.bucket)))
    owner = names.databases.get(original.engine, "") if original.engine else original.database_app
    if owner in names.apps:
        secrets.append(DATABASE + names.apps[owner])
    elif names.is_rename and original.database_app:
        secrets.append(DATABASE + names.apps.get(original.database_app, original.database_app))
        secrets += [name for name in original.secrets if name.startswith((ENGINE, DIRECT))]
        return replace(manifest, secrets=tuple(secrets))
    manifest = replace(manifest, secrets=tuple(secrets))
    if owner == original.name and (original.wants_postgres or owner in names.databases.values()):
        return replace(manifest, wants_postgres=True)
    return replace(manifest, wants_postgres=False, extensions=(), locale="", scratch_databases=0)


def _isolated(manifest: Manifest, names: Names) -> Manifest:
    """Drop what leads out of the clone, and what lets outside visitors in."""
    copies, container = {*names.apps.values()}, manifest.container
    servers = tuple((key, app) for key, app in manifest.servers if app in copies)
    variables = tuple(each for each in manifest.server_variables if each[1].partition(".")[0] in dict(servers))
    if container is not None:
        container = replace(container, networks=(), mounts=tuple(m for m in container.mounts if m.app in copies))
    manifest = replace(
        manifest,
        container=container,
        servers=servers,
        server_variables=variables,
        network=replace(manifest.network, uses=tuple(each for each in manifest.network.uses if each[1] in copies)),
        shares_data_with=(),
        folders=(),
        node="",
        public=False,
        domains=(),
        cron=(),
    )
    return without_ports(manifest, published(manifest))


def clone_notes(original: Manifest, names: Names) -> list[str]:
    """Say what the copy of an app lacks."""
    name, lacking = names.apps[original.name], []
    if original.engine and original.engine not in names.databases:
        lacking.append(f"the attached database {original.engine}")
    elif not original.engine and original.database_app not in ("", *names.apps):
        lacking.append(f"the database of {original.database_app}")
    lacking += [f"the shared folder {each.source}" for each in original.folders]
    lacking += [f"its connection to {app}" for app in sorted({*dict(original.network.uses).values()} - {*names.apps})]
    if original.container is not None:
        lacking += [f"the network {network}" for network, _ in original.container.networks]
    if original.volume_app not in ("", *names.apps):
        lacking.append(f"the volumes of {original.volume_app}")
    if published(original):
        lacking.append("its published ports")
    notes = [f"{name} does not get {', '.join(lacking)}"] if lacking else []
    if original.cron:
        notes.append(
            f"the cron jobs of {name} are paused; `freecloud apps unset {name} cron` resumes those of app.yaml"
        )
    return notes
