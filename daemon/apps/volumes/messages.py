"""The RPC methods that reach the node of an app's volumes, and the nodes of their members."""

from __future__ import annotations

from dataclasses import field

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits
from scheduler.manifest.container_spec import SharedMount
from scheduler.manifest.manifest import VolumeSpec
from scheduler.replication.volume_model import NodeReport

PIECE_BYTES = 64 * 1024
PATHS_MAX, PATH_BYTES_MAX = 200, 1024

MESSAGES = Codec(Limits(total_bytes_max=PIECE_BYTES + 1024, text_bytes_max=64, bytes_max=PIECE_BYTES, items_max=8))
FILE_MESSAGES = Codec(Limits(total_bytes_max=256 * 1024, text_bytes_max=1024, items_max=2048))

PROBLEM_CHARACTERS_MAX = 400
STORE_MESSAGES = Codec(Limits(text_bytes_max=4 * PROBLEM_CHARACTERS_MAX))
STREAM_TUNNEL = "volumes-stream"
PAUSE_TUNNEL = "volumes-pause"
"""Its header is a `TakeSnapshot`; see `daemon.apps.volumes.shared_pause`."""


@MESSAGES.message("volumes.take-snapshot")
@dataclass(frozen=True, slots=True)
class TakeSnapshot:
    app: str
    reason: str


@MESSAGES.message("volumes.snapshot-taken")
@dataclass(frozen=True, slots=True)
class SnapshotTaken:
    number: int  # 0: no volume was to be saved


@MESSAGES.message("volumes.read-folder")
@dataclass(frozen=True, slots=True)
class ReadFolder:
    """Asks for a tar archive of a folder that was set aside."""

    app: str
    name: str
    folder: str


@MESSAGES.message("volumes.piece")
@dataclass(frozen=True, slots=True)
class Piece:
    content: bytes = field(repr=False)


@FILE_MESSAGES.message("volumes.keep-files", level=31)
@dataclass(frozen=True, slots=True)
class KeepFiles:
    """Asks for the data that a replica has written outside its volumes."""

    replica_id: str
    may_keep: bool  # give the data a volume, instead of naming it
    wanted: tuple[VolumeSpec, ...] = ()  # the new volumes of the app's next release
    ignored: tuple[str, ...] = ()  # the paths at which a container's next release mounts something


@FILE_MESSAGES.message("volumes.kept-files", level=31)
@dataclass(frozen=True, slots=True)
class KeptFiles:
    added: tuple[str, ...] = ()  # a sentence for each volume that the app has got
    names: tuple[str, ...] = ()  # the first of the files that no volume keeps
    count: int = 0  # of all those files


@FILE_MESSAGES.message("volumes.find-files", level=31)
@dataclass(frozen=True, slots=True)
class FindFiles:
    """Asks at which of some paths in a process app's folder these volumes have a file."""

    app: str
    volumes: tuple[VolumeSpec, ...]
    paths: tuple[str, ...]


@FILE_MESSAGES.message("volumes.found-files", level=31)
@dataclass(frozen=True, slots=True)
class FoundFiles:
    paths: tuple[str, ...] = ()


@FILE_MESSAGES.message("volumes.keep-layer", level=31)
@dataclass(frozen=True, slots=True)
class KeepLayer:
    """Asks what an app's containers on a node have written at some paths, or has volumes created from that."""

    app: str
    paths: tuple[str, ...] = ()  # to look at
    wanted: tuple[VolumeSpec, ...] = ()  # to create instead, from the node's only container
    mounts: tuple[SharedMount, ...] = ()  # likewise, for the new volumes of one other app


@FILE_MESSAGES.message("volumes.layer-files", level=31)
@dataclass(frozen=True, slots=True)
class LayerFiles:
    containers: int = 0  # running or stopped
    changed: tuple[str, ...] = ()  # the paths below which one of them has written or deleted a file
    with_data: tuple[str, ...] = ()  # those with more than caches, logs and temporary files


@STORE_MESSAGES.message("volumes.get-stores", level=31)
@dataclass(frozen=True, slots=True)
class GetStores:
    """Asks a node for the state of all its members."""


@STORE_MESSAGES.message("volumes.stores", level=31)
@dataclass(frozen=True, slots=True)
class Stores:
    report: NodeReport


@STORE_MESSAGES.message("volumes.follow", level=31)
@dataclass(frozen=True, slots=True)
class Follow:
    """The header of a tunnel from a follower to its primary."""

    app: str
    member: str  # that receives the frames
    primary: str
    epoch: int


GET_STORES = Method(
    "volumes.get-stores", GetStores, Stores, STORE_MESSAGES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY
)

KEEP_LAYER = Method(
    "volumes.keep-layer", KeepLayer, LayerFiles, FILE_MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM
)
"""Its first response is empty, and shows that the node answers."""

KEEP_FILES = Method(
    "volumes.keep-files", KeepFiles, KeptFiles, FILE_MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM
)
"""Its first response is empty, and shows that the node answers."""

FIND_FILES = Method(
    "volumes.find-files", FindFiles, FoundFiles, FILE_MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM
)
"""It has one response, which may take longer than a unary call is allowed."""

TAKE_SNAPSHOT = Method(
    "volumes.take-snapshot", TakeSnapshot, SnapshotTaken, MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM
)
"""It has one response. It is a stream because it may take longer than a unary call is allowed."""

READ_FOLDER = Method("volumes.read-folder", ReadFolder, Piece, MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM)
