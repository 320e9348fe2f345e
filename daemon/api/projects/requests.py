"""Reads the request of a project's plan or deploy, and loads the compose files that it contains or refers to."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import Enum
from typing import IO, TYPE_CHECKING, Any, TypeVar

import trio

from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.projects.routes import DEPLOY
from daemon.apps.compose.loading import load
from daemon.apps.compose.plan import FolderUse
from daemon.apps.compose.sources import PathKind, RecordedSource, Recorder
from daemon.apps.projects.archives import ArchiveSource
from daemon.apps.projects.origin import FOLDER_ID
from daemon.cluster.level_check import require_level
from daemon.web.validation import decode_base64, strings_of
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.manifest.container_spec import CONTAINERS_LEVEL

if TYPE_CHECKING:
    from daemon.apps.compose.project import Project

E = TypeVar("E", bound=Enum)


@dataclass(frozen=True, slots=True)
class ProjectRequest:
    project: Project = field(repr=False)
    bundle: str | None
    is_bundle_whole: bool  # it is the project's folder, and not only what builds and `files` need
    private: frozenset[str]  # compose files, and the files of variables and secrets
    folders: Mapping[str, FolderUse]
    uploads: Mapping[str, str]  # ids by folder
    images: Mapping[str, list[str]]  # digests by service, for images that the client has built
    prune: bool
    folder_ids: tuple[str, ...]  # those that the project's folder may have; a new release records the first
    checks_pages: bool = True


async def read_request(call: Call) -> ProjectRequest:
    """Raises ComposeError with the file and line of each mistake."""
    wanted, services = await json_of(call, DEPLOY), call.services
    require_level(services.ledger.state, CONTAINERS_LEVEL, "this mesh cannot run compose projects yet")
    contents = {path: text.encode() for path, text in strings_of(wanted, "texts").items()}
    contents |= {path: decode_base64(text, "binaries") for path, text in strings_of(wanted, "binaries").items()}
    kinds, name, bundle = _choices(wanted, "paths", PathKind), wanted.get("folder") or "", wanted.get("bundle")
    variables, ids = strings_of(wanted, "variables"), tuple(wanted.get("folder_ids") or ())
    if not all(map(FOLDER_ID.fullmatch, ids)):
        raise UsageError("field 'folder_ids' has an invalid value", why="an id has 16 lowercase hexadecimal digits")

    def read(archive: IO[bytes] | None = None) -> tuple[Project, frozenset[str]]:
        source = RecordedSource(name, kinds, contents) if archive is None else ArchiveSource(name, archive, contents)
        recorder = Recorder(source, variables)
        project = load(
            recorder,
            files=wanted.get("files") or (),
            variables=variables,
            profiles=wanted.get("profiles") or (),
            name=wanted.get("name") or "",
            env_files=wanted.get("env_files") or (),
        )
        return project, frozenset(recorder.files) | project.secret_files

    is_whole = bundle is not None and not kinds
    if bundle is not None:
        await services.bundles.inspect(bundle)
    if bundle is None or not is_whole:
        project, private = await trio.to_thread.run_sync(read)
    else:
        project, private = await services.bundles.with_archive(bundle, read)
    images = {service: digests.split(",") for service, digests in strings_of(wanted, "images").items()}
    folders, uploads = _choices(wanted, "folders", FolderUse), strings_of(wanted, "uploads")
    prune, checks_pages = bool(wanted.get("prune")), not wanted.get("no_page_check")
    return ProjectRequest(project, bundle, is_whole, private, folders, uploads, images, prune, ids, checks_pages)


def _choices(wanted: dict[str, Any], name: str, kind: type[E]) -> dict[str, E]:
    try:
        return {path: kind(word) for path, word in strings_of(wanted, name).items()}
    except ValueError as error:
        words = ", ".join(each.value for each in kind)
        raise UsageError(f"field {name!r} has an invalid value", why=f"valid values: {words}") from error
