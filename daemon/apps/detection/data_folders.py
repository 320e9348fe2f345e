"""Locates the data that the source of a process app or a container shows, and chooses the volume that keeps it."""

from __future__ import annotations

import posixpath
import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath

from daemon.apps.detection.image_layout import image_layout
from daemon.apps.detection.languages import COMMANDS, PACKAGE_FILES
from daemon.apps.detection.local_data import (
    SQLITE,
    UPLOADS,
    LocalData,
    Place,
    Runtime,
    Search,
    start_folder,
    with_scripts,
)
from daemon.apps.detection.project import Project
from scheduler.agent import file_kinds
from scheduler.manifest.detected_volumes import has_mount_in
from scheduler.manifest.image_volumes import mounted_paths
from scheduler.manifest.manifest import AppKind, Manifest, VolumeSpec

PATH_BYTES_MAX = 255
MEMORY_FOLDERS = ("/tmp", "/var/tmp", "/dev/shm")  # noqa: S108 - those of the app's sandbox
BUILD_OUTPUTS = ("dist", "build", "out", "public", "static", "staticfiles", "assets", ".next", ".output", "bin")
"""The names of folders that a build fills without naming them."""

_PLACEHOLDER = re.compile(r"(^|/)(\.git\w+|\.keep|\.placeholder|\.empty|\.DS_Store|README[\w.]*)$")
_JOURNAL = re.compile(r"-(wal|shm|journal)$")
_SYSTEM_FOLDER = re.compile(
    r"/(home(/[^/]+)?|root|opt|srv|run|var(/lib|/www)?|(usr|etc|bin|sbin|lib\w*|dev|proc|sys)(/.*)?)?"
)
_SUFFIXES = {"python": (".py",), "nodejs": (".js", ".mjs", ".cjs", ".ts"), "go": (".go",)}


class Folders(ABC):
    """The files of one release, and its data. All paths are written as the app's volumes have them."""

    data: list[LocalData]

    @abstractmethod
    def has_content(self, folder: str) -> bool:
        """Return whether the release ships or builds files in a folder, which a volume there would hide."""

    @abstractmethod
    def is_kept(self, manifest: Manifest, place: Place) -> bool:
        """Return whether the manifest has something at a place, or at a folder above it."""

    @abstractmethod
    def volume_for(self, manifest: Manifest, data: LocalData, place: Place) -> VolumeSpec | None:
        """Return a volume without a name that keeps a place, or None if there can be none."""

    @abstractmethod
    def obstacle(self, place: Place) -> tuple[str, str]:
        """Say why a place can have no volume, and what the owner can do."""

    @abstractmethod
    def is_lost(self, place: Place) -> bool:
        """Return whether the app can certainly write to a place without a volume, and would lose that."""

    def is_left_to_node(self, data: LocalData, place: Place) -> bool:
        """Return whether the app's node will give a volume to the data at a place, once the app has written it."""
        return False


class ProcessFolders(Folders):
    """The folder of a process app."""

    def __init__(self, project: Project, manifest: Manifest, variables: Mapping[str, str | None]) -> None:
        self._project, self._manifest = project, manifest
        inner = project.within(start_folder(manifest.command))
        if not _languages_of_packages(inner):
            inner = project.within(posixpath.dirname(manifest.install) or ".")
        languages = [name for name, sign in COMMANDS.items() if sign.search(manifest.command)]
        languages = languages or _languages(inner)
        self.data = _search(project, inner, languages, manifest, _runtime(manifest, manifest.command, variables))

    def has_content(self, folder: str) -> bool:
        if folder == "." or _ships_in(self._project, folder, _database_files(self.data)):
            return True
        if not self._manifest.build:
            return False
        name = posixpath.basename(folder)
        build = with_scripts(self._project, self._manifest.build, is_build=True)
        return (
            name in BUILD_OUTPUTS or re.search(rf"""[\s/"'`=]{re.escape(name)}(?![\w.-])(?! *=)""", build) is not None
        )

    def is_kept(self, manifest: Manifest, place: Place) -> bool:
        paths = [volume.path for volume in manifest.volumes] + [folder.path for folder in manifest.folders]
        return place.is_inside and _is_below(place.path, paths)

    def volume_for(self, manifest: Manifest, data: LocalData, place: Place) -> VolumeSpec | None:
        if not place.is_inside or len(place.path.encode()) > PATH_BYTES_MAX or place.folder in self._project.all_paths:
            return None
        if not self.has_content(place.folder) and not has_mount_in(manifest, place.folder):
            return VolumeSpec("", place.folder)
        if data.is_written_in_place and not place.is_folder:
            return VolumeSpec("", place.path, is_file=True)
        return VolumeSpec("", place.folder, is_merged=True)

    def obstacle(self, place: Place) -> tuple[str, str]:
        remedy = "make the app store it in its own folder, such as in data/"
        if self.is_lost(place):
            return "that folder is emptied at every restart", remedy
        return "a volume cannot have that path", remedy

    def is_lost(self, place: Place) -> bool:
        return _is_below(place.path, MEMORY_FOLDERS)


class ImageFolders(Folders):
    """The files of a container that is built from a Dockerfile. Its volumes can only be whole folders."""

    def __init__(self, project: Project, manifest: Manifest, variables: Mapping[str, str | None]) -> None:
        self._project, self._manifest = project, manifest
        self._layout = layout = image_layout(project, manifest)
        self.data = []
        if layout is None:
            return
        inner = project.within(layout.source_folder)
        runtime = _runtime(manifest, f"{manifest.command}\n{layout.command}", {**layout.variables, **variables})
        runtime = runtime._replace(folder=layout.source_folder, has_home=False)
        for data in _search(project, inner, _languages(inner), manifest, runtime):
            places = [place._replace(path=layout.in_image(place.path)) for place in data.places]
            self.data.append(data._replace(places=[place for place in places if place.path]))

    def has_content(self, folder: str) -> bool:
        layout = self._layout
        assert layout is not None
        if _SYSTEM_FOLDER.fullmatch(folder) and not layout.in_source(folder):
            return True
        if any(_is_below(path, [folder]) for path in (layout.workdir, *layout.filled)):
            return True
        databases = [layout.in_source(path) for path in _database_files(self.data)]
        return bool(layout.in_source(folder)) and _ships_in(self._project, layout.in_source(folder), databases)

    def is_kept(self, manifest: Manifest, place: Place) -> bool:
        return _is_below(place.path, mounted_paths(manifest))

    def volume_for(self, manifest: Manifest, data: LocalData, place: Place) -> VolumeSpec | None:
        assert self._layout is not None
        if manifest.volume_app not in ("", manifest.name) or len(place.path.encode()) > PATH_BYTES_MAX:
            return None
        for declared in self._layout.volumes:
            if _is_below(place.path, [declared]):
                return VolumeSpec("", declared)
        if _is_below(place.path, MEMORY_FOLDERS) or self.has_content(place.folder):
            return None
        return VolumeSpec("", place.folder)

    def obstacle(self, place: Place) -> tuple[str, str]:
        why = f"a deploy replaces a container's files, and {place.folder} is not a folder only for data"
        return why, "make the app store it in a folder of its own, such as data/, or name a folder in `volumes`"

    def is_lost(self, place: Place) -> bool:
        assert self._layout is not None
        # The entrypoint of an image with volumes may link the data into them.
        return not self._layout.volumes and not self._manifest.volume_app and not self._manifest.folders

    def is_left_to_node(self, data: LocalData, place: Place) -> bool:
        """See `scheduler.volumes.layer_data`. It can take other files for the output of the container's start."""
        assert self._layout is not None
        workdir = self._layout.workdir
        if self._manifest.volume_app not in ("", self._manifest.name) or not _is_below(place.path, [workdir]):
            return False
        if workdir == "/" or _is_below(workdir, MEMORY_FOLDERS):
            return False
        path = posixpath.relpath(place.path, workdir)
        if place.is_folder:
            return file_kinds.is_among_uploads(f"{path}/") and not file_kinds.is_disposable(f"{path}/")
        return data.title == SQLITE and not file_kinds.is_disposable(path)


def _runtime(manifest: Manifest, command: str, variables: Mapping[str, str | None]) -> Runtime:
    has_database = bool(manifest.database_app or manifest.engine or manifest.wants_postgres)
    has_database = has_database or "mysql" in dict(manifest.servers) or "DATABASE_URL" in variables
    others = "\n".join([manifest.release_command, *(job.command for job in manifest.cron)])
    return Runtime(command, variables, has_database, other_commands=others)


def _search(
    project: Project, inner: Project, languages: list[str], manifest: Manifest, runtime: Runtime
) -> list[LocalData]:
    found: list[LocalData] = []
    for language in languages:
        search = Search(project, inner, language, runtime)
        found += search.databases()
        if not manifest.bucket and manifest.kind is not AppKind.WORKER:
            found += search.uploads()
    return found


def _languages(folder: Project) -> list[str]:
    """List the languages of a folder's lists of packages, or else those of the files at its top."""
    if languages := _languages_of_packages(folder):
        return languages
    top = [path for path in folder.paths if "/" not in path]
    return [language for language, suffixes in _SUFFIXES.items() if any(path.endswith(suffixes) for path in top)]


def _languages_of_packages(folder: Project) -> list[str]:
    return [language for language, files in PACKAGE_FILES.items() if folder.first(*files)]


def _database_files(found: list[LocalData]) -> list[str]:
    return [place.path for data in found if data.title != UPLOADS for place in data.places]


def _ships_in(project: Project, folder: str, databases: list[str]) -> bool:
    """Return whether the source has files in a folder, other than placeholders and first versions of the databases."""
    for path in project.all_paths:
        if path.startswith(f"{folder}/") and not _PLACEHOLDER.search(path) and _JOURNAL.sub("", path) not in databases:
            return True
    return False


def _is_below(path: str, folders: Iterable[str]) -> bool:
    return any(PurePosixPath(path).is_relative_to(folder) for folder in folders)
