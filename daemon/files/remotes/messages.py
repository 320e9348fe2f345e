"""The name of the remotes' record, and their RPCs."""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits
from storage.chunks.chunks import CHUNK_BYTES

RECORD = "storage:remotes"
"""The secret that lists all remotes. Its colon keeps it from apps and from the API for secrets."""

EMPTY_RECORD_BYTES = 28
"""A nonce and a tag: the ciphertext after the last remote was removed."""

REMOTES = Codec(Limits(bytes_max=CHUNK_BYTES + 512))


@REMOTES.message("remote.request")
@dataclass(frozen=True, slots=True)
class RemoteRequest:
    remote: str
    chunk: bytes = b""  # for `FETCH`
    index: int = 0  # of the Raft log, which the keeper applies before it answers


@REMOTES.message("remote.answer")
@dataclass(frozen=True, slots=True)
class RemoteAnswer:
    content: bytes  # a chunk, or a `RemoteProgress` in JSON


REPORT = Method("remotes.report", RemoteRequest, RemoteAnswer, REMOTES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
FETCH = Method(
    "remotes.fetch",
    RemoteRequest,
    RemoteAnswer,
    REMOTES,
    Role.TRUSTED,
    Priority.BULK,
    CallType.UNARY,
    has_large_response=True,
)
