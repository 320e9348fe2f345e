"""The arguments and results of the volume tools."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost
    from scheduler.runtimes.private_mount import PrivateMount


@dataclass(frozen=True, slots=True)
class Job:
    """The user and the scratch directory of one operation on an app's volumes."""

    user: str  # the name for `Sandbox.owner_of`, which must give the uid of the app's own runs
    folder: Path  # its parent exists, and the user can traverse it; the caller removes it
    host: ContainerHost | None = None  # for a container's volumes, whose files keep their owners
    joins: PrivateMount | None = None  # the store that has the job's folders


@dataclass(frozen=True, slots=True)
class Source:
    """A volume to take a snapshot of."""

    name: str
    folder: Path
    state: Path  # holds the mirror and the notes; the tools create it, and the caller removes it with `folder`
    pause: bool
    parent: str  # the id of the volume's latest snapshot, or ""
    mount: PrivateMount | None = None  # the store that has `folder`


@dataclass(frozen=True, slots=True)
class Saved:
    """A snapshot of a volume."""

    snapshot: str  # the parent's id if nothing changed; `EMPTY` for a volume without files
    size_bytes: int
    ownership: tuple[int, int, int] | None = None  # the uid, gid and mode of a container's folder


@dataclass(frozen=True, slots=True)
class FirstMount:
    """A container that is about to mount a new or an imported volume, or a file from one."""

    image_id: str
    path: str
    user: str
    is_writable: bool
    is_foreign: bool  # the volume's files come from elsewhere
    is_mounted: bool  # another container has it


@dataclass(frozen=True, slots=True)
class SeenFolder:
    """The place on this node of a folder that a container sees."""

    root: Path  # its writable layer, or one of its volumes
    path: str  # absolute, as if `root` were the root directory
    image_id: str = ""  # the image below the layer; "" for a volume
    mount: PrivateMount | None = None  # the store that has `root`


@dataclass(frozen=True, slots=True)
class Program:
    """An executable on this machine."""

    path: Path  # without links
    readable: tuple[Path, ...] = ()  # what a sandbox must show for it, besides the system's directories
