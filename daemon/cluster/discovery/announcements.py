"""The names under which members announce themselves on the LAN.

A name is a random nonce followed by a keyed hash of the node's id and address. The key is the mesh's id, which members
know without a quorum. Others on the LAN learn neither id, cannot tell which nodes share a mesh, and cannot reuse a
name for another address.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterable

from mesh.names import MeshId, NodeId

SERVICE_TYPE = "_freecloud._tcp.local."
NONCE_BYTES = 8
HASH_BYTES = 16


def announced_name(mesh_id: MeshId, node_id: NodeId, address: str, nonce: bytes) -> str:
    message = nonce + f"{node_id} {address}".encode()
    digest = hashlib.blake2b(message, key=mesh_id.encode(), digest_size=HASH_BYTES, person=b"freecloud-mdns").digest()
    return (nonce + digest).hex()


def announcer_of(name: str, address: str, mesh_id: MeshId, candidates: Iterable[NodeId]) -> NodeId | None:
    """Return the member that announces this name at this address, or None if it is none of the candidates."""
    try:
        nonce = bytes.fromhex(name)[:NONCE_BYTES]
    except ValueError:
        return None
    for node_id in candidates:
        if hmac.compare_digest(announced_name(mesh_id, node_id, address, nonce), name):
            return node_id
    return None
