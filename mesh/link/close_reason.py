"""The close reason that a node sends to a peer that it rejects permanently.

A node that was removed while offline, or disconnected before it read that log entry, could not otherwise learn of its
removal. So a peer that proves it holds a removed member's key gets the close reason, but no hello or other information
about the mesh. A peer whose key never belonged to a member gets nothing.

A close reason is one peer's claim, not a committed fact. `daemon.cluster.eviction` decides how to act on it.
"""

from __future__ import annotations

from enum import Enum

from mesh.dataclass import dataclass
from mesh.errors import RefusedError
from mesh.link.framing import CLOSE_REASON_BYTES_MAX, FrameKind, encode_frame
from mesh.versioned import Codec, Limits

CLOSE_REASONS = Codec(Limits(total_bytes_max=CLOSE_REASON_BYTES_MAX, text_bytes_max=32, bytes_max=0, items_max=8))


class Reason(Enum):
    REMOVED = "removed"  # the node with this key was removed from the cluster state
    CLONED = "twin"  # another live process has this identity and wins the tie; the cluster state records neither
    REPLACED = "replaced"  # another live process has this identity, and the cluster state records its boot


EXPLANATIONS = {
    Reason.REMOVED: "the node was removed from the mesh",
    Reason.CLONED: "a clone of the node with the same key is already connected",
    Reason.REPLACED: "the node was replaced by another instance with the same key",
}


@CLOSE_REASONS.message("link.last-word")
@dataclass(frozen=True, slots=True)
class CloseReason:
    reason: Reason
    epoch: int  # the epoch of the sender's cluster state
    index: int  # the sender's applied log index


class RejectedByPeer(RefusedError):
    """The peer has permanently rejected this node and sent a close reason."""

    def __init__(self, close_reason: CloseReason) -> None:
        super().__init__("the peer rejected this node", why=EXPLANATIONS[close_reason.reason], code="link.dismissed")
        self.close_reason = close_reason


def close_reason_frame(close_reason: CloseReason) -> bytes:
    """Encode the final frame of a connection, which gives the peer the reason why it is rejected permanently."""
    return encode_frame(FrameKind.LAST_WORD, CLOSE_REASONS.encode(close_reason))


def read_close_reason(payload: bytes) -> CloseReason:
    """Decode the close reason that a peer sent.

    Raises:
        ProtocolError: The payload is malformed.
        UpgradeNeeded: The payload comes from a newer version.
    """
    return CLOSE_REASONS.decode(payload, CloseReason)
