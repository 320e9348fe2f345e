"""The owner's `[limits]`, as the links and the ledger take them: only what no other node has to agree with."""

from __future__ import annotations

from consensus.raft.config import RaftConfig
from consensus.replica.group_effects import GroupConfig
from daemon.config.limits import NodeLimits
from mesh.link.mux_events import MuxConfig
from mesh.security.handshake_limits import HandshakeLimits


def for_handshakes(limits: NodeLimits) -> HandshakeLimits:
    return HandshakeLimits(limits.handshakes, limits.handshakes_per_address, limits.handshake_s)


def for_links(limits: NodeLimits) -> MuxConfig:
    return MuxConfig(notices_max=limits.link_queue, notice_bytes_max=limits.link_queue_mib << 20)


def for_ledger(limits: NodeLimits) -> GroupConfig:
    raft = RaftConfig(
        batch_entries_max=limits.raft_batch,
        inflight_messages_max=limits.raft_in_flight,
        inflight_bytes_max=limits.raft_in_flight_mib << 20,
        uncommitted_bytes_max=limits.raft_uncommitted_mib << 20,
        log_keep_entries=limits.raft_kept_entries,
        snapshots_at_once=limits.raft_snapshots,
    )
    return GroupConfig(raft=raft, pending_max=limits.raft_pending_writes)
