"""The trio driver for all Raft groups of a node, with one loop, one log writer and one fsync per batch.

The host wakes at the groups' deadlines and on input, and performs their outputs. It makes no protocol decisions. The
loop, the log writer and the snapshot saver are separate tasks, so that a slow snapshot never delays a vote.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import trio

from consensus.log.disk import NoSpace
from consensus.log.log_store import LogStatistics, LogStore
from consensus.log.log_writer import LogWriter
from consensus.log.snapshot_store import SnapshotStore
from consensus.raft.config import RaftConfig
from consensus.raft.messages import RAFT, Envelope
from consensus.raft.outputs import Outgoing
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group import Group
from consensus.replica.group_effects import GroupOutput, ProposalOutcome, SaveSnapshot, StateMachine
from consensus.replica.host_pulls import Pulls
from consensus.replica.idle_messages import IdleMessages
from consensus.replica.pull import Pull
from consensus.replica.slowness import LagMonitor
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, MissingError
from mesh.loop.clock import reader
from mesh.loop.sleep import Sleep
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId, Role
from mesh.peers.peers import LinkClosed, Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer

MESSAGE: Method[Envelope, None] = Method(
    "consensus.message", Envelope, None, RAFT, Role.TRUSTED, Priority.CONSENSUS, CallType.ONE_WAY
)

ROUND_TRIP_S_MAX = 0.5
"""A longer round trip over one link is attributed to a stall, and does not widen the election timeouts."""

ROUND_TRIP_EVERY_S = 2.0

HEARTBEAT_S = RaftConfig().heartbeat_s

HEARTBEATS_TOPIC = 0

ROUNDS_MAX = 4
"""Most rounds of processing the groups' outputs before yielding to the event loop."""


@dataclass(frozen=True, slots=True)
class HostStatistics:
    log: LogStatistics
    batches: int
    writes: int
    messages_unsent: int
    messages_forged: int
    pulls_served: int
    lag_ms_max: int
    stalls: int  # number of event-loop stalls longer than `GroupConfig.stall_s`
    read_only: bool


@dataclass(slots=True)
class GroupRegistration:
    """A Raft group in the node's shared I/O loop, with the callbacks that receive its output and proposal results."""

    number: int
    group: Group
    listener: Callable[[GroupOutput], None]  # receives each output after the host has handled its messages and write
    # Receives proposal outcomes that are known ahead of an output.
    on_outcomes: Callable[[Sequence[ProposalOutcome]], None]
    before_send: Callable[[], None]  # called before any message or result of the group leaves this node
    sources: Callable[[], Sequence[NodeId]]  # the trusted peers from which the log can be pulled now
    checkpoint: Callable[[], Awaitable[None]]  # checkpoints the state files, which snapshots omit; may raise NoSpace
    applied: int = 0


class Host:
    """Runs all of a node's Raft groups over one shared log. A quiesced group costs nothing until it receives input.

    Args:
        store: The log store; the host takes ownership of it.
        snapshots: Stores the groups' snapshots.
        peers: Sends messages to other nodes.
        server: Where the RPC methods are registered.
        stall_s: See `GroupConfig`.
        may_repeat: Whether idle messages may be replayed on metered links; see `Ledger.may_repeat`.
    """

    def __init__(
        self,
        store: LogStore,
        snapshots: SnapshotStore,
        peers: Peers,
        server: RpcServer,
        stall_s: float,
        may_repeat: Callable[[], bool],
    ) -> None:
        self.store = store
        self.snapshots = snapshots
        self.make_room: Callable[[], None] = lambda: None
        """Releases reserved disk space. It is called before a write that met a full disk is retried."""
        self._peers = peers
        self._registrations: dict[int, GroupRegistration] = {}
        self._timed: dict[int, GroupRegistration] = {}  # a superset of the groups that have a deadline
        self._ready: dict[int, GroupRegistration] = {}  # groups that received input since their output was last taken
        self._sleep = Sleep()
        self._now = reader()
        self._may_repeat = may_repeat
        self._idle_messages = IdleMessages()
        self._pulls = Pulls(peers, server, group=self._group, wake=self.wake, may_hold=may_repeat)
        self.observer_positions = self._pulls.positions
        self.newer_peers = self._pulls.newer_peers
        self._nursery: trio.Nursery | None = None
        self._writer = LogWriter(store, self)
        self._saves: list[tuple[GroupRegistration, SaveSnapshot]] = []
        self._save_wanted = trio.Event()
        # The snapshot saver has its own limiter, because trio's 40 shared threads may all be unpacking apps or waiting
        # for DNS.
        self._threads = trio.CapacityLimiter(1)
        self._measured_at = 0.0
        self._unsent = self._forged = 0
        self._lag_s_max = 0.0
        self._stalls = 0
        self._stall_s = stall_s
        self._lag_monitor = LagMonitor(stall_s)
        self._failure: Exception | None = None  # a fatal error raised outside the loop, for `run` to re-raise
        server.register(MESSAGE, self._handle_message)

    def add(self, registration: GroupRegistration) -> None:
        """Add a group, either before `run` or while the host is running."""
        assert registration.number not in self._registrations, f"group {registration.number} runs already"
        registration.applied = registration.group.machine.applied
        self._registrations[registration.number] = registration
        if self._nursery is not None:
            self.refresh_sources(registration.number)

    def machines(self) -> list[StateMachine]:
        """Return the state machines of all groups on this node."""
        return [registration.group.machine for registration in self._registrations.values()]

    def wake(self, number: int = LEDGER_GROUP) -> None:
        """Schedule the I/O of a Raft group that received input, after any batch of messages now being handled."""
        self._ready[number] = self._timed[number] = self._registrations[number]
        self._process_soon()

    def _process_soon(self) -> None:
        if not self._peers.batch.defer(self._process):
            self._sleep.wake()

    def refresh_sources(self, number: int = LEDGER_GROUP) -> None:
        """Update the peers from which a group can fetch committed entries, after members or connections changed."""
        registration = self._registrations[number]
        registration.group.set_sources(trio.current_time(), registration.sources())
        self.wake(number)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the groups until cancelled.

        Raises:
            DiskError: A durable write failed; the process has to end.
        """
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._writer.run)
                nursery.start_soon(self._writer.keep_spare)
                nursery.start_soon(self._save_snapshots)
                nursery.start_soon(self._follow_links)
                for number in self._registrations:
                    self.refresh_sources(number)
                task_status.started()
                await self._drive()
        finally:
            self._nursery = None
            self.store.close()

    def statistics(self) -> HostStatistics:
        return HostStatistics(
            self.store.statistics(),
            self._writer.batches,
            self._writer.written,
            self._unsent,
            self._forged,
            self._pulls.served,
            int(self._lag_s_max * 1000),
            self._stalls,
            self._writer.read_only,
        )

    # --- the loop ---------------------------------------------------------------------------------------------

    async def _drive(self) -> None:
        while True:
            lag_s = await self._sleep.until(self._due())
            if self._failure is not None:
                raise self._failure
            now = trio.current_time()
            self._note_lag(now, lag_s)
            if now - self._measured_at >= ROUND_TRIP_EVERY_S:
                self._measure(now)
            for number, registration in self._timed.items():
                if number not in self._ready and (beat := registration.group.beat(now)):
                    self._send(beat.to, beat.envelope)
                elif registration.group.next_deadline() <= now:
                    if registration.group.is_stalled:
                        self.make_room()
                    registration.group.tick(now)
                    self._ready[number] = registration
                elif number == LEDGER_GROUP:  # it never sleeps, and has time-based snapshots
                    self._ready[number] = registration
            if self._ready:
                self._perform_outputs()

    def _due(self) -> float:
        first = NO_DEADLINE
        for number, registration in tuple(self._timed.items()):
            due = registration.group.next_deadline()
            if due < first:
                first = due
            elif due == NO_DEADLINE and number != LEDGER_GROUP and number not in self._ready:
                del self._timed[number]
        return first

    def _process_urgent(self) -> None:
        """Do the urgent work after a message or write: deliver proposal results and start followers' log writes.

        The remaining output is processed by `_process`, after the replies have been sent.
        """
        if self._failure is not None:
            return
        has_write = False
        try:
            for registration in tuple(self._ready.values()):
                if registration.group.is_leader:
                    if outcomes := registration.group.take_outcomes():
                        registration.before_send()
                        registration.on_outcomes(outcomes)
                elif (write := registration.group.take_write()) is not None:
                    self._writer.queue(registration.number, write)
                    has_write = True
            if has_write:
                self._note_written(self._writer.begin(may_wait=True))
        except Exception as error:  # see `_process`
            self.fail(error)
        else:
            self._process_soon()

    def _process(self) -> None:
        """Process the groups' outputs directly, without waiting for an event-loop iteration.

        Errors are passed to the host's loop, which stops the node. If they were raised here, the calling link would
        blame its peer, and the node would continue without the entry that it could not read or apply.
        """
        if self._failure is not None:
            return
        try:
            self._perform_outputs()
        except Exception as error:  # even a bug: else the proposer returns 500 and the node runs on half-updated
            self.fail(error)
        else:
            self._peers.batch.run_at_end(self._reset_timer)

    def _reset_timer(self) -> None:
        self._sleep.move(self._due())

    def fail(self, error: Exception) -> None:
        """Stop the host by making `run` raise `error`."""
        self._failure = error
        self._sleep.wake()

    def _note_lag(self, now: float, lag_s: float) -> None:
        self._lag_s_max = max(self._lag_s_max, lag_s)
        if lag_s <= 0.0:
            return
        leading = [registration for registration in self._timed.values() if registration.group.is_leader]
        if lag_s > self._stall_s:
            self._stalls += 1
            self._ready.update(self._timed)
            for registration in self._timed.values():
                registration.group.step_down(now, "this node's event loop stalled")
            return
        self._lag_monitor.note(now, lag_s, leads=bool(leading))
        if leading and lag_s > self._lag_monitor.late_s and self._lag_monitor.should_hand_over(now):
            for registration in leading:
                registration.group.transfer(now)
                self._ready[registration.number] = registration

    def _measure(self, now: float) -> None:
        """Give each active group the round-trip time to its farthest voter."""
        self._measured_at = now
        for registration in self._timed.values():
            registration.group.set_round_trip(
                max(map(self._round_trip_s, registration.group.configuration.all_voters()), default=0.0)
            )

    def _round_trip_s(self, peer: NodeId) -> float:
        """Return the round trip to a peer, or 0 if it is unknown or so long that it must come from a stall."""
        trip_s = self._peers.rtt_s(peer)
        legs = 2 if self._peers.is_relayed(peer) else 1
        return trip_s if trip_s < legs * ROUND_TRIP_S_MAX else 0.0

    def _perform_outputs(self) -> None:
        """Perform the groups' outputs: messages first, then disk writes, then everything else."""
        outputs: list[tuple[GroupRegistration, GroupOutput]] = []
        for _ in range(ROUNDS_MAX):
            has_sent = False
            ready, self._ready = self._ready, {}
            for number, registration in ready.items():
                if messages := registration.group.take_messages():
                    self._send_all(registration, messages)
                output = registration.group.take_output()
                if output.send:
                    self._send_all(registration, output.send)
                if output.write is not None:
                    self._writer.queue(number, output.write)
                if output.compact_to:
                    self._writer.queue_compaction(number, output.compact_to)
                if output.has_more:
                    self._ready[number] = registration
                outputs.append((registration, output))
                has_sent = has_sent or bool(messages or output.send)
            self._note_written(self._writer.begin(may_wait=not has_sent))  # no rush while waiting for peers' disks
            if not self._ready:
                break
        else:
            self._sleep.wake()  # let other tasks run
        for registration, output in outputs:
            self._perform(registration, output)

    def _send_all(self, registration: GroupRegistration, messages: Sequence[Outgoing]) -> None:
        registration.before_send()
        to: list[NodeId] = []  # followers at the same index share an envelope, which is encoded once
        for following, outgoing in enumerate(messages, 1):
            to.append(outgoing.to)
            if following == len(messages) or messages[following].envelope is not outgoing.envelope:
                self._send(to, outgoing.envelope)
                to = []

    def _send(self, to: Sequence[NodeId], envelope: Envelope) -> None:
        """Send a Raft message. The other groups' heartbeats are not repeated, because a replay would wake them."""
        if envelope.group != LEDGER_GROUP or not self._may_repeat():
            self._unsent += self._peers.notify_all(to, MESSAGE, envelope)
            return
        plain = []
        for node_id in to:
            if self._peers.is_metered_relay(node_id) and (idle := self._idle_messages.to_repeat(node_id, envelope)):
                is_sent = self._peers.repeat(node_id, MESSAGE, idle, topic=HEARTBEATS_TOPIC, every_s=HEARTBEAT_S)
                self._unsent += not is_sent
            else:
                plain.append(node_id)
        if plain:
            self._unsent += self._peers.notify_all(plain, MESSAGE, envelope)

    def _perform(self, registration: GroupRegistration, output: GroupOutput) -> None:
        registration.before_send()
        registration.listener(output)  # first, because callers may be waiting for its results
        if output.save is not None:
            self._saves.append((registration, output.save))
            self._save_wanted.set()
        if output.pull is not None and self._nursery is not None:
            self._nursery.start_soon(self._pull, registration, output.pull)
        if output.applied_to > registration.applied:
            registration.applied = output.applied_to
            self._pulls.note_applied(registration.number)

    # --- the disk ---------------------------------------------------------------------------------------------

    def written(self, groups: Iterable[int]) -> None:
        """Notify these groups that their log writes are durable; see `LogUser`."""
        with self._peers.batch:
            self._note_written(groups)
            if self._ready:
                self._peers.batch.defer(self._process_urgent)

    def _note_written(self, groups: Iterable[int]) -> None:
        for number in groups:
            registration = self._registrations[number]
            if messages := registration.group.take_acknowledgements():
                self._send_all(registration, messages)
            if registration.group.written(self._now()):
                self._ready[number] = self._timed[number] = registration

    def request_compaction(self, stragglers: Mapping[int, int]) -> None:
        for number, index in stragglers.items():
            if number in self._registrations:
                self._registrations[number].group.compact_early(index)
                self.wake(number)

    def set_read_only(self, why: str, *, has_reserve: bool) -> None:
        if not has_reserve:
            self.make_room()
        for number, registration in self._registrations.items():
            registration.group.set_read_only(trio.current_time(), why, has_reserve=has_reserve)
            self.wake(number)

    def disk_failed(self) -> None:
        for registration in self._registrations.values():
            registration.group.disk_failed(trio.current_time())

    async def _save_snapshots(self) -> None:
        while True:
            await self._save_wanted.wait()
            self._save_wanted = trio.Event()
            while self._saves:
                await self._save_snapshot(*self._saves.pop(0))

    async def _save_snapshot(self, registration: GroupRegistration, save: SaveSnapshot) -> None:
        """Checkpoint the state machine's data files, then save a Raft snapshot.

        This is a separate function so that the large snapshot is freed from memory as soon as it is saved.
        """
        try:
            await registration.checkpoint()  # also for a peer's snapshot, which may rely on the local state files
            arguments = registration.number, save.meta, save.payload
            await trio.to_thread.run_sync(self.snapshots.save, *arguments, limiter=self._threads)
        except NoSpace:
            registration.group.snapshot_not_saved(trio.current_time(), save.meta)
        else:
            registration.group.snapshot_saved(trio.current_time(), save.meta)
        self.wake(registration.number)

    # --- the network ------------------------------------------------------------------------------------------

    def _handle_message(self, caller: Caller, envelope: Envelope) -> None:
        """Deliver a Raft message to its group. An error from the group stops the node, not just the connection."""
        registration = self._registrations.get(envelope.group)
        if envelope.sender.node_id != caller.node_id or registration is None:
            self._forged += 1
        elif self._failure is None:
            now = self._now()
            try:
                has_output = registration.group.receive(now, envelope)
            except FreecloudError as error:
                self.fail(error)
                return
            if now - self._measured_at >= ROUND_TRIP_EVERY_S:
                self._measure(now)
            if has_output:
                self._ready[registration.number] = self._timed[registration.number] = registration
                if not self._peers.batch.defer(self._process_urgent):
                    self._sleep.wake()
            elif not registration.group.is_leader and self._sleep.ends_soon:
                # A heartbeat draws a new election timeout; a reply moves no timer. If the new timeout ends before the
                # old one, it fires at the old deadline, which is still within the maximum.
                self._sleep.move(self._due())

    async def _follow_links(self) -> None:
        with self._peers.watch_links() as links:
            async for event in links:
                for number, registration in self._registrations.items():
                    if isinstance(event, LinkClosed) and event.by_kernel:
                        registration.group.peer_link_closed(trio.current_time(), event.node_id)
                    self.refresh_sources(number)

    async def _pull(self, registration: GroupRegistration, pull: Pull) -> None:
        had_failed = registration.group.all_sources_failed
        assert self._nursery is not None, "a pull is a task of the host"
        await self._pulls.request(registration.group, pull, self._nursery)
        if registration.group.all_sources_failed or had_failed:
            self.refresh_sources(registration.number)
        self.wake(registration.number)

    def _group(self, number: int) -> Group:
        if number not in self._registrations:
            raise MissingError(f"this node does not host Raft group {number}")
        return self._registrations[number].group
