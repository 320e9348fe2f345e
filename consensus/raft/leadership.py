"""The leader's state for one term: its initial no-op, heartbeats, proposals and reasons to step down.

A `Leadership` exists from election to step-down and holds all leader-only state. When the leader must step down, it
sets `step_down_reason` to the reason, and `Roles` performs the transition.
"""

from __future__ import annotations

from collections.abc import Sequence

from consensus.raft import solo
from consensus.raft.core import Core
from consensus.raft.membership import CATCH_UP_ENTRIES_MAX, left_configuration, next_configuration
from consensus.raft.messages import (
    ENTRY_OVERHEAD_BYTES,
    RAFT,
    Appended,
    AppendRefused,
    Body,
    Configuration,
    EntryKind,
    HeartbeatReply,
    ReplicaMark,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
)
from consensus.raft.outputs import Busy, LeaderReady, NotAllowed, PeerStatus, Refusal
from consensus.raft.reads import Reads
from consensus.raft.replication import Replication
from consensus.raft.snapshots import SnapshotSender
from consensus.raft.transfer import Transfer
from mesh.names import NodeId


class Leadership:
    """Leader-only state for one term. Reads and membership changes require its no-op to be committed (thesis §6.4).

    Args:
        is_solo: This replica is a main node that was elected without the other voter, which it removes first.
    """

    def __init__(self, core: Core, reads: Reads, *, is_solo: bool = False) -> None:
        self._core = core
        self._reads = reads
        self.replication = Replication(core)
        self.transfer = Transfer(core)
        self._snapshots = SnapshotSender(core)
        self.ready = False
        self.step_down_reason: str | None = None
        self.heartbeat_at = core.now
        self._waiting: tuple[int, float] | None = (
            None  # the commit index that stored entries wait behind, and since when
        )
        if is_solo:
            self._append_entry(self._with_solo_term(solo.without_second(core.members.current, core.me)))
        (noop,) = core.append_own(EntryKind.NOOP, [b""])
        self._noop_index = noop.index
        self._count(noop.size_bytes())

    def _count(self, size_bytes: int) -> None:
        self.replication.uncommitted_bytes += size_bytes

    # --- time -------------------------------------------------------------------------------------------------

    def next_deadline(self, *, writing: bool) -> float:
        """Return when `tick` is next due. A leader with no followers and no pending write needs no heartbeat timer."""
        if not self.replication.peers and not writing:
            return self.transfer.deadline
        return min(self.heartbeat_at, self.transfer.deadline, self.replication.deferred_send_at)

    def tick(self, *, is_stalled: bool) -> None:
        """Send heartbeats when due, or request a step-down if the quorum is lost or the disk is stalled."""
        core = self._core
        self.transfer.tick()
        if core.now < self.heartbeat_at:
            return
        self.heartbeat_at = core.now + core.heartbeat_s
        if core.log.commit >= core.log.stable:
            self._waiting = None
        elif self._waiting is None or self._waiting[0] != core.log.commit:
            self._waiting = core.log.commit, core.now
        if not self.replication.has_live_quorum():
            self.step_down_reason = "a quorum did not respond within the election timeout"
        elif is_stalled:
            self.step_down_reason = "the disk has not finished a write for two election timeouts"
        else:
            self.replication.broadcast_heartbeat(self._reads.round, wants_reply=self._reads.is_confirming)

    @property
    def is_held_up(self) -> bool:
        """Whether followers answer, but have let stored entries wait for as long as a main node waits for one."""
        if self._waiting is None:
            return False
        commit, since = self._waiting
        return commit == self._core.log.commit and self._core.now - since >= self._core.absent_after_s

    def is_idle(self) -> bool:
        """Return whether the group is idle: all followers are up to date, and no read or transfer is pending."""
        if not self.replication.peers:
            return False  # no followers, so no idle heartbeats
        log = self._core.log
        is_done = self.ready and log.last_index == log.commit == log.stable == log.applied
        is_unused = self.transfer.target is None and not len(self._reads)
        return is_done and is_unused and self.replication.has_sent_commit_to_all()

    # --- requests ---------------------------------------------------------------------------------------------

    def propose(self, payloads: Sequence[bytes]) -> tuple[int, int] | Refusal:
        core = self._core
        if self.transfer.target is not None:
            return Busy(self.transfer.target, "leadership is being handed over")
        if max(map(len, payloads)) > core.config.entry_bytes_max:
            return NotAllowed(core.me, f"an entry is larger than {core.config.entry_bytes_max} bytes")
        size = sum(map(len, payloads)) + ENTRY_OVERHEAD_BYTES * len(payloads)
        waiting = self.replication.uncommitted_bytes
        if waiting and waiting + size > core.config.uncommitted_bytes_max:
            core.limit_hits["raft_uncommitted_mib"] += 1
            return Busy(core.me, f"more than {core.config.uncommitted_bytes_max} bytes are not committed yet")
        entries = core.append_own(EntryKind.NORMAL, payloads)
        self._count(size)
        return entries[0].index, core.term

    def change_membership(
        self, voters: frozenset[NodeId], learners: frozenset[NodeId], main: NodeId | None
    ) -> int | Refusal:
        """Append a configuration change, unless another is in progress or this term has not committed an entry yet."""
        core = self._core
        if not self.ready:
            return Busy(core.me, "the leader was only just elected")
        if core.members.is_pending or core.members.current.is_joint:
            return Busy(core.me, "a change of membership is under way")
        if self.transfer.target is not None:
            return Busy(self.transfer.target, "leadership is being handed over")
        wanted = next_configuration(
            core.members.current,
            voters,
            learners,
            main=main,
            is_caught_up=self._is_caught_up,
            is_alive=self.replication.is_responsive,
        )
        if isinstance(wanted, str):
            return NotAllowed(core.me, wanted)
        if voters != core.members.current.voters:
            wanted = self._with_solo_term(wanted)
        return self._append_configuration(wanted)

    def _is_caught_up(self, node_id: NodeId) -> bool:
        return self.replication.is_caught_up(node_id, CATCH_UP_ENTRIES_MAX)

    def _with_solo_term(self, configuration: Configuration) -> Configuration:
        core = self._core
        return solo.with_solo_term(configuration, core.members.current, core.log.last_index + 1, core.term)

    def _append_entry(self, configuration: Configuration) -> int:
        (entry,) = self._core.append_own(EntryKind.CONFIG, [RAFT.encode(configuration)])
        self._count(entry.size_bytes())
        self.replication.sync_peers()
        return entry.index

    def _append_configuration(self, configuration: Configuration) -> int:
        index = self._append_entry(configuration)
        self._reads.check_round()
        # The new quorum may already have every entry, as when the group shrinks to its leader.
        self.check_commit()
        return index

    def leave_joint(self) -> bool:
        """Append the final configuration once the joint one is applied, even if another leader began it (thesis §4.3).

        Returns:
            Whether an entry was appended.
        """
        core = self._core
        is_due = self.ready and core.members.current.is_joint and core.members.current_index <= core.log.applied
        if is_due:
            self._append_configuration(self._with_solo_term(left_configuration(core.members.current)))
        return is_due

    def start_transfer(self) -> NodeId | Refusal:
        """Start a leadership transfer to the most up-to-date live voter, avoiding the last target that failed."""
        if self.transfer.target is not None:
            return Busy(self.transfer.target, "leadership is being handed over")
        voters = [peer for peer in self.replication.peers.values() if peer.node_id in self._core.members.current.voters]
        able = [peer for peer in voters if self.replication.is_alive(peer.node_id)]
        if not able:
            return NotAllowed(self._core.me, "no other voter can take over")
        best = max(able, key=lambda peer: (peer.node_id != self.transfer.failed, peer.counted, peer.node_id))
        self.transfer.start(best.node_id)
        self.transfer.check(best)
        return best.node_id

    def hand_over(self) -> None:
        """Send `TimeoutNow` to a live voter with the complete log, if any, before stepping down."""
        successor = self.replication.best_successor()
        if successor is not None:
            self._core.send(successor, TimeoutNow())

    # --- replies ------------------------------------------------------------------------------------------------

    def receive(self, sender: ReplicaMark, body: Body) -> None:
        """Handle a follower's reply from the current term."""
        peer = self.replication.record_reply(sender)
        match body:
            case Appended():
                advanced = self.replication.receive_appended(peer, body)
                if advanced:
                    self.check_progress()
                if peer.node_id == self.transfer.target:
                    self.transfer.check(peer)
                else:
                    self._core.has_output = advanced or not self.replication.has_enough(peer)
            case AppendRefused():
                self.replication.receive_refused(peer, body)
            case HeartbeatReply():
                self.replication.receive_heartbeat_reply(peer)
                self._reads.acknowledge(sender.node_id, body.round)
                core = self._core
                is_done = not (core.to_send or core.answers or self._reads.has_next or self.replication.is_deferred_due)
                core.has_output = not (is_done and self.replication.is_idle())
            case SnapshotReply():
                self._snapshots.receive_reply(peer, body)
            case _:
                pass  # a vote or pre-vote that came after the decision

    def send_chunk(self, to: NodeId, chunk: SnapshotChunk) -> None:
        self._snapshots.send_chunk(self.replication.peers[to], chunk)

    def check_commit(self) -> bool:
        """Recompute the commit index after a local write or a configuration change, and return whether it advanced."""
        advanced = self.replication.advance_commit()
        if advanced:
            self.check_progress()
        return advanced

    def check_progress(self) -> None:
        """Handle a new commit index: become ready once the no-op commits, and step down once no longer a voter."""
        core = self._core
        if not self.ready and core.log.commit >= self._noop_index:
            self.ready = True
            core.emit(LeaderReady(core.term, self._noop_index))
            self.leave_joint()
        if not core.members.is_pending and not core.members.current.is_voter(core.me):
            self.step_down_reason = "the configuration without this replica is committed"

    # --- output -------------------------------------------------------------------------------------------------

    def flush(self) -> None:
        """Queue the leader's pending output: ReadIndex heartbeats, entries for followers, and snapshot chunk reads."""
        if self._reads.start_round(ready=self.ready):
            self.replication.broadcast_heartbeat(self._reads.round, wants_reply=True)
        if self.replication.flush(self._reads.round):
            peers = self.replication.peers.values()
            self._snapshots.request_chunks(peers, is_alive_after=self._core.now - self._core.silence_s_max)

    def statuses(self) -> tuple[PeerStatus, ...]:
        core = self._core
        return tuple(
            PeerStatus(
                peer.node_id,
                peer.state.value,
                peer.match,
                peer.next_index,
                len(peer.window),
                peer.window.size_bytes,
                core.now - peer.heard_at,
                not core.members.current.is_voter(peer.node_id),
                self.replication.is_responsive(peer.node_id) and self._is_caught_up(peer.node_id),
            )
            for peer in self.replication.peers.values()
        )
