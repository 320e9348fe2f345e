"""Derives the manifest of each process from that of its main app, and compares their releases. No I/O."""

from __future__ import annotations

import re
from collections.abc import Sequence

from consensus.ledger.records import Release
from scheduler.builds.lock_source import refresh_id
from scheduler.manifest import container
from scheduler.manifest.app_secrets import is_batch
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest import DETECTED, AppKind, Manifest, decode_manifest, process_app

INHERITED = frozenset((
    "runtime", "install", "also_install", "build", "packages", "versions", "env", "secrets", "database", "bucket",
    "uses", "resources", "constraints", "spread", "untrusted", "stop", "restart", "raise_versions",
    *container.SOURCES, *container.KEYS,
)) - {"project", "hostname"}  # fmt: skip
"""The main app's keys that apply to its processes too."""

_DETECTION_COMMENT = re.compile(r"^# (?:detection rules [0-9]+|detected in project \w+)$", re.MULTILINE)


def process_files(main: Manifest, written: AppYaml) -> dict[str, AppYaml]:
    """Return the app.yaml of each process, by its app.

    Args:
        written: The main app's app.yaml, without its stored settings.
    """
    if not main.processes:
        return {}
    settings = {**written.settings, **dict(main.stored)}
    shared = {key: value for key, value in settings.items() if value is not None and key.split(".")[0] in INHERITED}
    if main.database_app and not main.engine:
        shared["database"] = main.database_app
    shared |= dict(main.servers)
    if main.discards_files:
        shared["volumes"] = "{}"
    if main.node:
        shared |= {key: value for key, value in settings.items() if key == "folders" and value} | {"node": main.node}
    # With these comments, the stored settings of a process outlast deploys as those of a detected main app do.
    comments = "".join(f"{line}\n" for line in _DETECTION_COMMENT.findall(written.text))
    files = {}
    for name, value in main.processes:
        own = flatten(value if value.startswith("{") else f"command: {value}")
        app = process_app(main.name, name)
        keys = {"kind": "worker", **shared, **own}
        if _limit_is_below_reservation(own, main):
            del keys["resources.memory_reserved"]
        files[app] = AppYaml(unflatten(app, keys) + comments)
    return files


def _limit_is_below_reservation(own: dict[str, str], main: Manifest) -> bool:
    """Check whether a process has a memory limit that leaves no room for the reservation that it would inherit."""
    reserved_bytes = main.resources.memory_reserved_bytes
    if not reserved_bytes or "resources.memory" not in own or "resources.memory_reserved" in own:
        return False
    alone = AppYaml(unflatten(main.name, {"command": "true", "resources.memory": own["resources.memory"]}))
    return alone.manifest.resources.memory_bytes < reserved_bytes


def matches(release: Release, main: Release) -> bool:
    """Check whether a process's release has the source, the settings and the packages of this one of its main app."""
    own, wanted = decode_manifest(release.manifest), decode_manifest(main.manifest)
    return (
        (own.main_app, release.bundle) == (main.app, main.bundle)
        and image_digests(own) == image_digests(wanted)
        and (not wanted.packages or not own.packages or own.packages.lock_id == wanted.packages.lock_id)
        and (not own.has_build or refresh_id(own.packages) == refresh_id(wanted.packages))
        and (file := process_files(wanted, AppYaml(main.manifest_text)).get(release.app)) is not None
        and release.manifest_text == file.text
    )


def is_up_to_date(release: Release, main: Release) -> bool:
    """Check whether a process needs no new release. A deploy and new secrets restart it, as they do its main app."""
    manifest = decode_manifest(main.manifest)
    must_restart = not manifest.origin.is_change or any(map(is_batch, manifest.secrets))
    return matches(release, main) and (not must_restart or release.created_ms >= main.created_ms)


def image_digests(manifest: Manifest) -> list[str]:
    return [] if manifest.container is None else [image.digest for image in manifest.container.images]


def is_related(release: Release, command: str, main: str, main_releases: Sequence[Release]) -> bool:
    """Check whether a separate app is evidently one of this project's workers, so that it may become a process.

    Args:
        command: That of the process which would take its place.
    """
    manifest, project = decode_manifest(release.manifest), project_id(release.manifest_text)
    if manifest.project or manifest.kind is not AppKind.WORKER:
        return False
    return (
        manifest.command == command
        or manifest.database_app == main
        or any(release.bundle == each.bundle and manifest.container is None for each in main_releases)
        or any(project and project == project_id(each.manifest_text) for each in main_releases)
    )


def project_id(text: str) -> str:
    """Return the id of the folder in which a manifest was detected, or ""."""
    return found[1] if (found := DETECTED.search(text)) else ""
