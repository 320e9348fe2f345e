"""Observer mode of a Raft group: pulls committed entries and snapshots from peers into the local log."""

from __future__ import annotations

import random
from math import inf

from consensus.log.log_records import GroupWrite
from consensus.raft.messages import (
    FROM_LEADER,
    Envelope,
    Heartbeat,
    LogEntry,
    PreVoteRequest,
    SnapshotMeta,
    VoteRequest,
    size_of,
)
from consensus.replica.epochs import LEDGER_GROUP, epoch_number, epoch_of, new_epoch, opening_term, recovering_write
from consensus.replica.group_core import GroupCore
from consensus.replica.group_effects import Fenced
from consensus.replica.pull import GAP, NEVER_MS, NEWER, PullAnswer, PulledChunk, PulledSnapshot, Puller
from mesh.machine import NO_DEADLINE

UNWRITTEN_BYTES_MAX = 512 * 1024
"""Limit of the entries that came with read indexes and wait for the log."""


class Observer:
    """Pulls a group's committed log from peers.

    It also exists in replica mode, because a replica that hears no leader asks its peers whether it was left behind.

    Args:
        core: The state shared with replica mode.
        rng: For jitter and the choice of the first peer.
    """

    def __init__(self, core: GroupCore, rng: random.Random) -> None:
        self._core = core
        self._rng = rng
        self._committed = 0  # the highest pulled index that peers report as committed
        self._carried: tuple[LogEntry, ...] = ()  # consecutive committed entries that came with read indexes
        self.puller = Puller(core.mesh_id, core.group, epoch=lambda: core.log.epoch, position=core.position, rng=rng)

    def answered(self, number: int, answer: PullAnswer | PulledChunk, *, observing: bool) -> bool:
        """Handle a peer's response to this node's request for committed entries or a snapshot chunk.

        Returns:
            True if this node runs Raft but was left behind. It must then stop running Raft, become an observer that
            only pulls entries, and pass the response to `take`.
        """
        result = self.puller.answered(self._core.now, number, answer)
        if isinstance(result, PullAnswer):
            return self._take(result, observing=observing)
        if isinstance(result, PulledSnapshot):
            self._take_snapshot(result, observing=observing)
        return False

    def failed(self, number: int, code: str) -> None:
        """Handle a request for a peer's committed entries that timed out or was refused with error `code`."""
        core = self._core
        if code == GAP and not core.machine.is_complete:
            # It lacks the data too, and fencing would reset all local groups.
            self.puller.request_from_start(core.now, number)
            return
        if code in (GAP, "fenced.diverged"):
            core.events.append(Fenced("it contains changes that a recovery discarded"))
        elif code == NEWER:
            core.events.append(Fenced("the main node was rolled back, and then continued alone", is_newer=True))
        self.puller.failed(core.now, number)

    def take(self, answer: PullAnswer) -> None:
        """Start catching up from peers, beginning with `answer`, the response that revealed this replica is behind."""
        self.puller.start(self._core.now)
        self._take(answer, observing=True)

    def advance(self) -> None:
        """Apply the pulled entries that are now durable, then request more."""
        core = self._core
        if not core.machine.is_complete or core.retry_at < NO_DEADLINE:
            return  # nothing can be applied, or some entries wait for room on the disk
        log = core.log.mirror
        if self._committed > core.machine.applied:
            core.apply(log.entries(core.machine.applied + 1, min(self._committed, log.last)))
        self.puller.schedule_next(core.now)

    def take_carried(self, entries: tuple[LogEntry, ...]) -> None:
        """Keep committed entries that the leader sent with a read index, until `copy_carried` can write them."""
        if not entries:
            return
        kept = self._carried
        follows = kept and (kept[-1].index + 1, kept[-1].term) == (entries[0].index, entries[0].term)
        self._carried = kept + entries if follows and size_of(kept) < UNWRITTEN_BYTES_MAX else entries

    def copy_carried(self) -> None:
        """Append those entries if they continue the log within one term, which proves that the histories match.

        Anything else, such as a conflicting tail or a new epoch, is left to the next pull.
        """
        core, log = self._core, self._core.log.mirror
        if not self._carried or not core.log.is_flushed or self._carried[0].index > log.last + 1:
            return
        entries, self._carried = tuple(entry for entry in self._carried if entry.index > log.last), ()
        if not entries or self.puller.is_fetching or not core.machine.is_complete or core.machine.applied != log.last:
            return
        if log.term_at(log.last) == entries[-1].term and epoch_of(entries[-1].term) == core.log.epoch:
            self._committed = entries[-1].index
            core.log.queue(GroupWrite(core.group, entries=entries))

    def is_called_by(self, envelope: Envelope) -> bool:
        """Return whether a leader's or candidate's message should make this node run Raft instead of pulling entries.

        The node first needs its log id to appear in its copy of the cluster state. Before that it would stall: the
        leader would ignore its replies, and it would no longer pull. The id may arrive only in a snapshot, so
        heartbeats from a leader that has never heard this node must not interrupt a snapshot transfer.
        """
        core = self._core
        if self.puller.is_fetching and type(envelope.body) is Heartbeat and not envelope.body.commit:
            return False
        calls = isinstance(envelope.body, (*FROM_LEADER, VoteRequest, PreVoteRequest))
        return calls and envelope.epoch == core.log.epoch and core.log.is_flushed and core.is_known()

    def open_epoch(self, number: int) -> int:
        """Recover from quorum loss by making this node the only voter, and return the recovery's id (its epoch)."""
        core = self._core
        epoch = new_epoch(max(number, core.log.reserved_epoch), self._rng)
        core.machine.accept_data_loss(opening_term(epoch))
        core.log.queue(recovering_write(core.me, epoch, core.log.mirror.last, group=core.group))
        return epoch

    def snapshot_saved(self, meta: SnapshotMeta, *, is_install: bool) -> None:
        """Compact the log after a local snapshot became durable, or reset it after a peer's snapshot was installed."""
        if not is_install:
            self._core.compact_behind(meta)
        elif not self._core.log.mirror.reaches_snapshot:
            self._core.log.reset_after(meta)

    def _take(self, answer: PullAnswer, *, observing: bool) -> bool:
        core = self._core
        if answer.use_snapshot and self._was_alone_before(answer.epoch):
            core.events.append(
                Fenced(f"it was the only voter before the recovery to epoch {epoch_number(answer.epoch)}")
            )
            return False
        has_entries = answer.commit > core.machine.applied and bool(answer.entries or answer.use_snapshot)
        heard_s_ago = answer.heard_ms_ago / 1000 if answer.heard_ms_ago < NEVER_MS else inf
        if not observing:
            core.note_reported_leader(answer.leader, heard_s_ago)
            if core.leader is None:  # this replica passes the reported leader and its term on to other peers
                core.term_seen = max(core.term_seen, answer.term)
            if has_entries and core.log.is_flushed:
                return True
            self.puller.schedule_next(core.now)
            return False
        core.heard_at = max(core.heard_at, core.now - heard_s_ago)
        if answer.leader is None or core.leader is None or answer.term >= core.term_seen:
            core.leader, core.term_seen = answer.leader, answer.term  # take both from one peer, so that they match
        if answer.entries and core.log.is_flushed and answer.entries[0].index <= core.machine.applied + 1:
            self._copy(answer)
        elif not answer.use_snapshot:
            self.puller.schedule_next(core.now)
        return False

    def _was_alone_before(self, epoch: int) -> bool:
        """Check whether this node may have the only copy of entries that the recovery to `epoch` gave up.

        A snapshot would replace them unseen, because the peer's log no longer reaches back far enough to compare.
        """
        log = self._core.log
        has_missed = epoch > log.epoch and log.reserved_epoch < epoch_number(epoch)
        is_only_voter = log.mirror.latest_configuration.all_voters() == (self._core.me,) and log.hard_state.term > 0
        return has_missed and is_only_voter

    def _copy(self, answer: PullAnswer) -> None:
        """Append the pulled entries that the log lacks, overwriting a conflicting uncommitted tail.

        The response may be to an older request, so entries that a snapshot now covers count as present.
        """
        core = self._core
        log = core.log.mirror
        missing = [
            entry.index for entry in answer.entries if entry.index > log.base and log.term_at(entry.index) != entry.term
        ]
        newer_epoch = answer.epoch if answer.epoch > core.log.epoch else 0
        first = missing[0] if missing else log.last + 1
        # A node that took part in the recovery has only an uncommitted tail, or its log would have been chosen.
        # Quarantining that tail would reset all local groups.
        has_survived = core.group != LEDGER_GROUP and core.log.reserved_epoch >= epoch_number(newer_epoch)
        if newer_epoch and first <= log.last and not has_survived:
            # Fencing quarantines the whole log, so no entry of the old epoch is destroyed.
            number = epoch_number(newer_epoch)
            core.events.append(Fenced(f"log entries from {first} on were discarded by the recovery to epoch {number}"))
            return
        self._committed = min(answer.commit, answer.entries[-1].index)
        if not missing and not newer_epoch:
            return
        write = GroupWrite(
            core.group,
            truncate_from=first if first <= log.last else None,
            entries=tuple(entry for entry in answer.entries if entry.index >= first),
            epoch=newer_epoch,
        )
        core.log.queue(write)

    def _take_snapshot(self, pulled: PulledSnapshot, *, observing: bool) -> None:
        core = self._core
        wanted = observing and core.log.is_flushed and pulled.meta.index > core.machine.applied
        if wanted and core.machine.is_complete and core.log.mirror.term_at(pulled.meta.index) == pulled.meta.term:
            # Replay the local log instead: a snapshot lacks the state files, and the peers that have them may fail.
            self._committed = max(self._committed, pulled.meta.index)
        elif not (wanted and pulled.payload and core.install(pulled.meta, pulled.payload)):
            self.puller.schedule_next(core.now)
