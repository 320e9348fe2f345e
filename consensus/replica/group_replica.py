"""Replica mode of a Raft group: connects the Raft algorithm to the group's log and state machine."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from math import inf

from consensus.log.log_records import GroupWrite
from consensus.raft.messages import FROM_LEADER, Configuration, Envelope, Heartbeat, LogEntry, ReplicaMark, SnapshotMeta
from consensus.raft.outputs import (
    NO_OUTPUT,
    Beat,
    BecameFollower,
    BecameLeader,
    Busy,
    Event,
    LeaderReady,
    NotAllowed,
    Outgoing,
    Output,
    Persist,
    PersistTicket,
    RaftStatus,
    ReadRefused,
    Refusal,
    SteppedDown,
)
from consensus.raft.raft import Raft
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group_core import GroupCore
from consensus.replica.group_effects import ProposalOutcome
from consensus.replica.pull import POLL_PEERS_S, STALE_S
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId


class Replica:
    """Runs Raft while this node is in the group's configuration. Leaving discards volatile state, like a restart.

    Args:
        core: The state shared with observer mode.
        rng: For election timeouts.
    """

    def __init__(self, core: GroupCore, rng: random.Random) -> None:
        self._core = core
        self.started_at = core.now
        self._pending: dict[int, tuple[int, int]] = {}  # index → term, token
        self._reading: dict[int, None] = {}  # tokens of unanswered reads; bounded by Raft's `reads_max`
        self._received = bytearray()
        self._known: dict[NodeId, ReplicaMark] | None = None
        self._known_for: Configuration | None = None
        self._synced_at = -1  # the `members_at` index whose facts Raft fully knows; else -1
        log = core.log.mirror
        self._unapplied_boots = core.machine.boots_in(log.entries(core.machine.applied + 1, log.last))
        # Treat the observer's leader as indirectly known until that leader contacts this replica.
        core.note_reported_leader(core.leader, max(core.now - core.heard_at, STALE_S - POLL_PEERS_S))
        core.leader = None
        core.drop_unapplied()
        self.raft = Raft(
            core.config.raft,
            core.mark,
            group=core.group,
            epoch=core.log.epoch,
            hard_state=core.log.hard_state,
            snapshot=log.snapshot,
            entries=log.entries(log.base + 1, log.last),
            base_term=log.term_at(log.base),
            applied=core.machine.applied,
            rng=rng,
            now=core.now,
            may_vote=self._may_vote(),
            limit_hits=core.limit_hits,
            decides_absence=core.group == LEDGER_GROUP,
        )
        if not core.machine.is_complete:
            self.raft.set_paused(core.now, is_paused=True)
        self._sync_peer_facts()
        self.check_room()

    def check_room(self) -> bool:
        """Give up and avoid leadership while the disk is full. Return whether this replica stepped down."""
        core = self._core
        self.raft.set_reluctant(is_reluctant=bool(core.no_room))
        if steps_down := core.hands_over():
            self.raft.step_down(core.now, core.no_room)
        return steps_down

    def status(self) -> RaftStatus:
        return self.raft.status()

    def lost_at(self) -> float:
        """Return the time at which this replica stops waiting for a silent leader and asks peers for missed entries."""
        core = self._core
        if core.is_leader:
            return NO_DEADLINE
        is_known = self._synced_at == core.machine.members_at
        heard_at = core.heard_at if is_known or not core.is_unregistered() else -inf
        timeout_s = core.config.lost_s if core.reported_leader is None else POLL_PEERS_S
        if self.raft.is_being_removed:
            timeout_s = core.config.raft.election_min_s / 2  # a removed replica is sent no further entries
        return max(heard_at, self.started_at) + timeout_s

    def end(self) -> None:
        """Stop running Raft on this node. Pending proposals and reads are released, so that callers retry elsewhere."""
        self._fail_pending()
        self._core.reads += [ReadRefused(token, "this node has become an observer") for token in self._reading]
        self._reading.clear()
        self._core.end_leading()
        self._core.leader = None

    def beat(self, now: float) -> Beat | None:
        """Return the idle heartbeat to send, if nothing else is due; see `Raft.beat`."""
        heartbeat = self.raft.beat(now)
        if heartbeat is not None:
            self._core.now = now
        return heartbeat

    # --- inputs -----------------------------------------------------------------------------------------------

    def propose(self, proposals: Mapping[int, bytes]) -> dict[int, Refusal]:
        core = self._core
        result: tuple[int, int] | Refusal
        if core.no_room and core.is_stalled:
            result = Busy(core.me, core.no_room)
        elif len(self._pending) >= core.config.pending_max:
            result = Busy(core.me, f"{core.config.pending_max} changes are already waiting on the leader")
        else:
            result = self.raft.propose(core.now, list(proposals.values()))
        if isinstance(result, NotAllowed) and len(proposals) > 1:
            alone = [self.propose({token: payload}) for token, payload in proposals.items()]  # one of them is too large
            return {token: refusal for refused in alone for token, refusal in refused.items()}
        if isinstance(result, Refusal):
            return dict.fromkeys(proposals, result)
        index, term = result
        for at, token in enumerate(proposals, index):
            self._pending[at] = term, token
        return {}

    def read(self, token: int) -> None:
        self._reading[token] = None
        self.raft.read_index(self._core.now, token)

    def receive(self, envelope: Envelope) -> bool:
        """Pass a message to Raft, record contact with the leader, and return whether there may be new output.

        Two kinds of heartbeat do not count as contact, so that this replica starts pulling from peers:

        - Its commit index is below the local applied index. That leader ignores this replica and sends it no entries,
          for example after a clone of this node registered.
        - Raft cannot adopt its commit index. This node was briefly an observer and no longer knows how far its log
          matches the leader's, which it would only learn at the next write.
        """
        core = self._core
        has_output = self.raft.receive(core.now, envelope)
        body = envelope.body
        if type(body) not in FROM_LEADER or self.raft.leader != envelope.sender.node_id:
            return has_output
        if type(body) is not Heartbeat or core.machine.applied <= body.commit <= self.raft.commit:
            core.heard_at = core.now
            core.term_seen = max(core.term_seen, envelope.term)
        return has_output

    def persisted(self, ticket: PersistTicket) -> bool:
        return self.raft.persisted(self._core.now, ticket)

    def snapshot_saved(self, meta: SnapshotMeta, *, is_install: bool) -> None:
        """Notify Raft that a snapshot is durable. If a peer sent it, the state machine is already restored from it."""
        if is_install:
            self.raft.set_paused(self._core.now, is_paused=not self._core.machine.is_complete)
            self.raft.snapshot_installed(self._core.now, meta)
            self._sync_peer_facts()
            self.check_room()
        else:
            core = self._core
            self.raft.snapshot_taken(core.now, meta, keep_entries=core.tail_entries, retain_after=core.retain_after())

    def install_failed(self, meta: SnapshotMeta) -> None:
        self.raft.snapshot_failed(self._core.now, meta)

    # --- outputs ----------------------------------------------------------------------------------------------

    def take_outcomes(self) -> Sequence[ProposalOutcome]:
        """Apply committed entries if any proposal is pending here, and return the finished proposals."""
        if self._pending and (committed := self.raft.take_committed()):
            self.apply(committed)
        outcomes, self._core.outcomes = self._core.outcomes, []
        return outcomes

    def take_write(self) -> GroupWrite | None:
        """Return a follower's pending log write ahead of the other output; see `Group.take_write`."""
        persist, then_send = self.raft.take_write()
        if persist is not None:
            self._queue_write(persist, then_send)
        return self._core.log.take_write()

    def drain(self) -> tuple[Event, ...]:
        """Process Raft's output until it produces no more, and return its events."""
        events: list[Event] = []
        while True:
            output = self.raft.take_output()
            if output is NO_OUTPUT:
                return tuple(events)
            is_more = self._absorb(output)
            events += output.events
            if not (is_more or output.snapshot_needed or output.install):
                return tuple(events)

    def _absorb(self, output: Output) -> bool:
        """Process one Raft output, and return whether applying its entries made more output ready.

        Followers are served first, while this replica still leads. Entries are applied before the log write is queued,
        so that the write carries the new commit index.
        """
        core = self._core
        is_more = False
        if output.snapshot_needed:
            self._answer_needs(output)
        core.send += output.send
        core.reads += output.reads
        for read in output.reads:
            self._reading.pop(read.token, None)
        if output.events:
            self._note_events(output.events)
        if output.committed:
            is_more = self.apply(output.committed)
        if output.persist is not None:
            self._queue_write(output.persist, output.send_after_persist)
        elif output.send_after_persist:
            core.send += output.send_after_persist
        for chunk in output.chunks:
            if chunk.offset == 0:
                self._received.clear()
            self._received += chunk.payload
        if output.install is not None:
            if not core.install(output.install.meta, bytes(self._received)):
                self.install_failed(output.install.meta)
            self._received.clear()
        if output.compact_to:
            core.compact_to = max(core.compact_to, output.compact_to)
        if output.events and any(isinstance(event, SteppedDown | BecameFollower) for event in output.events):
            self._fail_pending()
        return is_more

    def apply(self, committed: Sequence[LogEntry]) -> bool:
        """Apply any deferred entries and then `committed`. Return whether this made more output ready."""
        core = self._core
        was_blocked = core.is_blocked
        results = core.apply(committed)
        if self._pending:
            self._complete(results)
        is_more = self.raft.applied_to(core.now, core.machine.applied)
        if was_blocked or core.is_blocked:
            is_more = self.check_room() or is_more
        return self._sync_peer_facts() or is_more

    def _queue_write(self, persist: Persist, then_send: Sequence[Outgoing]) -> None:
        core = self._core
        reset_to = persist.reset_to.index if persist.reset_to is not None else 0
        write = GroupWrite(core.group, persist.hard_state, persist.truncate_from, persist.entries, reset_to)
        core.log.queue(write, ticket=persist.ticket, then_send=then_send)

    def _answer_needs(self, output: Output) -> None:
        core = self._core
        for need in output.snapshot_needed:
            chunk = core.outgoing.chunk(need.index, need.offset, at_least=core.log.mirror.base, now=core.now)
            self.raft.snapshot_chunk(core.now, need.to, chunk.meta, chunk.offset, chunk.payload, done=chunk.done)

    def _note_events(self, events: Sequence[Event]) -> None:
        core = self._core
        for event in events:
            match event:
                case BecameLeader():
                    core.leader, core.term_seen = core.me, event.term
                case LeaderReady():
                    core.is_leader = True
                case SteppedDown():
                    core.leader = None
                    core.end_leading()
                case BecameFollower():
                    core.leader = event.leader
                    core.end_leading()
                case _:
                    pass

    def _complete(self, results: Sequence[tuple[LogEntry, bytes]]) -> None:
        for entry, result in results:
            term, token = self._pending.pop(entry.index, (0, 0))
            if term:
                # Another term's entry here would mean that leadership ended, which clears `_pending`.
                assert term == entry.term, f"entry {entry.index} of term {term} was replaced while its leader led"
                self._core.outcomes.append(ProposalOutcome(token, entry.index, result))

    def _fail_pending(self) -> None:
        """Report all pending proposals as having an unknown outcome; their callers must ask the next leader."""
        self._core.outcomes += [ProposalOutcome(token, index, None) for index, (_, token) in self._pending.items()]
        self._pending.clear()

    # --- registered Raft states ---------------------------------------------------------------------------------

    def _sync_peer_facts(self) -> bool:
        """Give Raft each member's recorded log id and latest start, so that it can reject wiped or cloned nodes.

        Return whether these or the configuration changed.
        """
        core = self._core
        members = self.raft.configuration
        members_at = core.machine.members_at
        if members_at == self._synced_at and members is self._known_for:
            return False
        facts = {node_id: core.facts(node_id) for node_id in members.everyone()}
        known = {node_id: fact.mark for node_id, fact in facts.items() if fact is not None}
        self._add_unapplied_boots(known)
        if core.has_opened_epoch():
            known.pop(core.me, None)  # the ledger may name an older store of it, until it leads and registers its own
        is_changed = known != self._known or members != self._known_for
        self._known_for = members
        if is_changed:
            self._known = known
            self.raft.set_known_marks(known)
        may_vote = self._may_vote()
        if may_vote:
            self.raft.allow_votes(core.now)
        is_synced = may_vote and not (is_changed or self._unapplied_boots or core.is_unregistered())
        self._synced_at = members_at if is_synced else -1
        return is_changed

    def _add_unapplied_boots(self, known: dict[NodeId, ReplicaMark]) -> None:
        """Update `known`, each peer's latest startup, with startups that are in the local log but not yet applied.

        Raft uses `known` to reject votes from a peer whose disk was rolled back. The commit index is persisted with a
        delay, so without this step a crash could make this node forget a startup that it had already applied.
        """
        core = self._core
        self._unapplied_boots = {
            entry: mark
            for entry, mark in self._unapplied_boots.items()
            if entry.index > core.machine.applied and core.log.mirror.term_at(entry.index) == entry.term
        }
        for mark in self._unapplied_boots.values():
            if mark.node_id != core.me and mark.node_id in known and known[mark.node_id].store_id == mark.store_id:
                known[mark.node_id] = mark

    def _may_vote(self) -> bool:
        """Return whether this replica may vote, which requires that it has not lost its earlier votes and entries.

        The node that created the group may vote before the cluster state lists it. So may a node that ran a recovery
        from quorum loss, which voids its older votes; otherwise a survivor that had once lost its log could never
        recover alone.
        """
        core = self._core
        mine = core.facts(core.me)
        if mine is None:
            # A pulled log that ends before the mesh was created also lists the founder as sole voter, but has term 0.
            return core.log.mirror.latest_configuration.includes(core.me) and core.log.hard_state.term > 0
        if core.has_opened_epoch():
            return core.log.mirror.latest_configuration.includes(core.me)
        return mine.may_vote and mine.store_id == core.mark.store_id
