"""Fencing: drop Raft messages from nodes that were wiped, restored or cloned, or that missed a disaster recovery.

To recognize them, the cluster state registers the id of each node's log store and its latest boot (process start).

A replica that lost its log, or runs on an old copy of it, has forgotten its votes and acknowledgements, so its replies
must not count towards a quorum. Its messages as a *leader* are accepted: a quorum of other replicas elected it, and a
follower with an outdated cluster state could otherwise never catch up.

For the same reason, the list of registered stores is valid only as of the index at which it was applied. A whole mesh
may restart from an old snapshot, with a replica's re-admission in the log but not yet known to be committed. So a
replica that became a voter *after* that index is accepted; otherwise no leader could be elected to commit those
entries.
"""

from __future__ import annotations

from collections.abc import Mapping
from operator import attrgetter

from consensus.raft.core import Core
from consensus.raft.messages import REPLIES, Envelope, EpochOver, ReplicaMark
from consensus.raft.outputs import MessageFenced, NewerEpochSeen
from mesh.names import NodeId

_BOOT = attrgetter("store_id", "boot_counter", "boot_nonce")


class Fences:
    """Drops Raft messages from wiped, restored or cloned nodes, which may have forgotten their votes and entries.

    It compares each sender's log id and process run with those recorded in the cluster state.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._known: dict[NodeId, ReplicaMark] = {}
        self._known_at = 0
        self._newest: dict[NodeId, ReplicaMark] = {}
        self._reported: dict[NodeId, str] = {}
        self._reported_epoch = core.epoch

    def set_known(self, known: Mapping[NodeId, ReplicaMark]) -> None:
        """Set the log id and latest process run expected of each sender, from the applied cluster state."""
        self._known = dict(known)
        self._known_at = self._core.log.applied
        self._reported.clear()

    def admits(self, envelope: Envelope) -> bool:
        """Return whether to process a Raft message, or drop it because its sender is stale, wiped or cloned.

        The caller has checked that it is for this group and from another node.
        """
        if envelope.epoch != self._core.epoch:
            self._answer_other_epoch(envelope)
            return False
        sender = envelope.sender
        is_reply = isinstance(envelope.body, REPLIES)
        if is_reply and not self._core.members.current.includes(sender.node_id):
            return False  # probably from a removed replica, which is in no quorum
        if is_reply and self.is_foreign(sender):
            why: str | None = "its Raft log is not the registered one"
        else:
            why = self._stale_boot_reason(sender)
        if why is not None and self._reported.get(sender.node_id) != why:
            self._reported[sender.node_id] = why
            self._core.emit(MessageFenced(sender.node_id, why))
        return why is None

    def is_foreign(self, mark: ReplicaMark) -> bool:
        """Return whether a node's log id differs from the id that the cluster state records, as after a disk wipe.

        Return False if a later log entry made the node a voter, because the recorded id may then be out of date.
        """
        if self._known.get(mark.node_id, mark).store_id == mark.store_id:
            return False
        return not self._core.members.was_promoted_after(mark.node_id, self._known_at)

    def trusted_boot(self, node_id: NodeId) -> bytes | None:
        """Return the nonce of a node's registered boot, unless the node has been heard with another one since."""
        known = self._known.get(node_id)
        if known is None or self._newest.get(node_id, known).boot_nonce != known.boot_nonce:
            return None
        return known.boot_nonce

    def _answer_other_epoch(self, envelope: Envelope) -> None:
        """Handle a message from another epoch, which means that one side missed a recovery from quorum loss.

        An outdated sender gets `EpochOver`. If this node is outdated it only emits an event, so replies cannot loop.
        """
        sender = envelope.sender.node_id
        if envelope.epoch < self._core.epoch:
            self._core.send(sender, EpochOver())
        elif envelope.epoch > self._reported_epoch:
            self._reported_epoch = envelope.epoch
            self._core.emit(NewerEpochSeen(envelope.epoch, sender))

    def _stale_boot_reason(self, mark: ReplicaMark) -> str | None:
        known = self._known.get(mark.node_id)
        newest = self._newest.get(mark.node_id)
        if known is not None and known is newest and _BOOT(known) == _BOOT(mark):
            return None  # the common case
        if known is not None and known.store_id == mark.store_id and known.boot_counter >= mark.boot_counter:
            if known.boot_counter > mark.boot_counter:
                return "a later boot of the sender is registered"
            if known.boot_nonce != mark.boot_nonce:
                return "another copy of the sender registered this boot first"
            if newest is None or newest.boot_counter <= known.boot_counter:
                newest = self._newest[mark.node_id] = known  # the registered boot wins, whichever copy was heard first
        elif known is not None and known.store_id == mark.store_id and not mark.descends_from(known):
            return "its state does not follow from its registered boot"
        if newest is None or newest.store_id != mark.store_id or newest.boot_counter < mark.boot_counter:
            self._newest[mark.node_id] = mark
            return None
        if newest.boot_counter > mark.boot_counter:
            return "the sender has restarted since"
        if newest.boot_nonce != mark.boot_nonce:
            return "two running copies of this node have the same boot counter"
        return None
