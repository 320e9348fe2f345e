"""Backs up and restores apps (releases, sources, images and secrets), and settings that refer to an app or a bucket."""

from __future__ import annotations

import base64
import json
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from itertools import chain
from typing import TYPE_CHECKING, Any

from daemon.backup.archiving import follow_ups, images
from daemon.backup.archiving.archive import Entry, SectionWriter
from daemon.backup.archiving.records import read_records, restore_record
from daemon.backup.archiving.sections import Context, Counts, unknown_entry
from mesh.errors import DamagedError, UnavailableError

if TYPE_CHECKING:
    from daemon.documents.apps import AppSummary

KINDS = (
    "secret",
    "bucket_settings",
    "share_links",
    "package_lock",
    "dependency_lock",
    "release",
    "domain",
    "site",
    "remote",
    "backup_schedule",
    "old_nodes",
)
"""The entries that the daemon restores from their headers. A `bundle` entry has a release's source as its body."""

SOURCE_S = 660.0
"""The node may have to fetch a source from another node first."""

HEALTHY_S = 300.0
STALLED_S = 15.0
"""The wait for healthy apps ends early once no replica has been starting for this long."""

POLL_S = 0.25


def save(archive: SectionWriter, context: Context) -> Counts:
    counts = Counter(dict.fromkeys(("apps", "releases", "secrets", "domains", "s3_keys", "sites", "remotes"), 0))
    counted: set[tuple[str, str]] = set()
    records = read_records(context, "apps")
    counts.update(images.save(archive, context, [fields for kind, fields in records if kind == images.IMAGE]))
    for kind, fields in records:
        if kind == images.IMAGE:
            continue
        if kind == "app":
            counts.update(apps=1, releases=len(fields["releases"]))
            _save_app(archive, context, fields)
            continue
        archive.add(kind, fields)
        if kind == follow_ups.LEFT_BEHIND and fields.get("host_folders"):
            context.warn(f"left out the shared folders {fields['host_folders']}; back them up with another program")
        if kind == "secret":
            counts.update(_count_secret(fields, counted))
        elif f"{kind}s" in counts:
            counts[f"{kind}s"] += 1
    return dict(counts)


def _count_secret(fields: dict[str, Any], counted: set[tuple[str, str]]) -> Counts:
    """Count as `secrets list` and `storage keys list` do. An app's records can repeat a variable."""
    name = fields["name"]
    if name.startswith("env:"):
        new = {(name.split(":")[1], variable) for variable in json.loads(base64.b64decode(fields["value"]))} - counted
        counted |= new
        return {"secrets": len(new)}
    return {"secrets": int(":" not in name), "s3_keys": int(name.startswith("s3:"))}


def _save_app(archive: SectionWriter, context: Context, app: dict[str, Any]) -> None:
    name, releases = app["name"], app.pop("releases")
    context.progress(f"saving app {name}")
    _skip_unreleased(context, app, releases)
    if name in context.apps_lacking_volumes:
        app["is_stopped"] = True  # it must not start on an empty volume
    for bundle in dict.fromkeys(release["bundle"] for release in releases):
        numbers = ", ".join(str(release["number"]) for release in releases if release["bundle"] == bundle)
        with closing(context.client.content("GET", f"/v1/backup/bundles/{bundle}", timeout=SOURCE_S)) as pieces:
            try:
                first = next(pieces, b"")
            except UnavailableError as error:
                if error.stable_code != UnavailableError.code:  # this node failed, not the source's holders
                    raise
                context.warn_of_omission(f"the source of {name}, release {numbers}, is not in the backup: {error}")
                continue
            archive.add("bundle", {"app": name, "bundle": bundle}, chain([first], pieces))
    order = {app["previous_stable"]: 1, app["current"]: 0}
    for release in sorted(releases, key=lambda each: (order.get(each["number"], 2), -each["number"])):
        if release["released_ms"] >= context.started_ms:
            context.warn(
                f"the release command of {name}, release {release['number']}, finished during the backup, so the saved "
                "databases may lack its changes; make another backup"
            )
        archive.add("release", {"app": app, "release": release})


def _skip_unreleased(context: Context, app: dict[str, Any], releases: list[dict[str, Any]]) -> None:
    """Save the serving release as the current one, if a newer one still waits for its release command."""
    if app.pop("is_held") and app["previous_stable"] in {each["number"] for each in releases} - {app["current"]}:
        context.warn(
            f"the release command of {app['name']}, release {app['current']}, had not succeeded; "
            f"a restore starts release {app['previous_stable']}"
        )
        app.update(current=app["previous_stable"], state="stable", reason="")


def check_target(context: Context, *, resuming: bool) -> None:
    """Do nothing: the `settings` section checks the whole cluster state."""


def restore(entries: Iterator[Entry], context: Context) -> None:
    for entry in follow_ups.with_warnings(images.restore(entries, context), context):
        if entry.kind == "bundle":
            restore_bundle(entry, context)
        elif entry.kind in KINDS:
            restore_record(context, entry.kind, entry.header)
        else:
            raise unknown_entry(entry)
    _wait_for_apps(context)


def restore_bundle(entry: Entry, context: Context) -> None:
    context.progress(f"restoring app {entry.header['app']}")
    stored = context.client.send_file("POST", "/v1/bundles", entry.body)
    if stored["bundle"] != entry.header["bundle"]:
        raise DamagedError(f"a source of {entry.header['app']} in the backup does not match its hash")


def _wait_for_apps(context: Context) -> None:
    """Wait until the apps are healthy or have stopped making progress, and warn about those that are not healthy."""
    began = active_at = time.monotonic()
    while True:
        apps: list[AppSummary] = context.client.get("/v1/apps")["apps"]
        waiting, now = [app for app in apps if app["healthy"] + app["asleep"] < app["replicas"]], time.monotonic()
        if not waiting or now > min(began + HEALTHY_S, active_at + STALLED_S):
            break
        context.progress(f"waiting for apps: {len(apps) - len(waiting)} of {len(apps)} are running")
        if any(_is_starting(context, app["name"]) for app in waiting):
            active_at = now
        time.sleep(POLL_S)
    for app in waiting:
        name, healthy = app["name"], f"{app['healthy']} of {app['replicas']} replicas"
        context.warn(f"app {name} was restored, but only {healthy} are healthy; see `freecloud apps why {name}`")


def _is_starting(context: Context, name: str) -> bool:
    placed = context.client.get(f"/v1/apps/{name}")["placed"]
    return any(each["health"] in ("assigned", "starting") and not each["restarts"] for each in placed)
