"""Turns a node's limits into the configuration of a Raft group."""

from __future__ import annotations

from consensus.raft.config import RaftConfig
from consensus.replica.group_effects import GroupConfig
from daemon.config.limits import NodeLimits


def for_ledger(limits: NodeLimits) -> GroupConfig:
    raft = RaftConfig(
        batch_entries_max=limits.raft_batch,
        inflight_messages_max=limits.raft_in_flight,
        inflight_bytes_max=limits.raft_in_flight_mib << 20,
        uncommitted_bytes_max=limits.raft_uncommitted_mib << 20,
        log_keep_entries=limits.raft_kept_entries,
        snapshots_max=limits.raft_snapshots,
    )
    return GroupConfig(raft=raft, pending_max=limits.raft_pending_writes)
