"""Chunked, resumable snapshot transfer from the leader to a follower.

The Raft core never stores snapshot data. The leader asks its driver for each chunk and sends it; the follower passes
the chunk to its driver and acknowledges the new offset. Only one chunk per transfer is in flight, so that snapshots do
not crowd out log replication.

Source: thesis §5.1–5.3, figure 5.3.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from consensus.raft.core import Core
from consensus.raft.messages import SnapshotChunk, SnapshotMeta, SnapshotReply
from consensus.raft.outputs import InstallSnapshot, NeedSnapshot, ReceivedChunk
from consensus.raft.progress import Progress, SnapshotTransfer
from mesh.names import NodeId


class SnapshotSender:
    """The leader's side of snapshot transfers. Each transfer's state is in the follower's `Progress`."""

    def __init__(self, core: Core) -> None:
        self._core = core

    def request_chunks(self, peers: Iterable[Progress], *, is_alive_after: float) -> None:
        """Request the snapshot chunks that are due from the driver.

        Unresponsive followers are skipped, and do not count towards the limit on concurrent transfers.
        """
        waiting = [peer for peer in peers if peer.transfer is not None and peer.heard_at > is_alive_after]
        active = sum(1 for peer in waiting if peer.transfer is not None and peer.transfer.is_active)
        for peer in waiting:
            transfer = peer.transfer
            assert transfer is not None, "only followers with a transfer wait"
            if not transfer.is_active and active >= self._core.config.snapshots_max:
                self._core.limit_hits["raft_snapshots"] += 1
                continue
            active += 0 if transfer.is_active else 1
            self._request_chunk(peer, transfer)

    def _request_chunk(self, peer: Progress, transfer: SnapshotTransfer) -> None:
        core = self._core
        if transfer.is_active and core.now - transfer.progressed_at > core.config.snapshot_stall_s:
            peer.probe()
            return
        if core.now - transfer.asked_at < core.config.snapshot_resend_s:
            return
        if not transfer.is_active:
            transfer.progressed_at = core.now
        if transfer.offset >= transfer.end:
            # All bytes arrived, but no installation was confirmed. Resend the last chunk to poll the follower.
            transfer.offset = transfer.last_offset
        transfer.asked_at = core.now
        core.needs.append(NeedSnapshot(peer.node_id, transfer.index, transfer.offset))

    def send_chunk(self, peer: Progress, chunk: SnapshotChunk) -> None:
        """Send a chunk supplied by the driver: the requested bytes, or the first chunk of a newer snapshot."""
        transfer = peer.transfer
        assert transfer is not None, "only followers with a transfer need bytes"
        assert chunk.offset == (transfer.offset if chunk.meta.index == transfer.index else 0), "these are other bytes"
        transfer.index = chunk.meta.index
        transfer.offset = transfer.last_offset = chunk.offset
        transfer.end = chunk.offset + len(chunk.payload) if chunk.done else inf
        self._core.send(peer.node_id, chunk)

    def receive_reply(self, peer: Progress, reply: SnapshotReply) -> None:
        """Record the offset that the follower acknowledged, and make the next chunk due immediately."""
        transfer = peer.transfer
        if transfer is None or reply.index != transfer.index or reply.offset == transfer.offset:
            return
        if reply.offset > transfer.offset:
            transfer.progressed_at = self._core.now
        transfer.offset = reply.offset
        is_complete = transfer.offset >= transfer.end
        transfer.asked_at = self._core.now - (0 if is_complete else self._core.config.snapshot_resend_s)


class SnapshotReceiver:
    """The follower's side of a snapshot transfer. During installation it neither applies entries nor campaigns.

    All chunks must come from one sender and one snapshot. A new sender restarts the transfer, because two nodes'
    snapshots of the same state may differ in their bytes.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._from: tuple[NodeId, bytes, SnapshotMeta] | None = None
        self._offset = 0
        self.installing: SnapshotMeta | None = None
        self._install_requested = False

    def receive_chunk(self, sender: NodeId, boot_nonce: bytes, chunk: SnapshotChunk) -> None:
        """Accept the next snapshot chunk, or only acknowledge it if the local log already covers the snapshot."""
        core = self._core
        log = core.log
        meta = chunk.meta
        if self.installing is not None:
            if meta.index <= self.installing.index:
                core.send(sender, SnapshotReply(self.installing.index, self._offset))
            return
        if log.term_at(meta.index) == meta.term:
            log.commit_to(meta.index)  # the log has these entries, and the snapshot proves them committed
        if meta.index <= log.commit:
            self._from = None
            core.acknowledge(sender, log.commit)
            return
        if self._from != (sender, boot_nonce, meta):
            if chunk.offset > 0:
                core.send(sender, SnapshotReply(meta.index, 0))
                return
            self._from = (sender, boot_nonce, meta)
            self._offset = 0
        elif chunk.offset != self._offset:
            core.send(sender, SnapshotReply(meta.index, self._offset))
            return
        core.chunks.append(ReceivedChunk(meta, chunk.offset, chunk.payload, chunk.done))
        self._offset += len(chunk.payload)
        if chunk.done:
            self.installing = meta
            self._install_requested = False
        core.send(sender, SnapshotReply(meta.index, self._offset))

    def take_install(self) -> InstallSnapshot | None:
        """Return the request to install a fully received snapshot, only once; otherwise None."""
        if self.installing is None or self._install_requested:
            return None
        self._install_requested = True
        return InstallSnapshot(self.installing)

    def finish(self) -> None:
        """Reset the receiver after a snapshot installation succeeded or failed."""
        self.installing = None
        self._from = None
        self._offset = 0
