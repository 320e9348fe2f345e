"""The format of a standalone node's folder: one signed index, and the encrypted parts that it lists.

A source archive or a build is cut into parts. Each part is a sealed box for the node's key and is named by the hash of
that ciphertext, so a name reveals nothing, and the index authenticates every part. The index is signed by a keeper's
node key and then sealed in the same way. No I/O.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterable, Mapping
from dataclasses import field

from blake3 import blake3

from consensus.ledger.features.packages import DependencyLock, PackageLock
from consensus.ledger.features.standalone import SavedObject
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ExhaustedError, ProtocolError, RefusedError, UpgradeNeeded
from mesh.names import MeshId, NodeId
from mesh.security.identity import Identity, encrypt_to, verify_signature
from mesh.versioned import Codec, Limits

NAME_BYTES = 32
INDEX_NAME = bytes(NAME_BYTES)

PART_BYTES = 1024 * 1024
SEAL_BYTES = 48
"""A sealed box adds a public key and a tag."""

INDEX_BYTES_MAX = 4 * 1024 * 1024
DOMAIN = b"freecloud standalone index"
REFUSED = "standalone.refused"

INDEXES = Codec(Limits(total_bytes_max=1 << 25, bytes_max=1 << 25))


@INDEXES.message("standalone.index")
@dataclass(frozen=True, slots=True)
class Index:
    """Everything that one node needs to start its apps."""

    mesh_id: MeshId
    node_id: NodeId
    epoch: int
    applied: int  # the Raft log index that the orders reflect
    orders: bytes = field(repr=False)  # encoded as for a link
    locks: tuple[PackageLock, ...] = ()
    objects: tuple[SavedObject, ...] = ()
    dependencies: tuple[DependencyLock, ...] = added(31, ())


@INDEXES.message("standalone.signed")
@dataclass(frozen=True, slots=True)
class SignedIndex:
    signer: NodeId
    signature: bytes
    index: bytes = field(repr=False)


def seal_index(index: Index, signer: Identity, public_key: bytes) -> bytes:
    """Sign an index, and encrypt it to a node's key. Raise ExhaustedError if it is too large."""
    encoded = INDEXES.encode(index)
    sealed = encrypt_to(public_key, INDEXES.encode(SignedIndex(signer.node_id, signer.sign(DOMAIN, encoded), encoded)))
    if len(sealed) > INDEX_BYTES_MAX:
        raise ExhaustedError(f"the node's settings, secrets and package locks exceed {INDEX_BYTES_MAX >> 20} MiB")
    return sealed


def open_index(sealed: bytes, me: Identity, mesh_id: MeshId, signers: Mapping[NodeId, bytes]) -> Index:
    """Decrypt and verify an index.

    Args:
        signers: The public keys of the trusted members that this node knows.

    Raises:
        RefusedError: It is not an index that one of them wrote for this node.
    """
    if len(sealed) > INDEX_BYTES_MAX:
        raise _refused("index", f"it is larger than {INDEX_BYTES_MAX >> 20} MiB")
    try:
        signed = INDEXES.decode(me.decrypt(sealed), SignedIndex)
        if signed.signer not in signers:
            raise _refused("index", "its signer is not among the trusted nodes that this node knows")
        if not verify_signature(signers[signed.signer], DOMAIN, signed.index, signed.signature):
            raise _refused("index", "its signature is invalid")
        index = INDEXES.decode(signed.index, Index)
    except DamagedError:
        raise _refused("index", "it was altered or truncated, or is for another node") from None
    except UpgradeNeeded:
        raise _refused("index", "a newer version of freecloud wrote it") from None
    except ProtocolError:
        raise _refused("index", "it is malformed") from None
    if (index.mesh_id, index.node_id) != (mesh_id, me.node_id):
        raise _refused("index", "it was signed for another node or mesh")
    return index


def name_of(part: bytes) -> bytes:
    return blake3(part).digest()


def names_in(saved: SavedObject) -> list[bytes]:
    """Return the names of an object's parts, in order."""
    return [saved.parts[at : at + NAME_BYTES] for at in range(0, len(saved.parts), NAME_BYTES)]


def open_part(sealed: bytes | None, name: bytes, me: Identity) -> bytes:
    """Verify and decrypt a part that the index lists. Raise RefusedError if it is missing or another."""
    what = f"object {name.hex()[:16]}"
    if sealed is None:
        raise _refused(what, "it is missing")
    if name_of(sealed) != name:
        raise _refused(what, "it does not match its hash in the index")
    try:
        return me.decrypt(sealed)
    except DamagedError:
        raise _refused(what, "it is for another node") from None


async def cut(pieces: AsyncIterable[bytes], size_bytes: int) -> AsyncGenerator[bytes]:
    """Regroup a stream into pieces of one size. Only the last may be shorter."""
    rest = bytearray()
    async for piece in pieces:
        rest += piece
        while len(rest) >= size_bytes:
            yield bytes(rest[:size_bytes])
            del rest[:size_bytes]
    if rest:
        yield bytes(rest)


def _refused(what: str, why: str) -> RefusedError:
    return RefusedError(f"refused the bucket's {what}", why=why, code=REFUSED)
