"""The request to plan or deploy a project, and the loading of the compose files that it contains or refers to."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import IO, TYPE_CHECKING

import trio

from daemon.apps.compose.loading import load
from daemon.apps.compose.plan import FolderUse
from daemon.apps.compose.sources import PathKind, RecordedSource, Recorder
from daemon.apps.projects.archives import ArchiveSource
from daemon.apps.projects.origin import Identity
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.records import read_record
from mesh.dataclass import dataclass

if TYPE_CHECKING:
    from daemon.apps.compose.project import Project


@dataclass(frozen=True, slots=True)
class ProjectDeployment:
    """A request to deploy a compose project. docs/guides/compose.md describes these as the fields of the API's body.

    The compose files are read from `contents` if there are `paths`, or else from the bundle.
    """

    folder: str = ""  # the name of the project's folder
    name: str = ""
    bundle: str | None = None
    paths: Mapping[str, PathKind] = field(default_factory=dict)
    contents: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    files: Sequence[str] = ()
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    folders: Mapping[str, FolderUse] = field(default_factory=dict)
    uploads: Mapping[str, str] = field(default_factory=dict)
    images: Mapping[str, list[str]] = field(default_factory=dict)
    prune: bool = False
    identity: Identity | None = None
    checks_pages: bool = True
    without: Sequence[str] = ()
    host_paths: Mapping[str, str] = field(default_factory=dict)
    pull: bool = False
    may_detach: bool = False


@dataclass(frozen=True, slots=True)
class ProjectRequest:
    """A `ProjectDeployment` whose compose files have been loaded."""

    project: Project = field(repr=False)
    bundle: str | None
    is_bundle_whole: bool  # it is the project's folder, and not only what builds and `files` need
    private: frozenset[str]  # compose files, and the files of variables and secrets
    folders: Mapping[str, FolderUse]
    uploads: Mapping[str, str]  # ids by folder
    images: Mapping[str, list[str]]  # digests by service, for images that the client has built
    prune: bool
    identity: Identity | None  # of the project's folder; new releases record it
    checks_pages: bool = True
    host_paths: Mapping[str, str] = field(default_factory=dict)  # see `Facts`
    is_named: bool = False  # the user has named the project, so it may replace another
    pull: bool = False  # ask the registries, although the services have images for their references
    may_detach: bool = False  # see `Facts`


async def load_request(services: AppComponents, wanted: ProjectDeployment) -> ProjectRequest:
    """Load the compose files. Raises ComposeError with the file and line of each mistake."""
    if services.ledger.leader is not None:  # the last deploy may have gone through another node
        await services.ledger.read_barrier(deadline=change_deadline(services))
    name, bundle, contents = wanted.folder, wanted.bundle, wanted.contents

    def remembered(project: str) -> Sequence[str]:
        return trio.from_thread.run_sync(read_record, services, project).without

    def read(archive: IO[bytes] | None = None) -> tuple[Project, frozenset[str]]:
        source = (
            RecordedSource(name, wanted.paths, contents) if archive is None else ArchiveSource(name, archive, contents)
        )
        recorder = Recorder(source, wanted.variables)
        project = load(
            recorder,
            files=wanted.files,
            variables=wanted.variables,
            profiles=wanted.profiles,
            name=wanted.name,
            env_files=wanted.env_files,
            without=wanted.without,
            remembered=remembered,
        )
        return project, frozenset(recorder.files) | project.secret_files

    is_whole = bundle is not None and not wanted.paths
    if bundle is not None:
        await services.bundles.inspect(bundle)
    if bundle is None or not is_whole:
        project, private = await trio.to_thread.run_sync(read)
    else:
        project, private = await services.bundles.with_archive(bundle, read)
    return ProjectRequest(
        project,
        bundle,
        is_whole,
        private,
        wanted.folders,
        wanted.uploads,
        wanted.images,
        wanted.prune,
        wanted.identity,
        wanted.checks_pages,
        host_paths=wanted.host_paths,
        is_named=bool(wanted.name),
        pull=wanted.pull,
        may_detach=wanted.may_detach,
    )
