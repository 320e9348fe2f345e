"""Stops this node when peers, on closing their connections, report that it was removed or replaced by a clone.

The cluster state is the only authority on membership, but a removed node can no longer read it. The node therefore
accepts its removal once the voters that report it would form a quorum together with the node itself, because at least
that many others must have committed it. That takes one report with three voters, and two with five. Trusted members are
assumed to crash but not to lie. Reports from an earlier epoch are ignored, because a recovery may have undone the
removal. One report from a later epoch is enough, because a recovery has replaced the voters that this node knows.

One peer that has seen both copies is enough to prove that this node has a clone. A boot that is already registered
stops only if the peer has a newer cluster state, in which the clone is registered.
"""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger import Ledger
from daemon.cluster.fencing import FencingCheck, clone_running_error, removed_error, replaced_error
from mesh.errors import FreecloudError
from mesh.link.close_reason import CloseReason, Reason
from mesh.names import NodeId
from mesh.security.trust import TrustStore


class EvictionReports:
    """Counts peers' reports that this node was removed or replaced, and stops the node when there are enough."""

    def __init__(
        self, ledger: Ledger, trust: TrustStore, fencing: FencingCheck, stop_with: Callable[[FreecloudError], None]
    ) -> None:
        self._ledger = ledger
        self._trust = trust
        self._fencing = fencing
        self._stop_with = stop_with
        self._reported_removed: set[NodeId] = set()

    def handle_close(self, node_id: NodeId, word: CloseReason) -> None:
        """Handle a peer's reason for closing its link permanently, and stop this node if that proves its eviction."""
        peer = self._trust.get(node_id)
        mesh = self._ledger.state.mesh
        if peer is None or not peer.trusted or (mesh is not None and word.epoch < mesh.epoch):
            return
        match word.reason:
            case Reason.REMOVED:
                self._reported_removed.add(node_id)
                # A node that lost its Raft state knows no voters, so it counts the members from its mesh file.
                voters = self._ledger.quorum().voters or self._trust.members()
                is_recovered = mesh is not None and word.epoch > mesh.epoch
                if is_recovered or len(self._reported_removed.intersection(voters)) >= max(1, len(voters) // 2):
                    self._stop_with(removed_error())
            case Reason.CLONED | Reason.REPLACED if (
                self._fencing.is_registered and not self._fencing.boot_applied.is_set()
            ):
                # The peer has not applied our registration yet. The clone will stop when it sees that entry, so
                # stopping here would end both.
                pass
            case Reason.CLONED | Reason.REPLACED if not self._fencing.boot_applied.is_set():
                if (error := self._fencing.report_clone(clone_running_error(peer.name))) is not None:
                    self._stop_with(error)
            case Reason.REPLACED if word.index > self._ledger.state.applied:
                # Peers now reject this boot's links, so it would never receive the entry that replaced it.
                self._stop_with(replaced_error(peer.name))
            case _:
                pass
