"""Reads a whole backup once, to learn which apps it has and where their data is. No content is kept.

Entries are identified by their ordinal in the archive, so that a second pass can take exactly the ones that count.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

from daemon.apps.projects import RECORD_PREFIX, UNCONFIRMED_PREFIX
from daemon.apps.projects.ownership import groups_among, outermost
from daemon.backup.archiving import files_api, images, postgres, volumes_format
from daemon.backup.archiving.archive import Entry, Json
from daemon.backup.archiving.sections import not_in_backup
from daemon.sql.dump.session import OWNER
from scheduler.manifest.app_secrets import APP_SECRETS
from scheduler.manifest.manifest import Manifest, decode_manifest

LOCKS = ("package_lock", "dependency_lock")


class Survey:
    """The contents of a backup. Pass `inspect` to `operations.verify`."""

    def __init__(self) -> None:
        self._ordinals = count()
        self.releases: dict[str, Json] = {}  # the current one of each app
        self.secrets: dict[str, str] = {}
        self.domains: list[Json] = []
        self.locks: list[tuple[str, str]] = []
        self.bundles: dict[str, int] = {}
        self.images: dict[str, tuple[int, images.ImageManifest]] = {}
        self.blobs: dict[str, int] = {}
        self.databases: dict[str, Json] = {}  # on the managed server, with the header of each
        self.dumps: dict[str, tuple[int, int]] = {}  # with the size of each
        self.volumes: dict[tuple[str, str], tuple[int, int]] = {}
        self.missing_volumes: dict[tuple[str, str], str] = {}  # with the reason
        self.tables: int | None = None  # where the last attempt at the built-in database begins
        self.buckets: dict[str, int] = {}  # where each begins
        self.bucket_bytes: dict[str, int] = {}
        self.truncated: set[int] = set()  # objects that were replaced while they were being saved

    def inspect(self, section: str, entries: Iterator[Entry]) -> None:
        notes: dict[str, Callable[[int, Entry], None]] = {
            "postgres": self._note_postgres,
            "databases": self._note_database,
            "volumes": self._note_volume,
            "files": self._note_file,
            "apps": self._note_app,
        }
        for entry in entries:
            ordinal = next(self._ordinals)
            if section in notes:
                notes[section](ordinal, entry)

    def _note_postgres(self, ordinal: int, entry: Entry) -> None:
        if entry.kind == postgres.DUMP:  # an attempt that broke off is followed by another
            self.dumps[entry.header["name"]] = ordinal, _size_of(entry)
        elif entry.kind == postgres.LOADED:
            self.databases[entry.header["name"]] = entry.header

    def _note_database(self, ordinal: int, entry: Entry) -> None:
        if entry.kind == "database" and entry.header["name"] == OWNER:
            self.tables = ordinal

    def _note_volume(self, ordinal: int, entry: Entry) -> None:
        key = entry.header["app"], entry.header["name"]
        if entry.kind == volumes_format.VOLUME:
            self.volumes[key] = ordinal, _size_of(entry)
        else:
            self.volumes.pop(key, None)
            self.missing_volumes[key] = entry.header["why"]

    def _note_file(self, ordinal: int, entry: Entry) -> None:
        header = entry.header
        if entry.kind == files_api.BUCKET:
            self.buckets.setdefault(header["name"], ordinal)
            self.bucket_bytes.setdefault(header["name"], 0)
        elif entry.kind == files_api.OBJECT:
            self.bucket_bytes[header["bucket"]] += header["size_bytes"]
            if _size_of(entry) != header["size_bytes"] + files_api.DIGEST_BYTES:
                self.truncated.add(ordinal)

    def _note_app(self, ordinal: int, entry: Entry) -> None:
        kind, header = entry.kind, entry.header
        if kind == "release" and header["release"]["number"] == header["app"]["current"]:
            self.releases[header["app"]["name"]] = header
        elif kind == "secret":
            self.secrets[header["name"]] = header["value"]
        elif kind == "domain" and header["by_command"]:
            self.domains.append(header)
        elif kind in LOCKS:
            self.locks.append((kind, header["lock"]))
        elif kind == "bundle":
            self.bundles[header["bundle"]] = ordinal
        elif kind == images.IMAGE:
            self.images[header["digest"]] = ordinal, images.parse_manifest(entry.body.read())
        elif kind == images.BLOB and _size_of(entry) == header["size_bytes"] + volumes_format.DIGEST_BYTES:
            self.blobs[header["digest"]] = ordinal

    def find_group(self, name: str) -> tuple[str, dict[str, Manifest]]:
        """Return the group that has this name or this app, with its manifests. Raises MissingError."""
        encoded = {app: each["release"]["manifest"] for app, each in sorted(self.releases.items())}
        groups = outermost(
            groups_among({app: decode_manifest(base64.b64decode(text)) for app, text in encoded.items()})
        )
        found = next((group for group, members in groups.items() if name in members), name)
        if found not in groups:
            error = not_in_backup(f"app or project {name[:60]!r}", groups)
            error.hint = error.hint or "it has no apps"
            raise error
        return found, groups[found]

    def describe(self, group: str, members: dict[str, Manifest]) -> dict[str, Any]:
        """Return what the backup has of a group, in the format of `daemon.deploys.checkpoints.backup_copies`."""
        listed = {name for each in members.values() for name in each.secrets if ":" not in name}
        listed |= {each.guard.password for each in members.values()}
        listed |= {RECORD_PREFIX + group, UNCONFIRMED_PREFIX + group}
        own = {name for name in self.secrets if name.startswith(APP_SECRETS) and name.split(":")[1] in members}
        engines = {each.engine for each in members.values()}
        digests = {image.digest for each in members.values() if each.container for image in each.container.images}
        return {
            "group": group,
            "releases": [self.releases[app] for app in members],
            "secrets": {name: value for name, value in self.secrets.items() if name in listed or name in own},
            "domains": [{"name": each["name"], "app": each["app"]} for each in self.domains if each["app"] in members],
            "bundles": sorted(self.bundles.keys() & {self.releases[app]["release"]["bundle"] for app in members}),
            "images": sorted(digest for digest in digests if self.image_entries(digest)),
            "databases": [
                each
                for name, each in self.databases.items()
                if each["app"] in members or (name in engines and each["app"] not in self.releases)
            ],
            "volumes": [{"app": app, "name": name} for app, name in self.volumes if app in members],
            "missing_volumes": [
                {"app": app, "name": name, "why": why}
                for (app, name), why in self.missing_volumes.items()
                if app in members
            ],
            "has_tables": self.tables is not None,
            "buckets": sorted(self.buckets.keys() & {each.bucket for each in members.values()}),
        }

    def image_entries(self, digest: str) -> set[int]:
        """Return the entries of an image, or none if the backup lacks a part of it."""
        if digest not in self.images:
            return set()
        ordinal, manifest = self.images[digest]
        if any(blob.digest not in self.blobs for blob in manifest.parts):
            return set()
        return {ordinal, *(self.blobs[blob.digest] for blob in manifest.parts)}

    def lock_lines(self) -> Iterator[bytes]:
        return (json.dumps({"kind": kind, "lock": lock}).encode() + b"\n" for kind, lock in self.locks)


def _size_of(entry: Entry) -> int:
    return sum(map(len, iter(lambda: entry.body.read(volumes_format.BLOCK_BYTES), b"")))
