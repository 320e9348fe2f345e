"""One replica of one Raft group, as its driver sees it: inputs, one way out, a status.

A machine (see `mesh.machine`): no I/O, no clock, no randomness of its own. Each input takes `now`, in seconds on one
monotonic clock.

Source: thesis §3; the two ways out, `send` and `send_after_persist`, as in etcd-io/raft `msgs`, `msgsAfterAppend`.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Mapping, Sequence
from math import inf

from consensus.raft.config import RaftConfig
from consensus.raft.core import Core
from consensus.raft.log_view import LogView
from consensus.raft.messages import (
    Configuration,
    Envelope,
    HardState,
    LogEntry,
    ReplicaMark,
    SnapshotChunk,
    SnapshotMeta,
    SnapshotReply,
)
from consensus.raft.outputs import (
    AT_REST,
    Beat,
    ConfigurationChanged,
    NotLeader,
    Outgoing,
    Output,
    Persist,
    PersistTicket,
    RaftStatus,
    Refusal,
)
from consensus.raft.pulse import Pulse
from consensus.raft.roles import Roles
from consensus.raft.sleep import Sleep
from mesh.machine import ASLEEP
from mesh.names import NodeId

ROUND_TRIPS_PER_ELECTION = 10
"""The shortest election timeout is at least so many measured round trips: a vote takes two, and pings jitter."""


class Raft:
    """A replica, made from what its disk has.

    Args:
        config: The constants.
        me: This replica's node, store and start.
        group: Which group it is a replica of.
        epoch: The mesh's; messages of an older one are refused.
        hard_state: As last persisted; `HardState(0, None)` for a new one.
        snapshot: The newest durable one. For a new group: index 0, term 0 and the group's first configuration; for a
            replica that shall be told everything: an empty configuration.
        entries, base_term: The recovered log; and the term of the entry before it, if that is still known.
        applied: How far the state machine got.
        rng: For election timeouts.
        now: The time.
        may_vote: False if the store is new and the ledger has not re-admitted it; see `allow_votes`.
        reached: Added to whenever a limit holds something back, by its setting; it may outlive this replica.
    """

    def __init__(
        self,
        config: RaftConfig,
        me: ReplicaMark,
        *,
        group: int,
        epoch: int,
        hard_state: HardState,
        snapshot: SnapshotMeta,
        entries: Sequence[LogEntry],
        applied: int,
        rng: random.Random,
        now: float,
        base_term: int | None = None,
        may_vote: bool = True,
        reached: Counter[str] | None = None,
    ) -> None:
        log = LogView(snapshot, entries, applied, base_term)
        self._core = Core(config, me, group=group, epoch=epoch, hard_state=hard_state, log=log, rng=rng, now=now)
        if reached is not None:
            self._core.reached = reached
        self._roles = Roles(self._core, may_vote=may_vote)
        self._reads, self._receiver, self._writes = self._roles.reads, self._roles.receiver, self._roles.writes
        self.sleep = Sleep(self._core, self._roles)
        self._compact_to = 0
        self._pulse: Pulse | None = None
        self._is_flushed = False  # whether the leader has said what follows from all inputs so far

    # --- time -------------------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        if self._pulse is not None:
            return self._pulse.next_deadline()
        if self._writes.failed:
            return ASLEEP
        if self.can_apply:
            return self._core.now
        return self._roles.next_deadline()

    @property
    def can_apply(self) -> bool:
        """Whether the next output has entries to apply, unless it has some to write."""
        log = self._core.log  # asked all the time, so without a call of `ready`
        is_ready = log.handed < log.commit and log.handed < log.stable
        return is_ready and self._receiver.installing is None and not self._core.is_held

    def tick(self, now: float) -> None:
        self._at(now)
        if not self._writes.failed:
            self._roles.tick()
            leadership = self._roles.leadership
            if leadership is not None and self._writes.since is None and leadership.is_at_rest():
                self._pulse = Pulse(self._core, leadership, self._reads.round)

    def beat(self, now: float) -> Beat | None:
        """A `tick` and a `take_output` in one, for a leader at rest: what to send, if that is all there is to do now.

        Returns:
            None when it is not: then nothing has happened, and `tick` does all.
        """
        return None if self._pulse is None else self._pulse.beat(now)

    def _at(self, now: float) -> None:
        assert now >= self._core.now, "time runs backwards"
        self._core.now = now
        self._pulse = None
        self._is_flushed = False

    # --- requests ---------------------------------------------------------------------------------------------

    def propose(self, now: float, payloads: Sequence[bytes]) -> tuple[int, int] | Refusal:
        """Append these as consecutive NORMAL entries.

        Returns:
            (index of the first, term). They are committed when an entry of that index *and* term is; if another
            stands there, they are lost. Or why not.
        """
        self._at(now)
        if self._roles.leadership is None:
            return self._not_leader()
        return self._roles.leadership.propose(payloads)

    def change_membership(self, now: float, voters: frozenset[NodeId], learners: frozenset[NodeId]) -> int | Refusal:
        """Make these the group's voters and learners. A new voter has to be a learner that caught up.

        Returns:
            The index of the (joint) configuration's entry; the second entry follows by itself. Or why not.
        """
        self._at(now)
        if self._roles.leadership is None:
            return self._not_leader()
        index = self._roles.leadership.change_membership(voters, learners)
        self._roles.end_if_over()
        return index

    def transfer(self, now: float) -> NodeId | Refusal:
        """Hand leadership over; returns to whom, and `TransferEnded` says how it went."""
        self._at(now)
        if self._roles.leadership is None:
            return self._not_leader()
        return self._roles.leadership.start_transfer()

    def read_index(self, now: float, token: int) -> None:
        """Ask for a linearizable read; `ReadReady` or `ReadRefused` with this token answers it."""
        self._at(now)
        self._reads.ask(token)

    def step_down(self, now: float, why: str) -> None:
        """Stop leading (a slow loop, a full disk), in favour of the voter that will win."""
        self._at(now)
        if self._roles.leadership is not None:
            self._roles.end_leadership(why)

    def _not_leader(self) -> NotLeader:
        return NotLeader(self._core.leader, "this node is not the leader")

    # --- what the driver tells --------------------------------------------------------------------------------

    def persisted(self, now: float, ticket: PersistTicket) -> bool:
        """This write, the one that was handed out last, is durable.

        Returns:
            Whether there may be something to take now.
        """
        self._at(now)
        self._writes.finish(ticket)
        return self._roles.written()

    def applied_to(self, now: float, index: int) -> bool:
        """The state machine has applied the entries up to this index.

        Returns:
            Whether there may be something to take now.
        """
        self._at(now)
        self._core.log.applied_to(index)
        is_news = self._reads.applied_to(self._core.log.applied)
        if self._roles.leadership is not None and self._roles.leadership.leave_joint():
            self._roles.end_if_over()
            is_news = True
        return is_news

    def snapshot_meta(self, index: int) -> SnapshotMeta:
        """What a snapshot of the state machine at this applied index has to carry."""
        log = self._core.log
        term = log.term_at(index)
        assert term is not None and index <= log.applied, f"no snapshot can be taken at {index}"
        return SnapshotMeta(index, term, self._core.members.at(index))

    def snapshot_taken(
        self, now: float, meta: SnapshotMeta, *, keep_entries: int | None = None, held_back: float = inf
    ) -> None:
        """A snapshot made here is durable: older entries may go, but for a tail (`Output.compact_to`).

        Args:
            keep_entries: The tail; None: `RaftConfig.log_keep_entries`.
            held_back: All that follows on this entry stays, too.
        """
        self._at(now)
        config = self._core.config
        self._compact_to = self._core.log.compact(
            meta,
            keep_entries=config.log_keep_entries if keep_entries is None else keep_entries,
            keep_bytes=config.log_keep_bytes,
            held_back=held_back,
        )
        self._core.members.note_compacted(self._core.log.snapshot)

    def snapshot_chunk(
        self, now: float, to: NodeId, meta: SnapshotMeta, offset: int, payload: bytes, *, done: bool
    ) -> None:
        """Answers `NeedSnapshot`, before anything else is told to this replica."""
        self._at(now)
        assert self._roles.leadership is not None, "only a leader needs bytes for others"
        self._roles.leadership.give_chunk(to, SnapshotChunk(meta, offset, payload, done))

    def snapshot_installed(self, now: float, meta: SnapshotMeta) -> None:
        """The snapshot of `Output.install` is durable and the state machine is restored from it."""
        self._at(now)
        assert self._receiver.installing == meta, "another snapshot was to be installed"
        self._receiver.finish()
        core = self._core
        core.log.restore(meta)
        core.members.note_restored(meta)
        core.emit(ConfigurationChanged(core.members.current_index, core.members.current))
        self._reads.applied_to(core.log.applied)
        if core.leader is not None:
            core.acknowledge(core.leader, meta.index)

    def snapshot_failed(self, now: float, meta: SnapshotMeta) -> None:
        """Its bytes were damaged: the leader begins anew; the log is untouched."""
        self._at(now)
        assert self._receiver.installing == meta, "another snapshot was to be installed"
        self._receiver.finish()
        if self._core.leader is not None:
            self._core.send(self._core.leader, SnapshotReply(meta.index, 0))

    def disk_failed(self, now: float) -> None:
        """A durable write failed: nothing may be said any more that rests on this disk."""
        self.step_down(now, "a durable write failed")
        self._writes.fail()

    def tell_soon(self, node_id: NodeId | None) -> None:
        """See `Replication.hurry`."""
        self._is_flushed = False
        if self._roles.leadership is not None:
            self._roles.leadership.replication.hurry(node_id)

    def peer_link_closed(self, now: float, node_id: NodeId) -> None:
        """The link to this node was closed by the kernel of its machine (FIN or RST): the process is gone.

        That matters of a leader, and of a candidate that has our vote and has not been heard leading yet.
        """
        self._at(now)
        if self._roles.leadership is not None:
            self._roles.leadership.replication.link_closed(node_id)
        elif node_id == (self._core.leader or self._core.vote):
            self._roles.election.leader_link_closed()

    def set_known_marks(self, known: Mapping[NodeId, ReplicaMark]) -> None:
        """The stores and starts that the ledger knows, as of the applied index; replies of others do not count."""
        self._pulse = None
        self._is_flushed = False
        self._roles.fences.set_known(known)
        if self._roles.leadership is not None:
            for peer in self._roles.leadership.replication.peers.values():
                mark = known.get(peer.node_id)
                if peer.store_id is not None and mark is not None and peer.store_id != mark.store_id:
                    peer.forget()

    def allow_votes(self, now: float) -> None:
        """The ledger has re-admitted this replica's store."""
        self._at(now)
        self._roles.election.may_vote = True

    def hold(self, now: float, *, is_held: bool) -> None:
        """The state machine can apply nothing for now, or again: until then what is committed is kept back, and this
        replica neither stands nor counts for a commit."""
        self._at(now)
        self._core.is_held = is_held

    def set_reluctant(self, *, is_reluctant: bool) -> None:
        """Let other voters campaign first, or end that. A reluctant replica still votes and counts for commits."""
        self._roles.election.is_reluctant = is_reluctant

    def set_round_trip(self, round_trip_s: float) -> None:
        """The measured round trip to the farthest voter: slow links ask for wider timeouts."""
        wanted = ROUND_TRIPS_PER_ELECTION * round_trip_s / self._core.config.election_min_s
        self._core.set_pace(max(1.0, wanted))

    # --- messages ---------------------------------------------------------------------------------------------

    def receive(self, now: float, envelope: Envelope) -> bool:
        """Take a message; it may be late, doubled, reordered, or from someone who should not speak.

        Returns:
            Whether there may be something to take now. The heartbeats of a group at rest leave nothing to do, nor do
            their answers, if the output was taken after the input before.
        """
        pulse = self._pulse
        self._at(now)
        self._core.is_news = True
        if not self._writes.failed:
            self._roles.receive(envelope)
        if not self._core.is_news:
            self._pulse = pulse
        return self._core.is_news

    # --- the way out ------------------------------------------------------------------------------------------

    def take_messages(self) -> Sequence[Outgoing]:
        """What of `Output.send` rests on nothing: to be sent before the rest is even looked at.

        There is none while something committed is not applied here: it would tell others how far the log is committed,
        and a leader that reads by its lease has to be there before them.
        """
        core = self._core
        if core.log.applied < core.log.commit:
            return ()
        self._flush()
        if not core.to_send:
            return ()
        said, core.to_send = core.to_send, []
        return said

    def take_committed(self) -> tuple[LogEntry, ...]:
        """`Output.committed` ahead of the rest, for who has somebody waiting for it; () if anything has to be first."""
        core, writes = self._core, self._writes
        if core.events or core.is_held or writes.failed or (writes.since is None and core.log.is_dirty):
            return ()
        return core.log.take_committed() if self._receiver.installing is None else ()

    def take_write(self) -> tuple[Persist | None, tuple[Outgoing, ...]]:
        """A follower's `Output.persist` and `send_after_persist` ahead of the rest, unless anything has to be first."""
        is_first = not (self._core.events or self._core.to_send) and self._roles.leadership is None
        return self._writes.take() if is_first else (None, ())

    def _flush(self) -> None:
        if self._roles.leadership is not None and not self._is_flushed:
            self._roles.leadership.flush()
            self._is_flushed = True

    def take_output(self) -> Output:
        """What is committed is kept back behind a write, and due at once: first the disk, and what waits for it."""
        core = self._core
        self._flush()
        persist, after = self._writes.take()
        waits = self._receiver.installing is not None or self._writes.failed or core.is_held
        committed = () if waits or persist is not None else core.log.take_committed()
        said = core.to_send or core.answers or core.needs or core.chunks or core.events
        if persist is None and not (after or committed or said or waits or self._compact_to):
            return AT_REST
        output = Output(
            persist=persist,
            send=tuple(core.to_send),
            send_after_persist=after,
            committed=committed,
            reads=tuple(core.answers),
            snapshot_needed=tuple(core.needs),
            chunks=tuple(core.chunks),
            install=self._receiver.take_install() if waits else None,
            compact_to=self._compact_to,
            events=tuple(core.events),
        )
        for drained in (core.to_send, core.answers, core.needs, core.chunks, core.events):
            if drained:  # one of them, mostly
                drained.clear()
        self._compact_to = 0
        return output

    # --- looking ----------------------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        return self._core.term

    @property
    def commit(self) -> int:
        return self._core.log.commit

    @property
    def leader(self) -> NodeId | None:
        return self._core.leader

    @property
    def newest_until(self) -> float:
        """Until then the state here has all that was ever acknowledged anywhere; -inf: to have that, one has to ask."""
        leadership, log = self._roles.leadership, self._core.log
        if leadership is None or not leadership.ready or leadership.transfer.gives_leave or log.applied < log.commit:
            return -inf
        return self._reads.lease_until()

    @property
    def configuration(self) -> Configuration:
        """The newest one in the log, committed or not."""
        return self._core.members.current

    @property
    def is_let_go(self) -> bool:
        """Whether this replica took part, and the newest configuration in its log ends that."""
        core = self._core
        return not core.members.current.keeps(core.me) and core.members.committed().includes(core.me)

    def status(self) -> RaftStatus:
        core = self._core
        leading = self._roles.leadership
        return RaftStatus(
            role=core.role,
            term=core.term,
            leader=core.leader,
            ready=leading is not None and leading.ready,
            commit=core.log.commit,
            applied=core.log.applied,
            first_index=core.log.first_index,
            last_index=core.log.last_index,
            stable_index=core.log.stable,
            snapshot_index=core.log.snapshot.index,
            configuration=core.members.current,
            configuration_index=core.members.current_index,
            uncommitted_bytes=leading.replication.uncommitted_bytes if leading else 0,
            reads_waiting=len(self._reads),
            transferring_to=leading.transfer.target if leading else None,
            progress=leading.statuses() if leading else (),
        )
