"""A node's interface to the cluster state: propose, read and watch.

`state` is the local copy. Reading it needs no I/O, `age` bounds its staleness, and `read_barrier` waits until it has
all completed writes. `propose` works on any node, and applies an entry exactly once or reports what is known of the
outcome. Watchers learn only that something changed, and reread the state.

`Ledger` does the I/O for `consensus.replica.group.Group`, `consensus.ledger.ledger_state.LedgerState` and
`consensus.proposals.proposer.Proposer`.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import islice
from math import inf

import trio

from consensus.fsm.state_transfer import StateTransfers
from consensus.ledger.boot import BootRecord
from consensus.ledger.clone_checks import CloneGuard, fenced_error, mark_of
from consensus.ledger.ledger_entries import CreateMesh, Entry, OpenEpoch
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.main_node import Pair, pair_of
from consensus.ledger.records import MemberStatus
from consensus.ledger.recovery import Recovery, Survivor
from consensus.ledger.watchers import LedgerChanged as LedgerChanged
from consensus.ledger.watchers import NotificationLimiter, Watchers
from consensus.log.log_store import LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.proposals.outcomes import Committed, Quorum, committed, unanswered_read
from consensus.proposals.proposals import Proposals
from consensus.proposals.quorum_loss import REFUSAL_PAUSE_S, QuorumLoss
from consensus.proposals.read_indexes import ReadIndexes
from consensus.raft.messages import Configuration
from consensus.raft.outputs import Busy, NotAllowed, NotLeader, RaftStatus, Refusal
from consensus.raft.solo import MAIN_NODE_LEVEL
from consensus.replica.epochs import LEDGER_GROUP, recovered_or_founded
from consensus.replica.group import Group
from consensus.replica.group_effects import Fenced, GroupConfig, GroupOutput, GroupStatus, Mode
from consensus.replica.host import GroupRegistration, Host, HostStatistics
from mesh.errors import ConflictError, DeadlineError, FreecloudError, MissingError, RefusedError
from mesh.levels import GATE
from mesh.link.mux_events import UNRESPONSIVE_S
from mesh.link.repeats import REPLAYED_S_MAX
from mesh.names import MeshId, NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer

RETRY_S = 0.1
MAJORITY_LOST = "the majority of the voters was lost"

OWN_WRITE_S = 1.0
"""How long a proposer waits for its committed entry to be applied locally; several heartbeats."""


def epoch_entry(epoch: int, survivor: NodeId) -> OpenEpoch:
    """Return the entry that records a recovery from the log of `survivor`."""
    return OpenEpoch(epoch, MAJORITY_LOST, survivor if GATE.allows(MAIN_NODE_LEVEL) else "")


class Ledger:
    """This node's copy of the cluster state, and the Raft group that replicates it.

    Args:
        node_id: This node.
        mesh_id: The mesh id to use until the state contains one.
        start: This boot.
        log: The opened log store; the ledger takes ownership of it.
        snapshots: The snapshot store.
        founder: Whether this node creates the mesh, bootstrapping an empty log with itself as the only voter.
        peers: Sends messages to other nodes.
        server: Where the RPC methods are registered.
        rng: For timeouts and jitter.
        wall_ms: The wall clock, used for displayed times and expiries while this node leads.
        contacts: Members to contact while the state is empty.
        config: The group's settings.
        clone_guard: Whether this node's state directory is a suspected copy.
        state: A new state machine to apply entries to.

    Raises:
        DamagedError: The log or the snapshots are damaged, or do not match.
    """

    def __init__(
        self,
        node_id: NodeId,
        mesh_id: MeshId,
        start: BootRecord,
        *,
        log: LogStore,
        snapshots: SnapshotStore,
        founder: bool,
        peers: Peers,
        server: RpcServer,
        rng: random.Random,
        wall_ms: Callable[[], int],
        contacts: Iterable[NodeId] = (),
        config: GroupConfig | None = None,
        clone_guard: CloneGuard | None = None,
        state: LedgerState | None = None,
    ) -> None:
        self.state = state or LedgerState()
        self._me, self._peers = node_id, peers
        self._contacts = tuple(contacts)
        self._clone_guard = clone_guard or CloneGuard(node_id, is_suspected=False)
        self._group = group = Group(
            config := config or GroupConfig(),
            mark_of(node_id, start.boot, start.follows),
            group=LEDGER_GROUP,
            mesh_id=mesh_id,
            recovered=(recovered := recovered_or_founded(log, node_id if founder else None)),
            snapshot=snapshots.newest(LEDGER_GROUP, covering=recovered.base),
            machine=self.state,
            facts=self._clone_guard.peer_facts,
            rng=rng,
            now=trio.current_time(),
        )
        self._clone_guard.accept_if_alone(self.state, group.log)
        for part in (parts := self.state.stored_parts).values():
            part.on_damage = self.fail
        self._transfers = StateTransfers(
            parts, peers, server, sources=self._sources, epoch=self._epoch, complete=self._resume
        )
        self.host = Host(log, snapshots, peers, server, config.stall_s, self.may_repeat)  # for all groups
        self._make_requests(server, rng, wall_ms, config.pending_max)
        callbacks = self._take_output, self.proposals.complete, self.read_indexes.publish_lease
        self.host.add(
            GroupRegistration(LEDGER_GROUP, group, *callbacks, self._pull_sources, self._transfers.checkpoint)
        )
        self._progress: trio.Event | None = None  # exists while a task waits for a change
        self._confirmed_at = -inf  # when the last successful read barrier began
        self._watchers = Watchers()
        self._limiter = NotificationLimiter()
        self._notify_due = trio.Event()  # set while a notification is delayed by the rate limit
        self._seen: tuple[object, ...] = (None, False, self._group.configuration, self.state.members_at)  # not paced
        self._seen_applied = self.state.applied
        self._notified_count = self.state.change_count

    def _make_requests(self, server: RpcServer, rng: random.Random, wall_ms: Callable[[], int], waiting: int) -> None:
        me, group, peers, wake = self._me, self._group, self._peers, self.host.wake
        self._loss = QuorumLoss(group, self.quorum)
        self.proposals = Proposals(
            me,
            group,
            peers,
            server,
            rng=rng,
            wall_ms=wall_ms,
            cache_decoded=self.state.cache_decoded,
            sources=self._sources,
            wake=wake,
            waiting_max=waiting,
            loss=self._loss,
        )
        self.read_indexes = ReadIndexes(group, peers, server, sources=self._sources, wake=wake)
        self._recovery = Recovery(
            me, group, peers, server, clone_guard=self._clone_guard, sources=self._others, wake=wake
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the I/O loop of all local Raft groups, and the cluster state's background tasks, until cancelled.

        Raises:
            DiskError: A durable write failed.
            FencedError: This node's state is cloned or diverged; see `consensus.ledger.clone_checks.fenced_error`.
            UpgradeNeeded: The log holds an entry that this version does not know.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._transfers.run)
            await nursery.start(self.host.run)
            nursery.start_soon(self.proposals.run)
            nursery.start_soon(self._notify_later)
            task_status.started()

    # --- reading ----------------------------------------------------------------------------------------------

    @property
    def node_id(self) -> NodeId:
        return self._me

    @property
    def leader(self) -> NodeId | None:
        """The current leader, as far as this node knows."""
        return self._group.leader

    @property
    def is_leader(self) -> bool:
        """Whether this node leads and has committed its term's no-op entry."""
        return self._group.is_leader

    @property
    def is_full(self) -> bool:
        """Whether this node's disk is too full to store new entries."""
        return self._group.is_full

    @property
    def is_stalled(self) -> bool:
        """Whether this node cannot follow the log, because its disk is full or a state file is missing."""
        return self._group.is_stalled or not self.state.is_complete

    @property
    def term(self) -> int:
        return self._group.status().term

    @property
    def configuration(self) -> Configuration:
        return self._group.configuration

    @property
    def pair(self) -> Pair | None:
        """The main node and the second one, if this is a mesh of two that has a main node."""
        return pair_of(self.state, self._group.configuration)

    @property
    def unchecked_peer(self) -> NodeId | None:
        """The returning node of two that cannot be added yet; see `Group.unchecked_peer`."""
        return self._group.unchecked_peer

    def age(self) -> float:
        """Return the seconds since this node was last known to be in sync with a leader; inf if never since boot."""
        return self._group.age(trio.current_time())

    def may_repeat(self) -> bool:
        """Return whether some link of this mesh may replay heartbeats (`mesh.link.repeats`)."""
        state = self.state
        if not state.hosted:
            return False
        trusted = (each for each in state.members.values() if each.trusted and each.status is not MemberStatus.REMOVED)
        return next(islice(trusted, 1, None), None) is not None  # a relayed link needs two

    def proven_age(self) -> float:
        """Return an upper bound of `age` that holds even if heartbeats were replayed. Leases must use this one."""
        if not self.may_repeat():
            return self.age()
        return min(self.age() + REPLAYED_S_MAX, trio.current_time() - self._confirmed_at)

    def quorum(self) -> Quorum:
        """Return the voters, and which of them this node can reach."""
        voters = self._group.configuration.all_voters()
        reached = tuple(each for each in voters if each == self._me or self._peers.silent_s(each) < UNRESPONSIVE_S)
        return Quorum(voters, reached, self._group.leader is not None, self._group.is_leader_indirect)

    def has_lost_quorum(self) -> bool:
        """Check whether this node has stopped waiting for a leader. Proposals and read barriers then fail at once."""
        return self._loss.is_lost()

    def _quorum_text(self) -> str:
        return self.quorum().text(self.state.members)

    def status(self) -> GroupStatus:
        return self._group.status()

    def raft_status(self) -> RaftStatus:
        """Return this node's Raft status. Raises MissingError if it is neither a voter nor a learner."""
        raft = self._group.status().raft
        if raft is None:
            raise MissingError("this node is not a Raft voter")
        return raft

    def statistics(self) -> HostStatistics:
        return self.host.statistics()

    def has_lease(self) -> bool:
        """Return whether `state` is current without a read barrier, which only a leader with a lease can know."""
        return self.read_indexes.has_lease(self.state)

    async def read_barrier(self, *, deadline: float) -> int:
        """Wait until `state` includes every write that completed before this call, and return its index.

        Raises:
            NoQuorumError: No leader confirmed its leadership in time.
        """
        began = trio.current_time()
        with trio.move_on_at(deadline):
            while not self._loss.is_lost():
                index = await self.read_indexes.read_index(deadline)
                if index is not None:
                    await self.wait_index(index, deadline=deadline)
                    while not self.state.is_in_sync:
                        await self._wait_progress(deadline, "timed out waiting for this node to replay its Raft log")
                    self._confirmed_at = max(self._confirmed_at, began)
                    return self.state.applied
                await self._pause(deadline)
            await trio.sleep(REFUSAL_PAUSE_S)
        raise unanswered_read(self.quorum(), self.state.members, is_full=self._group.is_full)

    def try_read_barrier(self, on_done: Callable[[bool], None]) -> None:
        """Try a read barrier in one round trip and without a task. If `on_done` gets False, use `read_barrier`."""
        began = trio.current_time()

        def finish(index: int | None) -> None:
            if is_current := index is not None and self.state.is_in_sync:
                self._confirmed_at = max(self._confirmed_at, began)
            on_done(is_current)

        self.read_indexes.read_directly(finish)

    def share_commit(self, reader: NodeId) -> None:
        """On the leader, send a follower what it needs to apply all committed entries, without the usual batching."""
        self._group.share_commit(trio.current_time(), reader)
        self.host.wake()

    async def wait_index(self, index: int, *, deadline: float) -> None:
        """Wait until this node has applied the entry at `index`.

        Raises:
            DeadlineError: The deadline passed first.
        """
        while self.state.applied < index:
            await self._wait_progress(deadline, f"timed out waiting for log entry {index} to reach this node")

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[trio.MemoryReceiveChannel[LedgerChanged]]:
        """Yield a channel that signals changes of the state or the leader. Several changes may be coalesced."""
        with self._watchers.watch() as changes:
            yield changes

    # --- writing ----------------------------------------------------------------------------------------------

    async def propose(self, entry: Entry, *, deadline: float) -> Committed:
        """Commit an entry exactly once, then wait briefly for the local `state` to show it.

        Raises:
            NoQuorumError: No leader could be reached in time; nothing happened.
            UnavailableError: The leader did not accept it in time, as when its disk is full; nothing happened.
            OutcomeUnknown: The entry was sent, but its outcome was not known by the deadline.
            ExhaustedError: Too many requests are waiting on this node, or the entry is too large.
            FreecloudError: The entry was committed, but the state machine refused it.
        """
        done = committed(await self.proposals.propose(entry, deadline=deadline), self._quorum_text)
        if self.state.applied < done.index:  # so that clients of this node read their own writes
            with trio.move_on_after(OWN_WRITE_S), suppress(DeadlineError):
                await self.wait_index(done.index, deadline=deadline)
        return done

    async def create_mesh(self, entry: CreateMesh, *, deadline: float) -> Committed:
        """Propose the entry that creates the mesh; the founder does this first."""
        return await self.propose(entry, deadline=deadline)

    async def change_membership(
        self, voters: frozenset[NodeId], learners: frozenset[NodeId], main: NodeId | None = None, *, deadline: float
    ) -> Configuration:
        """Change the voters, learners or main node, and wait until that is committed. Only the leader can do this.

        Raises:
            ConflictError: Another change is in progress, or this node is not the leader.
            RefusedError: The change would leave no live quorum, or adds a voter that has not caught up.
            DeadlineError: The change was appended, but not committed in time.
        """
        result = self._group.change_membership(trio.current_time(), voters, learners, main)
        self.host.wake()
        if isinstance(result, NotLeader | Busy):
            raise ConflictError("cannot change the voters now", why=result.reason)
        if isinstance(result, Refusal):
            raise RefusedError("the change of voters was rejected", why=result.reason, code="ledger.voters")
        await self.wait_index(result, deadline=deadline)
        while (raft := self._group.status().raft) is not None:
            if not raft.configuration.is_joint and raft.configuration_index <= raft.applied:
                break
            await self._wait_progress(deadline, "timed out changing the voters")
        return self._group.configuration

    async def transfer_leadership(self, *, deadline: float) -> NodeId:
        """Transfer leadership to another voter, and return the new leader.

        Raises:
            ConflictError: This node is not the leader.
            RefusedError: No other voter can take over.
            DeadlineError: No voter took over in time; this node may still lead.
        """
        result = self._group.transfer(trio.current_time())
        self.host.wake()
        if isinstance(result, NotAllowed):
            raise RefusedError(result.reason, code="ledger.no-successor")
        if isinstance(result, Refusal):
            raise ConflictError("cannot transfer leadership now", why=result.reason)
        while self._group.leader in (None, self._me):
            if trio.current_time() >= deadline:
                raise DeadlineError("timed out transferring leadership")
            raft = self._group.status().raft
            if raft is not None and raft.transferring_to is None:
                self._group.transfer(trio.current_time())  # the request was lost, or the target lost the election
                self.host.wake()
            await self._pause(deadline)
        leader = self._group.leader
        assert leader is not None
        return leader

    async def survivors(self, *, deadline: float) -> tuple[Survivor, ...]:
        """Return the Raft log positions of reachable trusted nodes, best first, for a recovery from quorum loss."""
        return await self._recovery.survivors(deadline=deadline)

    async def recover(self, number: int, *, deadline: float) -> NodeId:
        """Recover from quorum loss: the node with the best log starts a new epoch (generation) as sole voter.

        Only an operator may trigger this.

        Args:
            number: The epoch number after the survivors'. A higher one is used if it was already reserved.
            deadline: For the whole operation.

        Returns:
            The new leader, which then adds live nodes as voters.

        Raises:
            RefusedError: A survivor still hears a leader.
            ConflictError: `number` is not the next epoch.
        """
        best, epoch = await self._recovery.open_epoch(number, deadline=deadline)
        self._loss.restart()
        while (mesh := self.state.mesh) is None or mesh.epoch < epoch:
            self.catch_up()
            try:
                opened = await self.propose(epoch_entry(epoch, best), deadline=deadline)
            except ConflictError:  # the new leader has already recorded the epoch
                await self.read_barrier(deadline=deadline)
            else:
                await self.wait_index(opened.index, deadline=deadline)
        return best

    def catch_up(self) -> None:
        """Fetch Raft entries from a peer now, because this node may be behind, as when an unknown node connects.

        A replica that hears its leader ignores this. It would keep polling until the leader changed, so any outsider
        could keep all voters busy indefinitely.
        """
        if self._group.mode is Mode.OBSERVER or self._group.is_leader_indirect or self._group.leader is None:
            self._group.catch_up(trio.current_time())
            self.host.wake()

    def note_epoch(self, epoch: int) -> None:
        """Record a trusted peer's epoch, so that this node learns of a recovery even if it leads alone."""
        self._group.note_epoch(epoch)
        self.host.wake()

    async def wait_position(self, epoch: int, index: int, *, deadline: float) -> None:
        """Wait until this node has applied Raft entry `index` of `epoch` (which rises at each forced recovery).

        Raises:
            DeadlineError: The deadline passed first.
        """

        def is_behind() -> bool:
            mesh = self.state.mesh
            return (1 if mesh is None else mesh.epoch, self.state.applied) < (epoch, index)

        if is_behind():
            self.catch_up()
        while is_behind():
            await self._wait_progress(deadline, f"this node has not caught up with entry {index} in time")

    # --- the group's output -------------------------------------------------------------------------------------

    def _epoch(self) -> int:
        return self._group.epoch

    def missing_files(self) -> str:
        """Return why a state machine's SQLite file is not yet downloaded from a peer; "" if none is missing."""
        return "" if self.state.is_complete else self._transfers.last_error or "the download is in progress"

    def fail(self, error: FreecloudError) -> None:
        """Make `run` raise `error`, because the local state is unusable."""
        self.host.fail(error)

    def _resume(self) -> None:
        """Resume applying Raft entries after all missing state machine files were downloaded from peers."""
        self.state.note_fetched()
        self._seen_applied = -1  # makes waiting tasks check again
        self._group.resume(trio.current_time())
        self.host.wake()

    def _take_output(self, output: GroupOutput) -> None:
        for event in output.events:
            if isinstance(event, Fenced):
                raise fenced_error(event)
        self.proposals.complete(output.outcomes)
        self.read_indexes.take_output(output)
        self._peers.batch.run_at_end(self._publish_changes)

    def _publish_changes(self) -> None:
        if self.state.needs_maintenance:
            self._transfers.check()
        self._recovery.take_output()
        seen = (self._group.leader, self._group.is_leader, self._group.configuration, self.state.members_at)
        if self.state.applied == self._seen_applied and seen == self._seen:
            return
        self._seen_applied = self.state.applied
        if self._progress is not None:
            self._progress.set()
            self._progress = None
        if seen == self._seen and self.state.change_count == self._notified_count:
            return  # only a state file changed, which no watcher acts on; do not wake a dozen tasks
        if seen != self._seen or self._limiter.next_at() <= trio.current_time():
            self._seen = seen
            self._notify()
        else:
            self._notify_due.set()

    async def _notify_later(self) -> None:
        """Send the watcher notifications that the rate limit delayed."""
        while True:
            await self._notify_due.wait()
            await trio.sleep_until(self._limiter.next_at())
            if self._notify_due.is_set():  # else it was sent in the meantime
                self._notify()

    def _notify(self) -> None:
        self._limiter.note(trio.current_time(), self.state.change_count - self._notified_count)
        self._notified_count = self.state.change_count
        if self._notify_due.is_set():
            self._notify_due = trio.Event()
        if (mesh := self.state.mesh) is not None:
            self._group.set_mesh(mesh.mesh_id)
        self._watchers.notify(LedgerChanged(self.state.applied))
        self._loss.note_leader()
        self.proposals.note_change()
        self.host.refresh_sources()

    def _pull_sources(self) -> Sequence[NodeId]:
        """Return the peers to pull the log from: the linked ones, or all if those are stale or unreachable.

        Without the fallback, two nodes linked only to each other would never catch up.
        """
        return self._others() if self._group.all_sources_failed else self._sources()

    def _sources(self) -> Sequence[NodeId]:
        """Return the trusted peers to send requests to: the connected ones, or all if none is connected.

        Part-time nodes come last, because the link to a suspended machine stays open for a while.
        """
        others, members, peers = self._others(), self.state.members, self._peers.linked()
        linked = [node_id for node_id in others if node_id in peers]
        return [node_id for node_id in linked if node_id in members and members[node_id].may_vote] or linked or others

    def _others(self) -> list[NodeId]:
        """Return the other trusted members, or the initial contacts while the state is empty."""
        trusted = {node for node, member in self.state.active_members().items() if member.trusted} or {*self._contacts}
        return sorted(trusted - {self._me})

    # --- waiting ----------------------------------------------------------------------------------------------

    async def _wait_progress(self, deadline: float, what: str) -> None:
        self._progress = trio.Event() if self._progress is None else self._progress
        with trio.move_on_at(deadline):
            return await self._progress.wait()
        raise DeadlineError(what)

    async def _pause(self, deadline: float) -> None:
        """Wait before a retry, until the state changes or `RETRY_S` has passed."""
        with suppress(DeadlineError):
            await self._wait_progress(min(deadline, trio.current_time() + RETRY_S), "timed out waiting for a change")
