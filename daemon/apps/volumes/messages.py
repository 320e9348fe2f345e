"""The RPC methods that reach the node of an app's volumes."""

from __future__ import annotations

from dataclasses import field

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits

PIECE_BYTES = 64 * 1024

MESSAGES = Codec(Limits(total_bytes_max=PIECE_BYTES + 1024, text_bytes_max=64, bytes_max=PIECE_BYTES, items_max=8))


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


TAKE_SNAPSHOT = Method(
    "volumes.take-snapshot", TakeSnapshot, SnapshotTaken, MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM
)
"""It has one response. It is a stream because it may take longer than a unary call is allowed."""

READ_FOLDER = Method("volumes.read-folder", ReadFolder, Piece, MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM)
