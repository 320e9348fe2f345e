"""A request to install or update a program, and the loading of its entry."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from dataclasses import field
from typing import IO

import trio

from daemon.apps.catalog.entry import Entry, read_entry
from daemon.apps.catalog.shipped import archive_of, shipped_entry
from daemon.apps.compose.sources import PathKind
from daemon.apps.projects.archives import ArchiveSource
from daemon.deploys.components import AppComponents
from mesh.dataclass import dataclass
from mesh.errors import MissingError, UsageError


@dataclass(frozen=True, slots=True)
class CatalogRequest:
    """A request to install or update a program."""

    name: str = ""  # of the installation; an install defaults to the entry's
    entry: str = ""  # one that this node has
    bundle: str | None = None  # or the user's own, on this node
    answers: Mapping[str, str] = field(default_factory=dict, repr=False)
    reuse_data: bool = False  # an install adopts the data, secrets and answers of a removed app
    folders: Mapping[str, str] = field(default_factory=dict)  # `folders` for the main app of an install


async def load_entry(services: AppComponents, request: CatalogRequest) -> Entry:
    if bool(request.entry) == (request.bundle is not None):
        raise UsageError("give either the field 'entry' or the field 'bundle'")
    if (bundle := request.bundle) is None:
        return await trio.to_thread.run_sync(shipped_entry, request.entry)
    if not services.bundles.has(bundle):
        raise MissingError("the entry's bundle is not stored on this node", hint="upload it with POST /v1/bundles")

    def read(archive: IO[bytes]) -> Entry:
        source = ArchiveSource("", archive, {})
        files = {path for path, kind in source.kinds.items() if kind is PathKind.FILE}
        return read_entry(lambda path: source.read(path) if path in files else None, bundle[:32], is_own=True)

    await services.bundles.inspect(bundle)
    return await services.bundles.with_archive(bundle, read)


async def source_of(services: AppComponents, request: CatalogRequest) -> str:
    """Return the bundle that all apps of the entry run from."""
    if request.bundle is not None:
        return request.bundle

    async def pieces() -> AsyncIterator[bytes]:
        yield await trio.to_thread.run_sync(archive_of, request.entry)

    return (await services.bundles.put(pieces())).bundle
