"""Decides which process keeps its link when two processes connect with the same node identity.

Usually the node has just restarted, and its old link is not yet known to be dead. The older process is therefore
pinged, and the node counts as cloned only if it still responds. Then the process whose boot is recorded in the cluster
state wins. If neither is recorded, every peer picks the lower boot nonce.
"""

from __future__ import annotations

from mesh.link.close_reason import Reason
from mesh.link.hello import Hello

LIVENESS_PING_S = 1.0
"""The timeout of a ping that checks whether the process behind an old link is alive. A paused process counts as
dead, and learns of its replacement from the cluster state.
"""

ANY_BOOT = b"any"
"""A wildcard boot nonce for hosted nodes, whose processes overlap during a redeploy. The newer link always wins."""


def same_boot(one: Hello, other: Hello) -> bool:
    """Return whether two handshake messages come from the same run of a node, not from a restart or a clone."""
    return (one.boot_counter, one.boot_nonce) == (other.boot_counter, other.boot_nonce)


def older_wins(old: Hello, new: Hello, recorded_nonce: bytes) -> bool:
    """Return whether, of two live processes with the same node identity, the one that connected first keeps its link.

    Args:
        recorded_nonce: The node's boot nonce in the local copy of the cluster state.
    """
    if recorded_nonce in (new.boot_nonce, ANY_BOOT):
        return False
    return recorded_nonce == old.boot_nonce or old.boot_nonce <= new.boot_nonce


def rejection_reason(winner: Hello, recorded_nonce: bytes) -> Reason:
    """Return the close reason to send to the rejected one of two processes with the same node identity."""
    return Reason.REPLACED if winner.boot_nonce == recorded_nonce else Reason.CLONED
