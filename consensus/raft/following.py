"""The follower's side of the log: take what the leader sends, refuse what does not fit, say so when it is durable.

Source: thesis §3.5, figure 3.1 "AppendEntries RPC".
"""

from __future__ import annotations

from consensus.raft.core import Core
from consensus.raft.messages import UNASKED, Append, AppendRefused, Heartbeat, HeartbeatReply
from mesh.names import NodeId


def receive_append(core: Core, leader: NodeId, append: Append) -> None:
    """Append what fits and acknowledge it after the disk has it.

    The log is cut only at the first entry that *conflicts*. An Append that is short, late or a duplicate cuts
    nothing, and nothing committed is ever cut.
    """
    log = core.log
    if append.prev_index < log.commit:
        # Late or doubled. All that is committed agrees with the leader; the rest will be told when it comes.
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
    # Only what this very message verified may be committed: behind it may stand what the leader never sent.
    core.verified = max(core.verified, verified)
    log.commit_to(min(append.commit, verified))
    core.acknowledge(leader, verified)


def receive_heartbeat(core: Core, leader: NodeId, heartbeat: Heartbeat) -> None:
    """Its commit index was acknowledged under this name to this leader, but perhaps by a memory that is gone: an old
    copy of the home holds other entries there. So it counts as far as this life has found both logs to be the same.
    """
    rises = core.log.commit_to(min(heartbeat.commit, core.verified))
    answer_heartbeat(core, leader, heartbeat)
    core.is_news = rises or bool(core.to_send or core.events)


def answer_heartbeat(core: Core, leader: NodeId, heartbeat: Heartbeat) -> None:
    """Most heartbeats of an idle group want no answer: hearing the leader is all that they are for."""
    if heartbeat.round != UNASKED:
        core.send(leader, HeartbeatReply(heartbeat.round))


def well_formed(append: Append) -> bool:
    """Whether the entries follow each other and `prev_index`, with terms that do not fall.

    A peer whose program is broken must not break ours; the decoder has checked types and sizes before.
    """
    index, term = append.prev_index, append.prev_term
    for entry in append.entries:
        if entry.index != index + 1 or entry.term < term:
            return False
        index, term = entry.index, entry.term
    return append.prev_index >= 0
