"""The handlers that list a folder of a volume's snapshot, and download one file or folder of it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import lru_cache
from pathlib import Path

from consensus.ledger.features.volume_records import AppVolumes, SnapshotPart, VolumeSnapshot
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.api.volumes.handlers import TAR, latest_view
from daemon.apps.packages.channel import Channel
from daemon.apps.packages.programs import Programs
from daemon.apps.volumes import requests
from daemon.apps.volumes.repositories import Repositories
from daemon.base.clock import when
from daemon.cluster.remote_errors import by_name
from daemon.documents.volumes import SnapshotEntry, SnapshotFiles
from daemon.web.answers import CONTENT, Content, Give
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, MissingError, UsageError
from mesh.rpc.failures import sole_error
from scheduler.agent.runner import folders_under
from scheduler.volumes.tools.browsing import TOP, Entry, Page, SnapshotReader, clean_path
from scheduler.volumes.tools.dumping import RECORD_BYTES
from scheduler.volumes.tools.worker.restic import EMPTY


@dataclass(frozen=True, slots=True)
class Place:
    """The path in a snapshot that a request names."""

    record: AppVolumes
    snapshot: VolumeSnapshot
    part: SnapshotPart
    path: str

    @property
    def is_empty(self) -> bool:
        """Whether the volume had no files, so that restic has no snapshot of it."""
        return self.part.restic_id == EMPTY

    def missing(self) -> MissingError:
        app = self.record.app
        hint = f"the path starts at the top of the volume; `freecloud volumes snapshots {app}` lists other snapshots"
        if "\ufffd" in self.path:
            hint = "a name that is not UTF-8 can be downloaded only with the folder that holds it"
        what = f"snapshot {self.snapshot.number} of {app}/{self.part.name} has no {self.path!r}"
        return MissingError(what, hint=hint, code="volume.no-file")


async def list_files(call: Call) -> SnapshotFiles:
    place, offset = await _place_of(call), _number(call, "offset") or 0
    page = None if place.path else Page(TOP, [])
    if not place.is_empty:
        async with _reading(call.services, place) as reader:
            page = await reader.list_page(place.path, offset)
    if page is None:
        raise place.missing()
    entries = page.children if page.entry.type == "folder" else [page.entry]
    return {
        "app": place.record.app,
        "volume": place.part.name,
        "snapshot": place.snapshot.number,
        "created_at": when(place.snapshot.created_ms),
        "path": place.path,
        "type": page.entry.type,
        "entries": [_document(entry) for entry in entries],
        "next_offset": offset + len(entries) if page.has_more else None,
    }


async def download_file(call: Call) -> Content:
    services, place = call.services, await _place_of(call)
    entry = None if place.path else TOP
    if place.path and not place.is_empty:
        async with _reading(services, place) as reader:
            entry = await reader.find(place.path)
    if entry is None:
        raise place.missing()
    if entry.type not in ("file", "folder"):
        why = "it is a symbolic link" if entry.type == "link" else "it is not a file or a folder"
        raise UsageError(f"cannot download {place.path!r}", why=why, hint="download the folder that holds it")

    async def read(give: Give) -> None:
        if place.is_empty:
            await give(bytes(RECORD_BYTES))
            return
        async with _reading(services, place) as reader, reader.read(entry) as chunks:
            async for chunk in chunks:
                await give(chunk)

    return Content(200, {"Content-Disposition": "attachment"}, TAR if entry.type == "folder" else CONTENT, read)


async def _place_of(call: Call) -> Place:
    """Find the snapshot of a request. Without a number, it is the newest one of the volume."""
    app, name = call.path("app"), call.request.query_params.get("volume")
    path, number = clean_path(call.query("path")), _number(call, "snapshot")
    record = requests.record_of(await latest_view(call.services), app)
    snapshots = record.snapshots if number is None else (requests.snapshot_of(record, number),)
    if not snapshots:
        raise MissingError(f"{app} has no snapshots yet", hint=f"take one with `freecloud volumes snapshot {app}`")
    newest = {part.name: (snapshot, part) for snapshot in snapshots for part in snapshot.parts}
    name = requests.choose_name(app, newest, name, " in its snapshots" if number is None else f" in snapshot {number}")
    return Place(record, *newest[name], path)


def _number(call: Call, name: str) -> int | None:
    text = call.request.query_params.get(name)
    if text is not None and not (text.isascii() and text.isdigit() and len(text) < 16):
        raise UsageError(f"parameter {name!r} must be a number, not {text[:40]!r}")
    return None if text is None else int(text)


@asynccontextmanager
async def _reading(services: Services, place: Place) -> AsyncIterator[SnapshotReader]:
    packages, mirror = folders_under(services.home.root).packages, services.config.network.package_mirror
    try:
        restic = await _programs(packages, mirror, services.events.add)("restic")
        async with Repositories(services.files).serve(place.record.repository) as repository:
            yield SnapshotReader(restic, repository, place.part.restic_id)
    except (FreecloudError, BaseExceptionGroup) as failure:
        error = failure if isinstance(failure, FreecloudError) else sole_error(failure)
        raise by_name(services, error) from error


@lru_cache(maxsize=1)
def _programs(packages: Path, mirror: str, report: Callable[[str, str], None]) -> Programs:
    """Return the same finder for all requests, because it remembers the versions that it has checked."""
    return Programs(Channel(packages, mirror), report)


def _document(entry: Entry) -> SnapshotEntry:
    return {
        "name": entry.path.rpartition("/")[2],
        "type": entry.type,
        "size_bytes": entry.size_bytes,
        "mode": entry.mode,
        "modified_at": entry.modified_at,
    }
