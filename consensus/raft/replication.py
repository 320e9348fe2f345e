"""The leader's side of log replication: sending entries, tracking acknowledgements and advancing the commit index.

A proposal sends nothing by itself. `flush`, called when the output is taken, sends each follower the entries that it
lacks, within its window. All proposals between two outputs are therefore batched.

Source: thesis §3.5, §3.6.2, §10.2.1 (the leader sends in parallel with its own disk write); etcd-io/raft for the
probing and the window.
"""

from __future__ import annotations

from math import inf

from consensus.raft import quorum
from consensus.raft.core import Core
from consensus.raft.messages import NO_REPLY, Append, Appended, AppendRefused, Envelope, Heartbeat, ReplicaMark
from consensus.raft.progress import Progress, ProgressState, Window
from consensus.raft.quorum_first import CommitCadence, QuorumFirst
from mesh.dataclass import dataclass
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId


@dataclass(slots=True)
class _Batch:
    """One Append message, shared by all followers that need the same entries."""

    first_index: int
    last_index: int
    size_bytes: int
    envelope: Envelope


class Replication:
    """The leader's log replication state for all followers. It exists from election to step-down."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self.peers: dict[NodeId, Progress] = {}
        self.uncommitted_bytes = core.log.size_bytes(core.log.commit + 1, core.log.last_index)
        self.deferred_send_at = NO_DEADLINE  # when deferred entries and commit indexes are sent
        self._deferred_send_limit = NO_DEADLINE  # the latest time to which `deferred_send_at` may be postponed
        self._waiting_since = NO_DEADLINE  # when the deferral began
        self._commit_then = 0  # the commit index at that time
        self._flushed_to = core.log.last_index
        self._observers: dict[NodeId, int] = {}  # the last index that each non-member waits to pull from a follower
        self._quorum_first = QuorumFirst(core)
        self._cadence = CommitCadence(core.config.steady_wait_s)
        self._batch: _Batch | None = None  # the most recent batch of this flush
        self.woken_at = -inf
        """When the group last left quiescence. CheckQuorum allows a full election timeout from this time."""
        self.sync_peers()

    def sync_peers(self) -> None:
        """Match the set of followers to the current configuration. New followers are probed at the end of the log.

        A removed follower is sent its removal entry if its window allows. It must pull the log itself from then on, and
        would otherwise keep waiting for the leader.
        """
        core = self._core
        wanted = [node_id for node_id in core.members.everyone if node_id != core.me]
        self._batch = None
        self._quorum_first.start_race()
        for peer in self.peers.values():
            if peer.node_id not in wanted:
                self._send_entries(peer, NO_REPLY, is_deferred_due=self.is_deferred_due)
        self.peers = {node_id: self.peers.get(node_id) or self._new_peer(node_id) for node_id in wanted}

    def _new_peer(self, node_id: NodeId) -> Progress:
        config = self._core.config
        window = Window(messages_max=config.inflight_messages_max, bytes_max=config.inflight_bytes_max)
        return Progress(node_id, next_index=self._core.log.last_index + 1, window=window, now=self._core.now)

    # --- sending ----------------------------------------------------------------------------------------------

    def flush(self, read_round: int) -> bool:
        """Send each follower its missing entries, up to its in-flight limit. Return whether any needs a snapshot."""
        log = self._core.log
        if self._flushed_to <= log.commit and self._flushed_to < log.last_index:
            self._extend_deferral(log.commit)  # new entries, and those before them were committed in time
            self._shorten_deferral()
        self._flushed_to = log.last_index
        is_deferred_due, self._batch = self.is_deferred_due, None
        is_waiting = False
        while self._core.read_at:
            node_id, index = self._core.read_at.popitem()
            if (reader := self.peers.get(node_id)) is not None:
                reader.awaited, reader.read_index = max(reader.awaited, index), index
        for peer in self.peers.values():
            self._send_entries(peer, read_round, is_deferred_due=is_deferred_due)
            is_waiting = is_waiting or peer.transfer is not None
        if is_deferred_due:
            self.deferred_send_at = NO_DEADLINE
            self._observers = {node_id: index for node_id, index in self._observers.items() if index > log.commit}
        return is_waiting

    def _send_entries(self, peer: Progress, read_round: int, *, is_deferred_due: bool) -> None:
        if peer.state is not ProgressState.REPLICATE:
            if peer.state is ProgressState.PROBE and not peer.probe_sent:
                peer.probe_sent = self._send_append(peer)
            return
        last_index = self._core.log.last_index
        if (
            peer.next_index <= last_index
            and not is_deferred_due
            and self._quorum_first.can_wait(peer, self.uncommitted_bytes)
        ):
            self._defer_send()
            return
        while peer.next_index <= last_index and not peer.window.is_full:
            if not self._send_append(peer):
                return
        if peer.next_index <= last_index:
            self._core.limit_hits[peer.window.limit] += 1
        if peer.commit_sent >= self._core.log.commit:
            return
        commit_lag = self._commit_lag(peer)
        if max(peer.commit_sent, peer.match) < peer.read_index < peer.next_index:
            # A heartbeat can only commit what the follower has acknowledged, and that may take another round trip.
            self._send_empty_append(peer)
            peer.commit_sent = peer.read_index
        elif commit_lag > 0 and (is_deferred_due or peer.commit_sent < peer.awaited):
            self._send_heartbeat(peer, read_round, wants_reply=False)
        elif commit_lag > 0:
            self._defer_send()

    def _defer_send(self) -> None:
        if self.deferred_send_at == NO_DEADLINE:
            self.deferred_send_at = self._core.now + self._core.config.commit_wait_s
            self._deferred_send_limit = self._core.now + self._core.config.catch_up_s
            self._waiting_since, self._commit_then = self._core.now, self._core.log.commit

    def _wait_for_next(self, wait_s: float) -> None:
        """While writes arrive slowly but steadily, delay sending the commit index so the next Append can carry it."""
        core = self._core
        is_idle = core.log.commit == core.log.last_index and not self._observers
        if wait_s > core.config.commit_wait_s and is_idle and self.peers:
            self._defer_send()
            self._deferred_send_limit = self._waiting_since + core.config.steady_catch_up_s
            self.deferred_send_at = min(core.now + wait_s, self._deferred_send_limit)

    def _shorten_deferral(self) -> None:
        """Shorten the batching delay for slower followers to `commit_wait_s`, because they may be needed now."""
        if self.deferred_send_at < NO_DEADLINE:
            self.deferred_send_at = min(self.deferred_send_at, self._core.now + self._core.config.commit_wait_s)

    def _extend_deferral(self, commit_before: int) -> None:
        """Extend the batching delay for slower followers, as long as the faster followers keep commits flowing.

        Do not extend it if a node outside the Raft configuration waits for its committed proposal. That node is blocked
        until it fetches the entry, and it may fetch from any follower.
        """
        core = self._core
        is_progressing = core.now < self.deferred_send_at < NO_DEADLINE and commit_before > self._commit_then
        if is_progressing and min(self._observers.values(), default=inf) > commit_before:
            self.deferred_send_at = min(core.now + core.config.commit_wait_s, self._deferred_send_limit)

    def _commit_lag(self, peer: Progress) -> int:
        """Return how many of the follower's entries are committed but not yet announced to it as committed."""
        return min(self._core.log.commit, peer.match) - peer.commit_sent

    def _send_append(self, peer: Progress) -> bool:
        """Send one Append from the follower's next index, possibly empty. Return False if it needs a snapshot."""
        core = self._core
        batch = self._batch
        if batch is None or batch.first_index != peer.next_index:
            batch = self._batch = self._batch_from(peer.next_index)
        if batch is None:
            core.limit_hits["raft_kept_entries"] += 1
            peer.need_snapshot(core.now)
            return False
        core.send_again(peer.node_id, batch.envelope)
        peer.commit_sent = max(peer.commit_sent, min(core.log.commit, batch.last_index))
        if peer.state is ProgressState.REPLICATE and batch.size_bytes:
            peer.window.add(batch.last_index, batch.size_bytes)
            peer.next_index = batch.last_index + 1
        return True

    def _batch_from(self, first_index: int) -> _Batch | None:
        """Build an Append that starts at `first_index`, or return None if the log is compacted there."""
        core = self._core
        previous = first_index - 1
        previous_term = core.log.term_at(previous)
        if previous_term is None or first_index < core.log.first_index:
            return None
        config = core.config
        entries, size_bytes = core.log.batch(
            first_index, entries_max=config.batch_entries_max, bytes_max=config.batch_bytes_max
        )
        if previous + len(entries) < core.log.last_index:
            core.limit_hits["raft_batch"] += 1
        append = Append(previous, previous_term, core.log.commit, entries)
        return _Batch(first_index, previous + len(entries), size_bytes, core.envelope(append))

    def broadcast_heartbeat(self, read_round: int, *, wants_reply: bool) -> None:
        """Send a heartbeat to all followers, even learners and snapshot recipients. With `wants_reply`, all reply."""
        self._quorum_first.start_race()
        for peer in self.peers.values():
            self._send_heartbeat(peer, read_round, wants_reply=wants_reply)

    def _send_heartbeat(self, peer: Progress, read_round: int, *, wants_reply: bool) -> None:
        """Send a heartbeat with the commit index capped at the follower's match index, so no log check is needed."""
        commit = min(self._core.log.commit, peer.match)
        peer.commit_sent = max(peer.commit_sent, commit)
        self._core.send(peer.node_id, Heartbeat(commit, read_round if wants_reply or self._is_due(peer) else NO_REPLY))

    def _is_due(self, peer: Progress) -> bool:
        """Return whether to request a heartbeat reply, because the follower is behind or has been silent too long."""
        core = self._core
        return not self._has_all(peer) or core.now - peer.heard_at > core.reply_after_s

    def _has_all(self, peer: Progress) -> bool:
        return peer.state is ProgressState.REPLICATE and peer.counted == self._core.log.last_index

    def has_enough(self, peer: Progress) -> bool:
        """Return whether the follower needs no message until the next proposal or the next delayed batch is due."""
        commit_lag = self._commit_lag(peer)
        is_awaited = peer.commit_sent < peer.awaited
        is_sent = commit_lag <= 0 or (self.deferred_send_at < NO_DEADLINE and not is_awaited)
        if not is_sent or self.is_deferred_due or not self.is_replicating_to_all:
            return False
        has_all = peer.next_index > self._core.log.last_index
        return has_all or (
            self.deferred_send_at < NO_DEADLINE and self._quorum_first.can_wait(peer, self.uncommitted_bytes)
        )

    @property
    def is_deferred_due(self) -> bool:
        """Whether the batching delay is over, so that followers must be sent the delayed entries and commit index."""
        return self.deferred_send_at <= self._core.now

    @property
    def is_replicating_to_all(self) -> bool:
        """Whether all followers are in the REPLICATE state, so that no probe or snapshot chunk needs a retry."""
        replicate = ProgressState.REPLICATE
        for peer in self.peers.values():  # noqa: SIM110 (asked after each write)
            if peer.state is not replicate:
                return False
        return True

    def is_idle(self) -> bool:
        """Return whether every follower has acknowledged the whole log."""
        return all(map(self._has_all, self.peers.values()))

    def has_sent_commit_to_all(self) -> bool:
        """Return whether every follower has the whole log and was sent its last index as the commit index."""
        last_index = self._core.log.last_index
        return self.is_idle() and all(peer.commit_sent == last_index for peer in self.peers.values())

    def last_reply_times(self) -> tuple[float, float]:
        """Return the earliest and the latest of the times at which each follower last replied.

        An idle leader uses them to decide whether its next heartbeat must ask for replies.
        """
        heard_at = [peer.heard_at for peer in self.peers.values()]
        return min(heard_at), max(heard_at)

    # --- replies ------------------------------------------------------------------------------------------------

    def record_reply(self, sender: ReplicaMark) -> Progress:
        """Record a reply from a follower and return its progress, reset if it has restarted or lost its log."""
        peer = self.peers[sender.node_id]
        if peer.store_id not in (None, sender.store_id):
            peer.reset()
        elif peer.boot_nonce not in (None, sender.boot_nonce):
            peer.note_restart()
        peer.store_id = sender.store_id
        peer.boot_nonce = sender.boot_nonce
        peer.heard_at = self._core.now
        return peer

    def receive_appended(self, peer: Progress, reply: Appended) -> bool:
        """Handle a successful Append reply, and return whether the commit index advanced."""
        log, match = self._core.log, abs(reply.match)
        if match > log.last_index:
            return False  # beyond this leader's log, so not a reply to anything that it sent
        advanced = peer.acknowledge(match)
        counts = reply.match > peer.counted
        if counts:
            peer.counted = match
        if not self._quorum_first.preferred:
            self._quorum_first.acknowledged(peer)
        if peer.state is not ProgressState.REPLICATE:
            self._resume_replication(peer, advanced=advanced, is_exact=match == peer.match)
        return counts and match > log.commit and self.advance_commit()

    def _resume_replication(self, peer: Progress, *, advanced: bool, is_exact: bool) -> None:
        """Update a follower in the PROBE or SNAPSHOT state after an ack, resuming replication if possible.

        `advanced`: the ack advanced its match index. `is_exact`: the ack equals its match index.
        """
        if peer.state is ProgressState.PROBE and (advanced or is_exact):
            peer.replicate()
        elif peer.state is ProgressState.SNAPSHOT and peer.match + 1 >= self._core.log.first_index:
            # The log has the entries that it needs next, whichever snapshot it installed.
            peer.replicate()
        elif advanced and peer.transfer is not None and peer.transfer.index <= peer.match:
            # The log was compacted past the snapshot that it has just installed, so it needs a newer one.
            peer.need_snapshot(self._core.now)

    def receive_refused(self, peer: Progress, reply: AppendRefused) -> None:
        agreement, _ = self._core.log.agreement_hint(reply.hint_index, reply.hint_term)
        peer.refuse(reply.rejected, agreement)

    def receive_heartbeat_reply(self, peer: Progress) -> None:
        """Probe a lagging follower again, because Appends may have been lost or it may have resumed applying."""
        if peer.state is ProgressState.PROBE:
            peer.probe_sent = False
        elif peer.state is ProgressState.REPLICATE and peer.next_index > peer.counted + 1:
            self._send_empty_append(peer)

    def _send_empty_append(self, peer: Progress) -> None:
        """Send an empty Append after the last entry sent. The follower rejects it if an earlier Append was lost."""
        core = self._core
        previous_term = core.log.term_at(peer.next_index - 1)
        if previous_term is None:
            peer.probe()  # what it lacks was compacted meanwhile; the probe finds out whether a snapshot is needed
            return
        core.send(peer.node_id, Append(peer.next_index - 1, previous_term, core.log.commit, ()))

    def link_closed(self, node_id: NodeId) -> None:
        """Return a disconnected follower to the PROBE state, because its in-flight Appends are probably lost."""
        peer = self.peers.get(node_id)
        if peer is not None and peer.state is ProgressState.REPLICATE:
            peer.probe()
            self._quorum_first.start_race()

    def expedite(self, node_id: NodeId | None) -> None:
        """Send the current entries and their commit index to a follower without delay, because a client waits there.

        If `node_id` is outside the Raft configuration, it may fetch from any follower, so their batching delay is not
        extended once its entry has committed. Pass None when such a node is reading, to stop extending the delay now.
        """
        if node_id is None:
            self._cadence.reset()
            self._shorten_deferral()
            self._deferred_send_limit = self.deferred_send_at
        elif (peer := self.peers.get(node_id)) is None:
            self._observers[node_id] = self._core.log.last_index
        else:
            peer.awaited = self._core.log.last_index
            self._quorum_first.prefer(peer)

    # --- commit -----------------------------------------------------------------------------------------------

    def match_of(self, node_id: NodeId) -> int:
        """Return a replica's match index for commit purposes. The leader's own entries count only once durable."""
        if node_id == self._core.me:
            return self._core.log.stable
        peer = self.peers.get(node_id)
        return peer.counted if peer else 0

    def advance_commit(self) -> bool:
        """Commit the highest index stored by a quorum if it is from this term, and return whether commit advanced."""
        core = self._core
        index = quorum.committed_index(core.members.current, self.match_of)
        before = core.log.commit
        if index <= before or core.log.term_at(index) != core.term:
            return False
        core.log.commit_to(index)
        self.uncommitted_bytes -= core.log.size_bytes(before + 1, index)
        self._extend_deferral(before)
        self._wait_for_next(self._cadence.note_commit(core.now))
        return True

    # --- liveness -----------------------------------------------------------------------------------------------

    def heard_at(self, node_id: NodeId) -> float:
        if node_id == self._core.me:
            return self._core.now
        peer = self.peers.get(node_id)
        return peer.heard_at if peer else float("-inf")

    def is_alive(self, node_id: NodeId) -> bool:
        return self.heard_at(node_id) > self._core.now - self._core.silence_s_max

    def is_responsive(self, node_id: NodeId) -> bool:
        """Return whether the replica is alive and has replied to this leader in this term.

        This is stricter than `is_alive`, which presumes all followers alive just after an election. Removing voters on
        that presumption could leave no live quorum.
        """
        peer = self.peers.get(node_id)
        return node_id == self._core.me or (peer is not None and peer.boot_nonce is not None and self.is_alive(node_id))

    def has_live_quorum(self) -> bool:
        """Return whether a quorum has replied within an election timeout (CheckQuorum, thesis §6.2)."""
        since = quorum.quorum_time(self._core.members.current, self.heard_at)
        return max(since, self.woken_at) > self._core.now - self._core.silence_s_max

    def may_sleep(self) -> bool:
        """Return whether the group may quiesce: the live replicas form a quorum and are all fully up to date.

        Unreachable followers are ignored, because they announce themselves when they return.
        """
        core = self._core
        live = [peer for peer in self.peers.values() if self.is_responsive(peer.node_id)]
        has_quorum = quorum.is_quorum(core.members.current, [core.me, *(peer.node_id for peer in live)])
        return has_quorum and all(self._has_all(peer) and peer.commit_sent == core.log.commit for peer in live)

    def is_caught_up(self, node_id: NodeId, behind_max: int) -> bool:
        peer = self.peers[node_id]
        is_near = peer.match + behind_max >= self._core.log.last_index
        return peer.state is ProgressState.REPLICATE and is_near and peer.counted == peer.match

    def best_successor(self) -> NodeId | None:
        """Return a live voter that has the whole log and can therefore win an election, or None."""
        core = self._core
        for node_id in core.members.current.all_voters():
            peer = self.peers.get(node_id)
            if peer and peer.counted == core.log.last_index and self.is_alive(node_id):
                return node_id
        return None
