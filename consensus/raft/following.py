"""The follower's side of log replication: handling of AppendEntries and heartbeats.

Source: thesis §3.5, figure 3.1 "AppendEntries RPC".
"""

from __future__ import annotations

from consensus.raft.core import Core
from consensus.raft.messages import NO_REPLY, Append, AppendRefused, Heartbeat, HeartbeatReply
from mesh.names import NodeId


def receive_append(core: Core, leader: NodeId, append: Append) -> None:
    """Handle AppendEntries: reject it if the logs do not match, or else append and acknowledge once durable.

    The log is truncated only at the first *conflicting* entry. A short, late or duplicate Append truncates nothing, and
    committed entries are never truncated.
    """
    log = core.log
    if append.prev_index < log.commit:
        # Late or duplicate. The committed prefix is known to match the leader's log, so acknowledge that.
        core.acknowledge(leader, log.commit)
        return
    if log.term_at(append.prev_index) != append.prev_term:
        hint_index, hint_term = log.agreement_hint(append.prev_index, append.prev_term)
        core.send(leader, AppendRefused(append.prev_index, hint_index, hint_term))
        return
    for at, entry in enumerate(append.entries):
        if log.term_at(entry.index) == entry.term:
            continue
        if entry.index <= log.last_index:
            core.truncate_from(entry.index)
        core.append(append.entries[at:])
        break
    verified = append.prev_index + len(append.entries)
    # Commit only as far as this message verified: later entries may be from another leader.
    core.verified = max(core.verified, verified)
    log.commit_to(min(append.commit, verified))
    core.acknowledge(leader, verified)


def receive_heartbeat(core: Core, leader: NodeId, heartbeat: Heartbeat) -> None:
    """Handle a heartbeat, committing only as far as the log has been matched with the leader's since startup.

    The leader sends an index that this node acknowledged. But the node may since have been restored from an old copy of
    its state directory, which holds different entries there.
    """
    advanced = core.log.commit_to(min(heartbeat.commit, core.verified))
    answer_heartbeat(core, leader, heartbeat)
    core.has_output = advanced or bool(core.to_send or core.events)


def answer_heartbeat(core: Core, leader: NodeId, heartbeat: Heartbeat) -> None:
    """Reply to a heartbeat if the leader asked for a reply. Most heartbeats of an idle group do not ask."""
    if heartbeat.round != NO_REPLY:
        core.send(leader, HeartbeatReply(heartbeat.round))


def well_formed(append: Append) -> bool:
    """Return whether the entries are consecutive after `prev_index` and their terms never decrease.

    This guards against a buggy peer. The decoder has already checked types and sizes.
    """
    index, term = append.prev_index, append.prev_term
    for entry in append.entries:
        if entry.index != index + 1 or entry.term < term:
            return False
        index, term = entry.index, entry.term
    return append.prev_index >= 0
