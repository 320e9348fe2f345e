"""One group on one node: its log, its state machine, and how it takes part.

A machine: the trio host and the simulator both drive it, and do for it what `GroupOutput` lists. In mode *replica*
(`group_replica`) a Raft replica decides; in mode *observer* (`group_observer`) the committed log is copied from peers.
Both write the same log on the disk: a new voter brings what it copied, and a former one goes on copying behind it.
All is volatile here but hard state, log and snapshots, which a `Group` is made from.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping, Sequence
from math import inf

from consensus.log.log_mirror import LogMirror
from consensus.log.log_records import GroupWrite, Recovered
from consensus.raft.messages import Configuration, Envelope, ReplicaMark, SnapshotMeta
from consensus.raft.outputs import (
    Beat,
    BecameFollower,
    Busy,
    LeaderReady,
    NewerEpochSeen,
    NotAllowed,
    NotLeader,
    Outgoing,
    ReadRefused,
    Refusal,
)
from consensus.replica.epochs import epoch_number
from consensus.replica.group_core import GroupCore
from consensus.replica.group_effects import (
    GroupConfig,
    GroupOutput,
    GroupStatus,
    Mode,
    PeerFacts,
    Settled,
    StateMachine,
)
from consensus.replica.group_observer import Observer
from consensus.replica.group_replica import Replica
from consensus.replica.pull import Piece, PieceRequest, PullAnswer, PullRequest
from mesh.machine import ASLEEP
from mesh.names import MeshId, NodeId


class Group:
    """A group's replica or observer.

    Args:
        config: Its constants.
        me: This node's memory and start.
        group: Its number.
        mesh_id: Whose it is; peers of another mesh are not answered.
        recovered: What the log store had of it.
        snapshot: What the snapshot store had of it: the newest readable one.
        machine: What is agreed is applied to it; empty, but for what it keeps in files of its own.
        facts: What a state machine says of a node's memory; asked after each apply.
        rng: For election timeouts and jitter.
        now: The time.

    Raises:
        DamagedError: Snapshot and log do not fit together.
    """

    def __init__(
        self,
        config: GroupConfig,
        me: ReplicaMark,
        *,
        group: int,
        mesh_id: MeshId,
        recovered: Recovered,
        snapshot: tuple[SnapshotMeta, bytes] | None,
        machine: StateMachine,
        facts: Callable[[StateMachine], PeerFacts],
        rng: random.Random,
        now: float,
    ) -> None:
        self._core = GroupCore(
            config,
            me,
            group=group,
            mesh_id=mesh_id,
            recovered=recovered,
            snapshot=snapshot,
            machine=machine,
            facts=facts,
            now=now,
        )
        self._rng = rng
        self._replica: Replica | None = None
        self._observer = Observer(self._core, rng)
        self._left_behind_at = -1  # where a replica stood when it heard that the group went on without it; else -1
        self._lost_since = ASLEEP  # when the replica began to ask its peers, for want of a leader
        self._newest_epoch = 0  # that was heard of
        self._choose_mode()

    # --- time -------------------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        """When to `tick`; the time that was, if something is due at once."""
        others = self._other_deadline()
        return others if self._replica is None else min(others, self._lost_at(), self._replica.raft.next_deadline())

    def _other_deadline(self) -> float:
        core = self._core
        return min(self._observer.puller.next_deadline(), core.log.note_at, core.outgoing.drop_at, core.retry_at)

    def beat(self, now: float) -> Beat | None:
        """See `Raft.beat`."""
        if self._replica is None or self._other_deadline() <= now:
            return None
        return self._replica.beat(now)

    def tick(self, now: float) -> None:
        """Note the time; fire what is due."""
        core = self._core
        core.now = now
        if self._replica is not None:
            self._replica.raft.tick(now)
            if now >= self._lost_at():
                self._lost_since = now
                self._observer.puller.start(now, patient=False)
            if now >= core.retry_at:
                self._replica.apply(())
        elif now >= core.retry_at:
            core.apply(())
        self._observer.puller.tick(now)
        core.log.tick(now)
        core.outgoing.tick(now)

    def _lost_at(self) -> float:
        return ASLEEP if self._replica is None or self._observer.puller.is_running else self._replica.lost_at()

    # --- requests ---------------------------------------------------------------------------------------------

    def propose(self, now: float, proposals: Mapping[int, bytes]) -> dict[int, Refusal]:
        """Have these applied in order; `Settled` tells the end of each by its token. Returns why some weren't taken."""
        self._core.now = now
        return self._replica.propose(proposals) if self._replica else dict.fromkeys(proposals, self._not_leader())

    def tell_soon(self, node_id: NodeId | None) -> None:
        """See `Raft.tell_soon`."""
        if self._replica is not None:
            self._replica.raft.tell_soon(node_id)

    def read(self, now: float, token: int) -> None:
        """Ask for a linearizable read; `ReadReady` or `ReadRefused` with this token answers."""
        self._core.now = now
        if self._replica is None:
            self._core.reads.append(ReadRefused(token, "this node is an observer"))
        else:
            self._replica.read(token)

    def change_membership(self, now: float, voters: frozenset[NodeId], learners: frozenset[NodeId]) -> int | Refusal:
        """Make these the voters and learners; see `Raft.change_membership`."""
        self._core.now = now
        return self._replica.raft.change_membership(now, voters, learners) if self._replica else self._not_leader()

    def transfer(self, now: float) -> NodeId | Refusal:
        """Hand leadership to the voter that will win; returns which one."""
        self._core.now = now
        return self._not_leader() if self._replica is None else self._replica.raft.transfer(now)

    def step_down(self, now: float, why: str) -> None:
        """Stop leading, in favour of the voter that will win; a slow loop asks for it."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.step_down(now, why)

    @property
    def is_full(self) -> bool:
        """Whether the log or the state machine is waiting for disk space."""
        return bool(self._core.no_room)

    def set_read_only(self, now: float, why: str) -> None:
        """Refuse proposals from now on, and hand over; "" ends it. A full disk says so again and again."""
        self._core.now = now
        self._core.read_only = why
        if self._replica is not None:
            self._replica.check_room()

    def shed(self, index: int) -> None:
        """See `GroupCore.shed_to`."""
        self._core.shed_to = index

    def announce(self, number: int) -> int:
        """See `GroupLog.announce`."""
        return self._core.log.announce(number)

    def recover(self, now: float, number: int) -> int | Refusal:
        """Open the epoch after this node's, with it as the only voter; an operator's decision alone."""
        core = self._core
        core.now = now
        if number != epoch_number(core.log.epoch) + 1:
            return NotAllowed(None, f"this node is in epoch {epoch_number(core.log.epoch)}")
        if self.leader is not None or not core.log.is_quiet:
            return Busy(self.leader, "there is a leader" if self.leader is not None else "a write is under way")
        self._become_observer()
        self._observer.puller.stop()
        return self._observer.open_epoch(number)

    def _not_leader(self) -> NotLeader:
        return NotLeader(self._core.leader, "this node is an observer")

    # --- what the network brings ------------------------------------------------------------------------------

    def receive(self, now: float, envelope: Envelope) -> bool:
        """Take a Raft message; returns whether there may be something to do now (see `Raft.receive`)."""
        self._core.now = now
        if self._replica is None:
            if not self._observer.is_called_by(envelope):
                return True
            self._become_replica()
        assert self._replica is not None
        return self._replica.receive(envelope)

    def resume(self, now: float) -> None:
        """What the state machine lacked is there: see `StateMachine.is_complete`."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.hold(now, is_held=False)

    def peer_link_closed(self, now: float, node_id: NodeId) -> None:
        """The link to this node was closed by its machine's kernel: its process is gone."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.peer_link_closed(now, node_id)

    def set_round_trip(self, round_trip_s: float) -> None:
        """The measured round trip to the farthest voter."""
        if self._replica is not None:
            self._replica.raft.set_round_trip(round_trip_s)

    def set_sources(self, now: float, sources: Sequence[NodeId]) -> None:
        """The trusted peers that could be asked for the committed log now."""
        self._core.now = now
        self._observer.puller.set_sources(sources, now)

    def catch_up(self, now: float) -> None:
        """There is a sign that this copy is behind: ask a peer now."""
        self._core.now = now
        if not self._core.is_leader:
            self._observer.puller.start(now, patient=self._replica is None)
            self._observer.puller.hurry(now)

    def set_mesh(self, mesh_id: MeshId) -> None:
        """The state names its mesh."""
        self._core.mesh_id = self._observer.puller.mesh_id = mesh_id

    def pull_answered(self, now: float, number: int, answer: PullAnswer | Piece) -> None:
        """A peer answered `GroupOutput.pull`."""
        self._core.now = now
        is_news = self._observer.answered(number, answer, observing=self._replica is None)
        if is_news and isinstance(answer, PullAnswer):
            # The group went on without this replica; only an observer can take over what was agreed meanwhile.
            self._become_observer()
            self._left_behind_at = self._core.machine.applied
            self._observer.take(answer)

    def pull_failed(self, now: float, number: int, code: str) -> None:
        """It did not answer, or refused with this code."""
        self._core.now = now
        self._observer.failed(number, code)
        self._left_behind_at = -1

    # --- what others ask --------------------------------------------------------------------------------------

    def serve_pull(self, now: float, request: PullRequest) -> PullAnswer:
        """Committed entries for a peer that copies the log; RefusedError if it is of another mesh or history."""
        self._core.now = now
        return self._core.serve_pull(request, leader=self.leader)

    def serve_piece(self, now: float, request: PieceRequest) -> Piece:
        """Bytes of a snapshot for a peer that is too far behind for entries."""
        self._core.now = now
        return self._core.serve_piece(request)

    # --- what the disk has done -------------------------------------------------------------------------------

    def take_acknowledgements(self) -> Sequence[Outgoing]:
        """The write that was taken last is durable: what may be said now. Then `written`, which looks at all else."""
        # What was to be said in an earlier term goes unsaid: nobody there is listening any more.
        if not (waiting := self._core.log.take_waiting()):
            return ()
        term = self._core.log.hard_state.term if self._replica is None else self._replica.raft.term
        return [outgoing for outgoing in waiting if outgoing.envelope.term >= term]

    def written(self, now: float) -> bool:
        """The write that was taken last is durable; returns whether there may be something to do now."""
        core = self._core
        core.now = now
        done = core.log.written()
        is_news = self._replica is None or done.ticket is None or self._replica.persisted(done.ticket)
        return is_news or core.log.is_writing or bool(core.send) or not core.is_leader

    def disk_failed(self, now: float) -> None:
        """A durable write failed: this replica says nothing any more; the process ends."""
        self._core.now = now
        if self._replica is not None:
            self._replica.raft.disk_failed(now)

    def snapshot_saved(self, now: float, meta: SnapshotMeta) -> None:
        """The snapshot that was taken last is durable."""
        core = self._core
        core.now = now
        if (save := core.log.saved(meta)) is None:
            return
        core.note_saved(save)
        if self._replica is not None:
            self._replica.snapshot_saved(meta, is_install=save.is_install)
        else:
            self._observer.snapshot_saved(meta, is_install=save.is_install)

    def snapshot_not_saved(self, now: float, meta: SnapshotMeta) -> None:
        """The disk was full: nothing changed."""
        self._core.now = now
        if self._core.log.not_saved(meta, now) and self._replica is not None:
            self._replica.install_failed(meta)

    # --- looking ----------------------------------------------------------------------------------------------

    @property
    def machine(self) -> StateMachine:
        """The state machine; to be read only."""
        return self._core.machine

    @property
    def mode(self) -> Mode:
        return Mode.OBSERVER if self._replica is None else Mode.REPLICA

    @property
    def is_leader(self) -> bool:
        """Leads, and its own no-op is committed."""
        return self._core.is_leader

    @property
    def leader(self) -> NodeId | None:
        """Whom this node takes for the leader: by itself, or on hearsay, which does not last for ever."""
        return self._core.known_leader(observing=self._replica is None)

    @property
    def newest_until(self) -> float:
        """See `Raft.newest_until`."""
        return -inf if self._replica is None else self._replica.raft.newest_until

    @property
    def is_hearsay(self) -> bool:
        """A replica that knows its leader through others alone."""
        return self._replica is not None and self._core.leader is None and self.leader is not None

    @property
    def asks_in_vain(self) -> bool:
        """Whether none of its sources is of use: they do not answer, or are out of touch themselves."""
        return self._observer.puller.in_vain

    @property
    def configuration(self) -> Configuration:
        """The newest one in the log, committed or not."""
        return self._core.log.mirror.acting if self._replica is None else self._replica.raft.configuration

    @property
    def epoch(self) -> int:
        """Of this node's log."""
        return self._core.log.epoch

    def age(self, now: float) -> float:
        """Seconds since this copy was known to be a live leader's; inf: never since the start."""
        return self._core.age(now)

    def status(self) -> GroupStatus:
        raft = self._replica.status() if self._replica is not None else None
        return self._core.status(raft, leader=self.leader, configuration=self.configuration)

    @property
    def log(self) -> LogMirror:
        """What of the log is durable; to be read only."""
        return self._core.log.mirror

    # --- the way out ------------------------------------------------------------------------------------------

    def take_messages(self) -> Sequence[Outgoing]:
        """What others wait for and nothing else has to be done for; to be sent before `take_output` finds the rest."""
        core = self._core
        if core.send:
            said, core.send = core.send, []
            return said
        return () if self._replica is None else self._replica.raft.take_messages()

    def take_settled(self) -> Sequence[Settled]:
        """`GroupOutput.settled` ahead of the rest, which takes as long again to find; a driver need not ask."""
        return () if self._replica is None else self._replica.take_settled()

    def take_write(self) -> GroupWrite | None:
        """Likewise `GroupOutput.write` of a follower, for which its leader waits."""
        return None if self._replica is None else self._replica.take_write()

    def take_output(self) -> GroupOutput:
        """What is to be done; see `GroupOutput`."""
        core, replica = self._core, self._replica
        if replica is not None:
            self._drain(replica)
        elif core.log.is_quiet:
            self._observer.advance()
        core.save_if_due()
        if replica is None or core.leader is None:
            self._choose_mode()
        return core.drain(pull=self._observer.puller.take(), can_apply=replica is not None and replica.raft.can_apply)

    def _drain(self, replica: Replica) -> None:
        core = self._core
        follows = False
        if events := replica.drain():
            core.events += events
            self._newest_epoch = max([self._newest_epoch, *[e.epoch for e in events if isinstance(e, NewerEpochSeen)]])
            follows = core.leader is not None and any(isinstance(e, BecameFollower | LeaderReady) for e in events)
        if self._newest_epoch > core.log.epoch:
            # The mesh was recovered without this replica, whatever leader it may still hear.
            self._observer.puller.start(core.now, patient=False)
        elif (follows or core.heard_at > self._lost_since) and not core.is_stranger():
            self._lost_since = ASLEEP
            self._observer.puller.stop()

    # --- modes ------------------------------------------------------------------------------------------------

    def _choose_mode(self) -> None:
        """Follow the configuration, when nothing is on its way to the disk."""
        core = self._core
        if not core.log.is_quiet:
            return
        included = core.log.mirror.acting.includes(core.me) and not (self._replica is None and core.keeps_still())
        if self._replica is None and included and core.machine.applied != self._left_behind_at:
            self._become_replica()
        elif self._replica is not None and not included and core.leader is None:
            heard_at = max(core.heard_at, self._replica.started_at)
            if core.now >= heard_at + core.config.raft.election_max_s:
                self._become_observer()
        if self._replica is None:
            self._observer.puller.start(core.now)

    def _become_replica(self) -> None:
        self._left_behind_at = -1
        self._observer.puller.stop()
        self._replica = Replica(self._core, self._rng)

    def _become_observer(self) -> None:
        assert self._core.log.is_quiet, "nothing may be on its way to the disk"
        if self._replica is not None:
            self._replica.end()
        self._replica = None
