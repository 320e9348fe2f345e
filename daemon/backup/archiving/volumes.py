"""Backs up and restores the volumes of apps, including removed apps; `volumes_format` describes the entries.

An app never starts on an empty volume in place of its own. A failed import ends the restore before the apps, and an app
whose volume could not be saved is saved as stopped.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import groupby
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from daemon.backup.archiving.archive import Entry, SectionWriter
from daemon.backup.archiving.files_api import PAUSES_S, naming, with_retries
from daemon.backup.archiving.sections import Context, Counts, unknown_entry
from daemon.backup.archiving.volumes_format import MISSING, VOLUME, BrokenOff, label_of, tar_of, with_digest
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from mesh.errors import DeadlineError, FreecloudError, MissingError

if TYPE_CHECKING:
    from daemon.documents.volumes import Volume, VolumeProgress, Volumes

PATH = "/v1/volumes"

PROGRESS_S = 120.0
"""The daemon repeats a line of progress every 10 seconds."""

EXPORT_S = 1800.0
"""The node may have to download restic before the first byte."""

IMPORT_S = 6 * 3600.0
"""The time that a repeated restore waits for an import that the interrupted one began."""

POLL_S = 0.5


def save(archive: SectionWriter, context: Context) -> Counts:
    saved = 0
    for app, volumes in groupby(_list(context.client)["volumes"], lambda volume: volume["app"]):
        if names := [volume["name"] for volume in volumes if volume["state"] != "pending"]:
            snapshot, why = _take_snapshot(context, app)
            saved += sum(_save_volume(archive, context, app, name, snapshot, why) for name in names)
    return {"volumes": saved}


def _list(client: Client) -> Volumes:
    listed: Volumes = with_retries(lambda: client.get(PATH))
    return listed


def _find(client: Client, app: str, name: str) -> Volume | None:
    """Return a volume, unless it is absent or only named by a manifest."""
    found = (each for each in _list(client)["volumes"] if (each["app"], each["name"]) == (app, name))
    return next((each for each in found if each["state"] != "pending"), None)


def _take_snapshot(context: Context, app: str) -> tuple[int | None, str]:
    """Return the number of a new snapshot, and the reason to give for a volume that is not in it."""
    number, path = None, f"{PATH}/{segment(app)}/snapshots"
    try:
        for line in context.client.lines("POST", path, body={"reason": "backup"}, timeout=PROGRESS_S):
            context.progress(f"taking a snapshot of the volumes of {app}")
            number = line["snapshot"]
    except FreecloudError as error:  # if the daemon itself has gone, the next request fails the backup
        return None, _cause(error)
    return number, "the new snapshot does not have it"


def _save_volume(archive: SectionWriter, context: Context, app: str, name: str, new: int | None, why: str) -> bool:
    """Save a volume from the new snapshot, or else from its last one. Return whether it is in the archive."""
    pauses = iter(PAUSES_S)
    while (volume := _find(context.client, app, name)) is not None:
        if (number := new or volume["snapshot"]) is None:
            _omit(archive, context, volume, f"it has no snapshot, and a new one failed: {why}")
            break
        if (error := _export(archive, context, volume, number)) is None:
            if new is None:
                context.warn(
                    f"volume {app}/{name} was saved as of {volume['saved_at']}, {_age(volume)} before the backup: {why}"
                )
            return True
        if new is not None and isinstance(error, MissingError):
            new = None
        elif (pause_s := next(pauses, None)) is not None:
            time.sleep(pause_s)
        else:
            _omit(archive, context, volume, _cause(error))
            break
    return False


def _export(archive: SectionWriter, context: Context, volume: Volume, number: int) -> FreecloudError | None:
    """Add an entry. Return the daemon's error if it broke off, but raise the errors of the archive's destination."""
    app, name = volume["app"], volume["name"]
    failure: FreecloudError | None = None

    def body() -> Iterator[bytes]:
        nonlocal failure
        size_bytes = 0
        try:
            for piece in with_digest(response):
                size_bytes += len(piece)
                context.progress(f"saving volume {app}/{name}: {format_size(size_bytes)}")
                yield piece
        except FreecloudError as error:
            failure = error

    path = f"{PATH}/{segment(app)}/export"
    port = {"app_port": volume["app_port"]} if "app_port" in volume else {}
    with closing(context.client.content("GET", path, timeout=EXPORT_S, volume=name, snapshot=number)) as response:
        archive.add(VOLUME, {"app": app, "name": name, "node": volume["node"], **port}, body())
    return failure


def _omit(archive: SectionWriter, context: Context, volume: Volume, why: str) -> None:
    app, name = volume["app"], volume["name"]
    archive.add(MISSING, {"app": app, "name": name, "why": why})
    text = f"volume {app}/{name} is not in the backup: {why}"
    for user in [app] * (volume["path"] is not None) + volume["mounted_by"]:
        context.apps_lacking_volumes.add(user)
        text += f"; a restore leaves {user} stopped, and `freecloud apps start {user}` would give it an empty volume"
    context.warn_of_omission(text)


def _age(volume: Volume) -> str:
    minutes = int(volume["saved_age_s"] or 0) // 60
    if minutes < 120:
        return f"{minutes} min" if minutes else "less than a minute"
    return f"{minutes // 60} hours" if minutes < 48 * 60 else f"{minutes // (24 * 60)} days"


def _cause(error: FreecloudError) -> str:
    return f"{error.what}: {error.why}" if error.why else error.what


def check_target(context: Context, *, resuming: bool) -> None:
    """Do nothing: the `settings` section checks the whole cluster state."""


def restore(entries: Iterator[Entry], context: Context) -> None:
    for entry in entries:
        if entry.kind == VOLUME:
            with suppress(BrokenOff):
                _restore_volume(entry, context)
        elif entry.kind != MISSING:  # the archive's warnings name those
            raise unknown_entry(entry)


def _restore_volume(entry: Entry, context: Context) -> None:
    """Import a volume unless it exists. An import creates it whole or not at all."""
    app, name, label = entry.header["app"], entry.header["name"], label_of(entry)
    _wait_for_operation(context, app)
    if (volume := _find(context.client, app, name)) is not None:
        context.warn(f"volume {label} exists since the interrupted restore, and was kept as it is")
        if volume["snapshot"] is None and _take_snapshot(context, app)[0] is None:
            _warn_of_single_copy(context, app, name)
        return
    port = {"app_port": entry.header["app_port"]} if "app_port" in entry.header else {}
    query = urlencode({"volume": name, "node": entry.header["node"], "create": "true", **port})
    try:
        done: VolumeProgress = context.client.send_file(
            "POST",
            f"{PATH}/{segment(app)}/import?{query}",
            tar_of(entry),
            on_sent=lambda size_bytes: context.progress(f"restoring volume {label}: {format_size(size_bytes)}"),
        )
    except BrokenOff:
        raise
    except FreecloudError as error:
        failure = naming(error, f"cannot restore volume {label}")
        failure.hint = (
            "no app was started; fix the cause and repeat the restore, which keeps a volume that you have made with "
            "`freecloud volumes import --create`"
        )
        raise failure from error
    if done["snapshot"] is None:
        _warn_of_single_copy(context, app, name)


def _warn_of_single_copy(context: Context, app: str, name: str) -> None:
    context.warn(f"volume {app}/{name} is only on its node until `freecloud volumes snapshot {app}` succeeds")


def _wait_for_operation(context: Context, app: str) -> None:
    """Wait for the end of an import, because the mesh continues it after its client was interrupted."""
    deadline = time.monotonic() + IMPORT_S
    while any(each["app"] == app for each in _list(context.client)["operations"]):
        if time.monotonic() > deadline:
            hint = f"run `freecloud volumes cancel {app}`, and repeat the restore"
            raise DeadlineError(f"an earlier import into the volumes of {app} has not ended", hint=hint)
        context.progress(f"waiting for an earlier import into the volumes of {app}")
        time.sleep(POLL_S)
