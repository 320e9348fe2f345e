"""The RPC messages from trusted nodes to the untrusted nodes that store extra copies of chunks.

An untrusted node sends no requests and cannot decrypt the chunks. Its replies are verified: a chunk against its hash,
and a proof of storage against another copy.
"""

from __future__ import annotations

from blake3 import blake3

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from storage.replication.chunk_calls import CHUNKS, ChunkContent, ChunkNames, ChunkStored, FetchChunk

NONCE_BYTES = 32


@CHUNKS.message("guest.keep")
@dataclass(frozen=True, slots=True)
class StoreUntrustedChunk:
    """Asks an untrusted node to store a chunk, and to reply once it is durable."""

    name: bytes
    ciphertext: bytes


@CHUNKS.message("guest.names")
@dataclass(frozen=True, slots=True)
class ChunkNameList:
    """A list of chunk names (hashes), sent to ask an untrusted node to look up or delete its copies of those chunks."""

    names: tuple[bytes, ...]


@CHUNKS.message("guest.held")
@dataclass(frozen=True, slots=True)
class ClaimedChunks:
    held: tuple[bool, ...]


@CHUNKS.message("guest.prove")
@dataclass(frozen=True, slots=True)
class ProveChunk:
    """A proof-of-storage challenge: hash a byte range of a chunk with a nonce, which requires the chunk itself."""

    name: bytes
    nonce: bytes  # random for each challenge
    start: int
    end: int


@CHUNKS.message("guest.proof")
@dataclass(frozen=True, slots=True)
class ChunkProof:
    digest: bytes


def proof_of(ciphertext: bytes, request: ProveChunk) -> bytes:
    """Return the correct answer to a challenge."""
    return blake3(ciphertext[request.start : request.end], key=request.nonce).digest()


UNTRUSTED_STORE = Method(
    "guest.keep",
    StoreUntrustedChunk,
    ChunkStored,
    CHUNKS,
    Role.TRUSTED,
    Priority.BULK,
    CallType.UNARY,
    allow_untrusted=True,
)
UNTRUSTED_FETCH = Method(
    "guest.fetch",
    FetchChunk,
    ChunkContent,
    CHUNKS,
    Role.TRUSTED,
    Priority.BULK,
    CallType.UNARY,
    allow_untrusted=True,
    has_large_response=True,
)
UNTRUSTED_HAS = Method(
    "guest.ask",
    ChunkNameList,
    ClaimedChunks,
    CHUNKS,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)
UNTRUSTED_LIST = Method(
    "guest.list", FetchChunk, ChunkNames, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, allow_untrusted=True
)
"""Lists the names after the given one, which need not exist; b"" starts at the beginning."""

UNTRUSTED_DROP = Method(
    "guest.drop",
    ChunkNameList,
    ChunkStored,
    CHUNKS,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)
UNTRUSTED_PROVE = Method(
    "guest.prove", ProveChunk, ChunkProof, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, allow_untrusted=True
)
