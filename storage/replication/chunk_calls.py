"""The RPC messages with which nodes store, fetch and list chunks.

Requests that store or locate chunks carry the sender's layout version. A fetch needs none, because a chunk's name is
the hash of its content.
"""

from __future__ import annotations

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits
from storage.chunks.chunks import CHUNK_BYTES
from storage.replication.room import CopyKind

CHUNKS = Codec(Limits(text_bytes_max=128, bytes_max=CHUNK_BYTES + 512, items_max=4096, lists_max=20_000))

NAMES_MAX = 4096
"""The most names in one response."""

OUTDATED = "layout.outdated"
"""The error code for a caller with an outdated layout. It runs a read barrier and retries once."""


@CHUNKS.message("chunk.keep", version=2)
@dataclass(frozen=True, slots=True)
class StoreChunk:
    """A request to store a copy of a chunk."""

    name: bytes
    ciphertext: bytes
    version: int  # of the layout
    kind: CopyKind = added(31, CopyKind.REQUIRED)


@CHUNKS.message("chunk.kept")
@dataclass(frozen=True, slots=True)
class ChunkStored:
    """The reply that a chunk is stored durably."""


@CHUNKS.message("chunk.taken")
@dataclass(frozen=True, slots=True)
class ChunkTaken:
    """The reply that a node has accepted a chunk without fsync. It is readable now, and durable within a minute."""


@CHUNKS.message("chunk.fetch")
@dataclass(frozen=True, slots=True)
class FetchChunk:
    name: bytes


@CHUNKS.message("chunk.only-copy", level=31)
@dataclass(frozen=True, slots=True)
class OnlyCopy:
    """Tells a node that it has the only copy of a chunk, so that it reports this before its next repair scan."""

    name: bytes


@CHUNKS.message("chunk.content")
@dataclass(frozen=True, slots=True)
class ChunkContent:
    ciphertext: bytes


@CHUNKS.message("chunk.ask", version=2)
@dataclass(frozen=True, slots=True)
class AskChunks:
    """Asks a node which of the named chunks it stores, and whether it agrees on which nodes should store them."""

    names: tuple[bytes, ...]
    version: int


@CHUNKS.message("chunk.held")
@dataclass(frozen=True, slots=True)
class ChunksHeld:
    held: tuple[bool, ...]
    agrees: bool


@CHUNKS.message("chunk.list")
@dataclass(frozen=True, slots=True)
class ListChunks:
    """Asks a node to list the chunks that it stores in the given partitions (ranges of chunk hashes).

    The node then rejects writes to those partitions from senders with an older partition-to-node layout.
    """

    partitions: tuple[int, ...]  # ascending
    after: bytes  # the last name of the answer before; b"" at first
    version: int


@CHUNKS.message("chunk.names")
@dataclass(frozen=True, slots=True)
class ChunkNames:
    names: tuple[bytes, ...]  # ascending; `NAMES_MAX` of them if there may be more


@CHUNKS.message("chunk.ask-uploads")
@dataclass(frozen=True, slots=True)
class AskUploads:
    """Asks a node for the age of its oldest upload that may still commit, so garbage collection spares its chunks."""


@CHUNKS.message("chunk.oldest-upload")
@dataclass(frozen=True, slots=True)
class OldestUpload:
    began_s_ago: float  # 0: there is none


@CHUNKS.message("chunk.ask-debts")
@dataclass(frozen=True, slots=True)
class BacklogRequest:
    """Asks a node for its repair backlog: the chunk copies that it must still transfer, and when it will finish."""


@CHUNKS.message("chunk.debt")
@dataclass(frozen=True, slots=True)
class MissingCopies:
    node_id: NodeId  # the node that lacks them
    copies: int


@CHUNKS.message("chunk.debts")
@dataclass(frozen=True, slots=True)
class NodeBacklog:
    missing: tuple[MissingCopies, ...]
    left_s: float | None  # at its rate so far; None if it has no rate yet, or is stuck
    one_copy: int = added(31, 0)  # chunks that have only this node's copy, for lack of room
    two_copies: int = added(31, 0)


STORE = Method("chunks.keep", StoreChunk, ChunkStored, CHUNKS, Role.TRUSTED, Priority.BULK, CallType.UNARY)
STORE_UNSYNCED = Method("chunks.leave", StoreChunk, ChunkTaken, CHUNKS, Role.TRUSTED, Priority.BULK, CallType.UNARY)
VERIFY = Method("chunks.vouch", FetchChunk, ChunkStored, CHUNKS, Role.TRUSTED, Priority.BULK, CallType.UNARY)
ONLY_COPY = Method("chunks.only", OnlyCopy, ChunkStored, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
FETCH = Method(
    "chunks.fetch",
    FetchChunk,
    ChunkContent,
    CHUNKS,
    Role.TRUSTED,
    Priority.BULK,
    CallType.UNARY,
    has_large_response=True,
)
HAS = Method("chunks.ask", AskChunks, ChunksHeld, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
LIST = Method("chunks.list", ListChunks, ChunkNames, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
UPLOADS = Method("chunks.uploads", AskUploads, OldestUpload, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
BACKLOG = Method("chunks.debts", BacklogRequest, NodeBacklog, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
