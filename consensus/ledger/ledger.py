"""The ledger as a node uses it: propose, read, watch.

`state` is this node's copy: reading it is free, `age` says how old it may be, `read_barrier` makes it as new as any
write that was finished before. `propose` reaches the leader from anywhere and is applied exactly once, or says what is
known instead. Nobody here is told *what* changed: whoever watches looks at the state anew.

The shell around three machines: the group (`consensus.replica.group.Group`), the state (`ledger_state.LedgerState`) and
the requests of this node (`consensus.proposals.proposer.Proposer`).
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress

import trio

from consensus.fsm.part_copies import PartCopies
from consensus.ledger.boot import Doubt, Start, fenced_error, mark_of
from consensus.ledger.ledger_entries import CreateMesh, Entry, OpenEpoch
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.recovery import Recovery, Survivor
from consensus.ledger.watchers import LedgerChanged as LedgerChanged
from consensus.ledger.watchers import Pace, Watchers
from consensus.log.log_store import LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.proposals.outcomes import Committed, Quorum, committed, unanswered_read
from consensus.proposals.proposals import Proposals
from consensus.proposals.read_indexes import ReadIndexes
from consensus.raft.messages import Configuration
from consensus.raft.outputs import Busy, NotAllowed, NotLeader, RaftStatus, Refusal
from consensus.replica.epochs import LEDGER_GROUP, recovered_or_founded
from consensus.replica.group import Group
from consensus.replica.group_effects import Fenced, GroupConfig, GroupOutput, GroupStatus, Mode
from consensus.replica.host import Host, HostStatistics, Seat
from mesh.errors import ConflictError, DeadlineError, FreecloudError, MissingError, RefusedError
from mesh.link.mux_events import ANSWERING_S
from mesh.names import MeshId, NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer

RETRY_S = 0.1
MAJORITY_LOST = "the majority of the voters was lost"

OWN_WRITE_S = 1.0
"""How long a change that the leader has acknowledged is waited for here; several heartbeats."""


class Ledger:
    """This node's part in the ledger.

    Args:
        node_id: This node.
        mesh_id: Whose ledger; once there is one in the state, that counts.
        start: This one.
        log: Opened; the ledger's own from now on.
        snapshots: Its own.
        founder: This node makes the mesh: an empty log is begun with itself as the only voter.
        peers: How others are reached.
        server: Where the ledger's methods are registered.
        rng: For timeouts and jitter.
        wall_ms: The wall clock, shown to people and compared with expiries when this node leads.
        contacts: Members known from elsewhere, for as long as the state is empty.
        config: Of the group.
        doubt: Whether this node's memory is to be trusted.
        state: The copy that entries are applied to, a new one; reading it is free.

    Raises:
        DamagedError: The log or the snapshots are damaged, or do not fit together.
    """

    def __init__(
        self,
        node_id: NodeId,
        mesh_id: MeshId,
        start: Start,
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
        doubt: Doubt | None = None,
        state: LedgerState | None = None,
    ) -> None:
        self.state = state or LedgerState()
        self._me, self._peers = node_id, peers
        self._contacts = tuple(contacts)
        self._doubt = doubt or Doubt(node_id, doubted=False)
        self._group = group = Group(
            config := config or GroupConfig(),
            mark_of(node_id, start.boot, start.follows),
            group=LEDGER_GROUP,
            mesh_id=mesh_id,
            recovered=(recovered := recovered_or_founded(log, node_id if founder else None)),
            snapshot=snapshots.newest(LEDGER_GROUP, covering=recovered.base),
            machine=self.state,
            facts=self._doubt.peer_facts,
            rng=rng,
            now=trio.current_time(),
        )
        for part in (parts := self.state.stored_parts).values():
            part.on_damage = self.end_with
        self._copies = PartCopies(parts, peers, server, sources=self._sources, epoch=self._epoch, complete=self._resume)
        self.host = Host(log, snapshots, peers, server, config.stall_s)  # it runs all other groups, too
        self._make_requests(server, rng, wall_ms, config.pending_max)
        told = self._take_output, self.proposals.settle, self.read_indexes.tell_lease
        self.host.add(Seat(LEDGER_GROUP, group, *told, self._sources_of_copies, self._copies.settle))
        self._moved: trio.Event | None = None  # while somebody waits for a change
        self._watchers = Watchers()
        self._pace = Pace()
        self._untold = trio.Event()  # something was applied, and it was too early to tell
        self._seen: tuple[object, ...] = (None, False, self._group.configuration, self.state.members_at)  # told at once
        self._seen_applied = self.state.applied
        self._told_news = self.state.news

    def _make_requests(self, server: RpcServer, rng: random.Random, wall_ms: Callable[[], int], waiting: int) -> None:
        me, group, peers, wake = self._me, self._group, self._peers, self.host.wake
        self.proposals = Proposals(
            me,
            group,
            peers,
            server,
            rng=rng,
            wall_ms=wall_ms,
            note_read=self.state.note_read,
            sources=self._sources,
            wake=wake,
            waiting_max=waiting,
        )
        self.read_indexes = ReadIndexes(group, peers, server, sources=self._sources, wake=wake)
        self._recovery = Recovery(me, group, peers, server, doubt=self._doubt, sources=self._others, wake=wake)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Take part until cancelled.

        Raises:
            DiskError: A durable write failed.
            FencedError: See `boot.fenced_error`.
            UpgradeNeeded: The ledger holds an entry that this program does not know.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._copies.run)
            await nursery.start(self.host.run)
            nursery.start_soon(self.proposals.run)
            nursery.start_soon(self._tell_later)
            task_status.started()

    # --- reading ----------------------------------------------------------------------------------------------

    @property
    def leader(self) -> NodeId | None:
        """Whom this node takes for the leader."""
        return self._group.leader

    @property
    def is_leader(self) -> bool:
        """This node leads, and its own no-op is committed."""
        return self._group.is_leader

    @property
    def term(self) -> int:
        return self._group.status().term

    @property
    def configuration(self) -> Configuration:
        return self._group.configuration

    def age(self) -> float:
        """Seconds since this copy was known to be a live leader's; inf: never since the start."""
        return self._group.age(trio.current_time())

    def quorum(self) -> Quorum:
        """Who decides, and which of them this node reaches."""
        voters = self._group.configuration.all_voters()
        reached = tuple(each for each in voters if each == self._me or self._peers.silent_s(each) < ANSWERING_S)
        return Quorum(voters, reached, self._group.leader is not None, self._group.is_hearsay)

    def _quorum_text(self) -> str:
        return self.quorum().text(self.state.members)

    def status(self) -> GroupStatus:
        return self._group.status()

    def raft_status(self) -> RaftStatus:
        """The Raft replica's; raises MissingError on an observer, which has none."""
        raft = self._group.status().raft
        if raft is None:
            raise MissingError("this node is not a Raft voter")
        return raft

    def statistics(self) -> HostStatistics:
        return self.host.statistics()

    def is_newest(self) -> bool:
        """Whether `state` has all that `read_barrier` would wait for, as only a leader with a lease can know."""
        return self.read_indexes.is_newest(self.state)

    async def read_barrier(self, *, deadline: float) -> int:
        """Wait until `state` is at least as new as any write that was finished before this call; returns its index.

        Raises:
            NoQuorumError: Nobody could prove in time to lead.
        """
        with trio.move_on_at(deadline):
            while True:
                index = await self.read_indexes.ask(deadline)
                if index is not None:
                    await self.wait_index(index, deadline=deadline)
                    while not self.state.is_whole:
                        await self._wait_moved(deadline, "timed out waiting for this node to replay its Raft log")
                    return self.state.applied
                await self._pause(deadline)
        raise unanswered_read(self.quorum(), self.state.members, is_full=self._group.is_full)

    async def wait_index(self, index: int, *, deadline: float) -> None:
        """Wait until this copy has applied the entry.

        Raises:
            DeadlineError: Not in time.
        """
        while self.state.applied < index:
            await self._wait_moved(deadline, f"timed out waiting for log entry {index} to reach this node")

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[trio.MemoryReceiveChannel[LedgerChanged]]:
        """A channel with an item whenever something was applied or the leader changed; many changes may be one item."""
        with self._watchers.watch() as changes:
            yield changes

    # --- writing ----------------------------------------------------------------------------------------------

    async def propose(self, entry: Entry, *, deadline: float) -> Committed:
        """Have this applied, exactly once; `state` shows it, unless this copy is out of touch for more than a moment.

        Raises:
            NoQuorumError: No leader could be reached in time; nothing happened.
            UnavailableError: The leader would not take it in time (its disk is full); nothing happened.
            OutcomeUnknown: It was sent, and nobody could tell in time what became of it.
            ExhaustedError: Too much is waiting on this node, or the entry is too large.
            FreecloudError: It was applied, and refused by what the mesh has agreed on.
        """
        done = committed(await self.proposals.propose(entry, deadline=deadline), self._quorum_text)
        if self.state.applied < done.index:  # whoever changes something through this node finds it changed here
            with trio.move_on_after(OWN_WRITE_S), suppress(DeadlineError):
                await self.wait_index(done.index, deadline=deadline)
        return done

    async def create_mesh(self, entry: CreateMesh, *, deadline: float) -> Committed:
        """The founder's first entry."""
        return await self.propose(entry, deadline=deadline)

    async def change_membership(
        self, voters: frozenset[NodeId], learners: frozenset[NodeId], *, deadline: float
    ) -> Configuration:
        """Make these the voters and learners, and wait until that is agreed. Only the leader can.

        Raises:
            ConflictError: Not now: another change is under way, or this node does not lead (any more).
            RefusedError: It would leave no live quorum, or names a voter that has not caught up.
            DeadlineError: It was appended, and not agreed in time.
        """
        taken = self._group.change_membership(trio.current_time(), voters, learners)
        self.host.wake()
        if isinstance(taken, NotLeader | Busy):
            raise ConflictError("cannot change the voters now", why=taken.reason)
        if isinstance(taken, Refusal):
            raise RefusedError("the change of voters was rejected", why=taken.reason, code="ledger.voters")
        await self.wait_index(taken, deadline=deadline)
        while (raft := self._group.status().raft) is not None:
            if not raft.configuration.is_joint and raft.configuration_index <= raft.applied:
                break
            await self._wait_moved(deadline, "timed out changing the voters")
        return self._group.configuration

    async def transfer_leadership(self, *, deadline: float) -> NodeId:
        """Hand leadership to another voter; returns who leads then.

        Raises:
            ConflictError: This node does not lead.
            RefusedError: No other voter could.
            DeadlineError: Nobody took over in time; this node may lead on.
        """
        taken = self._group.transfer(trio.current_time())
        self.host.wake()
        if isinstance(taken, NotAllowed):
            raise RefusedError(taken.reason, code="ledger.no-successor")
        if isinstance(taken, Refusal):
            raise ConflictError("cannot transfer leadership now", why=taken.reason)
        while self._group.leader in (None, self._me):
            if trio.current_time() >= deadline:
                raise DeadlineError("timed out transferring leadership")
            raft = self._group.status().raft
            if raft is not None and raft.transferring_to is None:
                self._group.transfer(trio.current_time())  # the word for it was lost, or the other one not elected
                self.host.wake()
            await self._pause(deadline)
        leader = self._group.leader
        assert leader is not None
        return leader

    async def survivors(self, *, deadline: float) -> tuple[Survivor, ...]:
        """How far the logs of those reach that can be reached, the best first; for `recover`."""
        return await self._recovery.survivors(deadline=deadline)

    async def recover(self, number: int, *, deadline: float) -> NodeId:
        """Go on without the lost majority: the best survivor opens the next epoch. An operator's decision alone.

        Args:
            number: Of the epoch that follows on the survivors'; the new one's is higher if that was announced before.
            deadline: For all of it.

        Returns:
            The survivor that leads now; the voters are filled up from the living by its duties.

        Raises:
            RefusedError: Somebody hears a leader.
            ConflictError: Another epoch is the next one.
        """
        best, epoch = await self._recovery.open_epoch(number, deadline=deadline)
        while (mesh := self.state.mesh) is None or mesh.epoch < epoch:
            self.catch_up()
            try:
                opened = await self.propose(OpenEpoch(epoch, MAJORITY_LOST), deadline=deadline)
            except ConflictError:  # the new leader has said it already
                await self.read_barrier(deadline=deadline)
            else:
                await self.wait_index(opened.index, deadline=deadline)
        return best

    def catch_up(self) -> None:
        """There is a sign that this copy is behind (a stranger came): ask somebody now.

        A replica that hears its leader is not, and once it has begun to ask it goes on until there is another leader:
        any passer-by could keep all voters busy for good.
        """
        if self._group.mode is Mode.OBSERVER or self._group.is_hearsay or self._group.leader is None:
            self._group.catch_up(trio.current_time())
            self.host.wake()

    async def keep_up_with(self, epoch: int, index: int, *, deadline: float) -> None:
        """Wait until this copy is as new as that of somebody who has applied this entry of this epoch.

        Raises:
            DeadlineError: Not in time.
        """

        def is_behind() -> bool:
            mesh = self.state.mesh
            return (1 if mesh is None else mesh.epoch, self.state.applied) < (epoch, index)

        if is_behind():
            self.catch_up()
        while is_behind():
            await self._wait_moved(deadline, f"this node has not caught up with entry {index} in time")

    # --- what the group says ----------------------------------------------------------------------------------

    def _epoch(self) -> int:
        return self._group.epoch

    def lacking(self) -> str:
        """Why this copy stands still for want of a part's file; "" if it does not."""
        return "" if self.state.is_complete else self._copies.why or "the download is in progress"

    def end_with(self, error: FreecloudError) -> None:
        """Something is wrong with what this node has of the ledger: `run` raises this."""
        self.host.end_with(error)

    def _resume(self) -> None:
        """The files of all parts are there."""
        self.state.note_fetched()
        self._seen_applied = -1  # whoever waits for that looks again
        self._group.resume(trio.current_time())
        self.host.wake()

    def _take_output(self, output: GroupOutput) -> None:
        for event in output.events:
            if isinstance(event, Fenced):
                raise fenced_error(event)
        self.proposals.settle(output.settled)
        self.read_indexes.take_output(output)
        self._peers.batch.last(self._look_around)

    def _look_around(self) -> None:
        if self.state.wants_care:
            self._copies.look()
        self._recovery.take_output()
        seen = (self._group.leader, self._group.is_leader, self._group.configuration, self.state.members_at)
        if self.state.applied == self._seen_applied and seen == self._seen:
            return
        self._seen_applied = self.state.applied
        if self._moved is not None:
            self._moved.set()
            self._moved = None
        if seen == self._seen and self.state.news == self._told_news:
            return  # it is about files, say: nobody acts on that, and a dozen tasks would look at all else anew
        if seen != self._seen or self._pace.next_at() <= trio.current_time():
            self._seen = seen
            self._tell()
        else:
            self._untold.set()

    async def _tell_later(self) -> None:
        """What was applied too soon after the last news."""
        while True:
            await self._untold.wait()
            await trio.sleep_until(self._pace.next_at())
            if self._untold.is_set():  # else somebody has told it meanwhile
                self._tell()

    def _tell(self) -> None:
        self._pace.note(trio.current_time(), self.state.news - self._told_news)
        self._told_news = self.state.news
        if self._untold.is_set():
            self._untold = trio.Event()
        if (mesh := self.state.mesh) is not None:
            self._group.set_mesh(mesh.mesh_id)
        self._watchers.tell(LedgerChanged(self.state.applied))
        self.proposals.note_change()
        self.host.refresh_sources()

    def _sources_of_copies(self) -> Sequence[NodeId]:
        """Whom the log could be copied from. Two that are linked with each other alone would never hear of anything."""
        return self._others() if self._group.asks_in_vain else self._sources()

    def _sources(self) -> Sequence[NodeId]:
        """Whom to ask for help: the linked ones of the other trusted members, or else all."""
        others = self._others()
        linked = self._peers.linked()
        return [node_id for node_id in others if node_id in linked] or others

    def _others(self) -> list[NodeId]:
        """The trusted members other than this one."""
        trusted = {node for node, member in self.state.active_members().items() if member.trusted} or {*self._contacts}
        return sorted(trusted - {self._me})

    # --- waiting ----------------------------------------------------------------------------------------------

    async def _wait_moved(self, deadline: float, what: str) -> None:
        self._moved = trio.Event() if self._moved is None else self._moved
        with trio.move_on_at(deadline):
            return await self._moved.wait()
        raise DeadlineError(what)

    async def _pause(self, deadline: float) -> None:
        """Until something changes; a refusal without a change is asked again after a moment."""
        with suppress(DeadlineError):
            await self._wait_moved(min(deadline, trio.current_time() + RETRY_S), "timed out waiting for a change")
