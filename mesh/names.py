"""Node ids, mesh ids and member roles.

A node's id is a hash of its public key, so it can be verified from the key and cannot be chosen.
"""

from __future__ import annotations

import base64
import hashlib
from enum import Enum
from functools import lru_cache
from typing import NewType

NodeId = NewType("NodeId", str)
"""26 characters of lower-case base32: 128 bits of BLAKE2b over the Ed25519 public key."""

MeshId = NewType("MeshId", str)
"""26 characters of lower-case base32, drawn at random when a mesh is made."""


def node_id_of(public_key: bytes) -> NodeId:
    """Compute a node's id from its 32-byte Ed25519 public key."""
    if len(public_key) != 32:
        raise ValueError("an Ed25519 public key must be 32 bytes long")
    return NodeId(base32(hashlib.blake2b(public_key, digest_size=16, person=b"freecloud-node").digest()))


@lru_cache(maxsize=1024)  # each datagram names its sender
def base32(raw: bytes) -> str:
    """Encode bytes as lower-case base32 without padding."""
    return base64.b32encode(raw).decode().rstrip("=").lower()


class Role(Enum):
    """The role that an RPC method requires of its caller. It is checked against the cluster state on every call.

    Each role includes the ones listed before it. ANYONE is used only for the join handshake.
    """

    ANYONE = "anyone"
    MEMBER = "member"
    TRUSTED = "trusted"
    VOTER = "voter"
