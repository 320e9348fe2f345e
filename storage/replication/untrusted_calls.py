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
from storage.replication.chunk_calls import CHUNKS, ChunkContent, ChunkKept, ChunkNames, FetchChunk

NONCE_BYTES = 32


@CHUNKS.message("guest.keep")
@dataclass(frozen=True, slots=True)
class KeepForOthers:
    """Asks an untrusted node to store a chunk, and to reply once it is durable."""

    name: bytes
    sealed: bytes


@CHUNKS.message("guest.names")
@dataclass(frozen=True, slots=True)
class Named:
    """A list of chunk names (hashes), sent to ask an untrusted node to look up or delete its copies of those chunks."""

    names: tuple[bytes, ...]


@CHUNKS.message("guest.held")
@dataclass(frozen=True, slots=True)
class SaidToBeHeld:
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


def proof_of(sealed: bytes, asked: ProveChunk) -> bytes:
    """Return the correct answer to a challenge."""
    return blake3(sealed[asked.start : asked.end], key=asked.nonce).digest()


GUEST_KEEP = Method(
    "guest.keep", KeepForOthers, ChunkKept, CHUNKS, Role.TRUSTED, Priority.BULK, CallType.UNARY, for_guests=True
)
GUEST_FETCH = Method(
    "guest.fetch",
    FetchChunk,
    ChunkContent,
    CHUNKS,
    Role.TRUSTED,
    Priority.BULK,
    CallType.UNARY,
    for_guests=True,
    answers_at_length=True,
)
GUEST_ASK = Method(
    "guest.ask", Named, SaidToBeHeld, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, for_guests=True
)
GUEST_LIST = Method(
    "guest.list", FetchChunk, ChunkNames, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, for_guests=True
)
"""Lists the names after the given one, which need not exist; b"" starts at the beginning."""

GUEST_DROP = Method(
    "guest.drop", Named, ChunkKept, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, for_guests=True
)
GUEST_PROVE = Method(
    "guest.prove", ProveChunk, ChunkProof, CHUNKS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, for_guests=True
)
