"""The RPC methods that read a node's stores of replicated volumes."""

from __future__ import annotations

from consensus.ledger.features.replica_sets import LogEnd
from daemon.apps.volumes.messages import FILE_MESSAGES, MESSAGES, Piece
from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method


@FILE_MESSAGES.message("volumes.inspect-store", level=31)
@dataclass(frozen=True, slots=True)
class InspectStore:
    app: str
    replication: str  # the id that the store must have recorded
    member: str


@FILE_MESSAGES.message("volumes.store-facts", level=31)
@dataclass(frozen=True, slots=True)
class StoreFacts:
    """What a node has read from the files of a store, whether or not a member runs on it."""

    is_complete: bool = False
    end: LogEnd = (0, 0)
    changed_ms: int = 0  # the time of its last change, by the clock of the primary that made it
    folders: tuple[str, ...] = ()  # the volumes' folders in its root, as NAME.ID
    cannot_mount: str = ""  # why this node cannot be a primary
    problem: str = ""  # why it cannot be read


@MESSAGES.message("volumes.read-store", level=31)
@dataclass(frozen=True, slots=True)
class ReadStore:
    """Asks for a tar archive of one volume in a kept store."""

    app: str
    name: str
    member: str


INSPECT_STORE = Method(
    "volumes.inspect-store", InspectStore, StoreFacts, FILE_MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM
)
"""It has one response, which may take longer than a unary call is allowed."""

READ_STORE = Method("volumes.read-store", ReadStore, Piece, MESSAGES, Role.TRUSTED, Priority.BULK, CallType.STREAM)
