"""The inputs and the result of translating a compose project."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import field
from enum import Enum
from typing import TYPE_CHECKING

from daemon.apps.compose.problems import Ignored, Place
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import Manifest

if TYPE_CHECKING:
    from scheduler.images.config import ImageConfig
    from scheduler.shares.choice import Shares


EXTERNAL_PREFIX = "volume:"
"""Begins the key of an external volume among the answers, which are otherwise by path."""


class FolderUse(Enum):
    """The user's choice for a mounted folder."""

    IMPORT = "import"  # copy it into a volume once
    SHIP = "ship"  # copy it into the container for each run; the container's changes are lost
    SHARE = "share"  # mount it where it is, on the node that shares it
    EMPTY = "empty"  # give the container a new volume, without the content that the mount has under Docker


class Condition(Enum):
    STARTED = "service_started"
    HEALTHY = "service_healthy"
    COMPLETED = "service_completed_successfully"


@dataclass(frozen=True, slots=True)
class Facts:
    """The state of the mesh, and the user's answers. The translation picks out what belongs to the project."""

    images: Mapping[str, ImageConfig] = field(default_factory=dict)  # by service, once the image is prepared
    volumes: Mapping[str, Collection[str]] = field(default_factory=dict)  # names by app, also of removed apps
    apps: Mapping[str, Manifest] = field(default_factory=dict)  # the current manifest of every deployed app
    folders: Mapping[str, FolderUse] = field(default_factory=dict)  # by `Question.folder`
    shares: Shares = field(default_factory=dict)
    node: str = ""  # the name of the node that translates
    host_paths: Mapping[str, str] = field(default_factory=dict)  # by a mount's source, if the client is on that node
    replicas: Mapping[str, int] = field(default_factory=dict)  # by deployed app
    may_detach: bool = False  # the user has consented to leaving data behind


@dataclass(frozen=True, slots=True)
class Dependency:
    service: str
    condition: Condition


@dataclass(frozen=True, slots=True)
class Import:
    """A folder to copy into a new volume before any service uses that volume."""

    folder: str  # relative to the source
    app: str
    volume: str


@dataclass(frozen=True, slots=True)
class Question:
    """A mount for which the user must choose a `FolderUse`."""

    folder: str  # a path, which is relative if it is in the source; or `EXTERNAL_PREFIX` and a volume's name
    services: tuple[str, ...]
    target: str  # its path in the first of these services
    place: Place
    volume: str = ""  # APP/NAME of the empty volume that it would become; "" for a writable folder with content


@dataclass(frozen=True, slots=True)
class PlannedApp:
    """The app that one service becomes."""

    service: str
    app: str
    text: str = field(repr=False)  # the app.yaml to deploy; a command in it may contain a variable's value
    shown: str  # the same for display, without such values
    manifest: Manifest = field(repr=False)  # parsed from `text`
    secrets: Mapping[str, str] = field(repr=False)  # all of the app's own secrets
    dependencies: tuple[Dependency, ...]
    must_complete: bool  # a worker without replicas, whose release command does the work
    paths: tuple[str, ...]  # the files and folders of the source that its bundle needs
    imports: tuple[Import, ...]  # into this app's volumes
    place: Place


@dataclass(frozen=True, slots=True)
class Translation:
    """A project's apps. Deploy them only if there are no questions and the facts had every image."""

    project: str
    apps: tuple[PlannedApp, ...]  # in the order of deployment
    questions: tuple[Question, ...]  # until they are answered, the manifests ship these folders, or have the volumes
    data_folders: tuple[str, ...]  # those of the source that are volumes, and hold nothing that an app ships or builds
    ignored: tuple[Ignored, ...]
    notices: tuple[str, ...]
    new_folders: tuple[str, ...] = ()  # the mounted paths that become empty volumes, and could be shared instead
    emptied: tuple[Question, ...] = ()  # the questions that `FolderUse.EMPTY` has answered

    @property
    def ignored_note(self) -> str:
        """One sentence that lists the ignored keys, or "" if there are none."""
        keys = sorted({each.key for each in self.ignored})
        return f"these keys have no effect on a mesh and are ignored: {', '.join(keys)}" if keys else ""
