"""What a simulated node's group is configured with: the seed's constants, and limits small enough to be met."""

from __future__ import annotations

from consensus.raft.config import RaftConfig
from consensus.replica.group_effects import GroupConfig
from consensus.timing import PATIENT
from tests.sim.options import Options

ENTRY_BYTES_MAX = 16 * 1024


def group_config(options: Options, node: str = "") -> GroupConfig:
    """Return the seed's constants, with the timing profile of this node."""
    constants = options.constants
    config = GroupConfig(
        raft=RaftConfig(
            heartbeat_s=constants.heartbeat_s,
            election_min_s=constants.election_s_min,
            election_max_s=constants.election_s_max,
            lease_s=constants.election_s_min / 1.5,  # as long as can be
            promise_s=constants.election_s_min,
            batch_entries_max=constants.batch_entries_max,
            batch_bytes_max=constants.batch_bytes_max,
            inflight_messages_max=constants.inflight_max,
            uncommitted_bytes_max=constants.uncommitted_bytes_max,
            entry_bytes_max=ENTRY_BYTES_MAX,
            reads_max=constants.reads_max,
            log_keep_entries=constants.log_kept,
            log_keep_bytes=constants.log_bytes_kept,
            snapshot_resend_s=constants.snapshot_resend_s,
            snapshot_stall_s=constants.snapshot_stall_s,
        ),
        snapshot_entries=constants.snapshot_every,
        snapshot_bytes=constants.snapshot_bytes,
        pending_max=constants.pending_max,
        chunk_bytes=constants.chunk_bytes,
    )
    return PATIENT.apply(config) if node in options.patient_nodes else config
