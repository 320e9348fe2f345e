"""The trio shell of all groups of a node: one loop, one writer, one fsync a batch.

It wakes at the groups' deadlines and when something was fed to one, carries out what their outputs list, and decides
nothing. Three tasks: the loop; the writer (`log_writer`); the saver of snapshots, which are long and must not hold up a
vote.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence

import trio

from consensus.disk import NoSpace
from consensus.group import Group
from consensus.group_effects import GroupOutput, SaveSnapshot, Settled
from consensus.log_store import LogStatistics, LogStore
from consensus.log_writer import LogWriter
from consensus.pull import PULL, STALE_S, Piece, PieceRequest, Pull, PullAnswer, PullRequest
from consensus.raft.messages import RAFT, Envelope
from consensus.raft.outputs import Outgoing
from consensus.slowness import LATE_S, Slowness
from consensus.snapshot_store import SnapshotStore
from mesh.clock import reader
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, MissingError
from mesh.names import NodeId, Role
from mesh.peers import LinkClosed, Peers
from mesh.rpc import Caller, Lane, Method, RpcServer, Shape
from mesh.sleep import Sleep

MESSAGE: Method[Envelope, None] = Method(
    "consensus.message", Envelope, None, RAFT, Role.TRUSTED, Lane.CONSENSUS, Shape.NOTICE
)
PULL_LOG = Method("ledger.pull", PullRequest, PullAnswer, PULL, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True)
PULL_PIECE = Method("ledger.piece", PieceRequest, Piece, PULL, Role.TRUSTED, Lane.BULK, Shape.UNARY, early=True)

LAG_S_MAX = 0.5
"""A loop that wakes so late would miss heartbeats: it gives up leadership (fault P3)."""

ROUND_TRIP_EVERY_S = 2.0

TURNS_MAX = 4
"""So often is what was done looked at again for what follows from it, before the loop turns."""


@dataclass(frozen=True, slots=True)
class HostStatistics:
    log: LogStatistics
    batches: int
    writes: int
    messages_unsent: int
    messages_forged: int
    pulls_served: int
    lag_ms_max: int
    stood_still: int  # how often, for longer than `LAG_S_MAX`
    read_only: bool


class Host:
    """Runs groups over one log.

    Args:
        store: The log; the host's own from now on.
        snapshots: Of the groups' state machines.
        peers: How messages travel.
        server: Where the methods of this module are registered.
        sources: The trusted peers that the log could be copied from now.
        settle: Makes durable what a snapshot leaves out; may raise NoSpace.
    """

    def __init__(
        self,
        store: LogStore,
        snapshots: SnapshotStore,
        peers: Peers,
        server: RpcServer,
        *,
        sources: Callable[[], Sequence[NodeId]],
        settle: Callable[[], Awaitable[None]],
    ) -> None:
        self._store = store
        self._settle = settle
        self._snapshots = snapshots
        self._peers = peers
        self._sources = sources
        self._groups: dict[int, Group] = {}
        self._listeners: dict[int, Callable[[GroupOutput], None]] = {}
        self._settlers: dict[int, Callable[[Sequence[Settled]], None]] = {}
        self._heralds: dict[int, Callable[[], None]] = {}
        self._applied: dict[int, int] = {}
        self._sleep = Sleep()
        self._now = reader()
        self._pulls: trio.Nursery | None = None
        self._moved: trio.Event | None = None  # something was applied: somebody looks at his question again
        self._writer = LogWriter(store, self)
        self._saves: list[tuple[int, SaveSnapshot]] = []
        self._save_wanted = trio.Event()
        # Of the saver: the 40 that all others share may be unpacking apps, or asking for names that nobody knows.
        self._threads = trio.CapacityLimiter(1)
        self._measured_at = 0.0
        self._unsent = self._forged = self._served = 0
        self._lag_s_max = 0.0
        self._stood_still = 0
        self._slowness = Slowness()
        self._failure: Exception | None = None  # of a group, met while a message was taken
        server.register(MESSAGE, self._take_message)
        server.register(PULL_LOG, self._serve_pull)
        server.register(PULL_PIECE, self._serve_piece)

    def add(
        self,
        number: int,
        group: Group,
        listener: Callable[[GroupOutput], None],
        settler: Callable[[Sequence[Settled]], None],
        herald: Callable[[], None],
    ) -> None:
        """Run this group.

        `listener` is told each of its outputs after the host has taken its own parts of it, and `settler` the ends of
        proposals that are known ahead of one; `herald` is called before anything of it leaves this node.
        """
        assert number not in self._groups, f"group {number} runs already"
        self._groups[number] = group
        self._listeners[number] = listener
        self._settlers[number] = settler
        self._heralds[number] = herald
        self._applied[number] = group.machine.applied

    def wake(self) -> None:
        """Something was fed to a group: look at it soon; of a batch, when all of it was fed."""
        if not self._peers.batch.later(self._look):
            self._sleep.wake()

    def refresh_sources(self) -> None:
        """Members or links changed: tell the groups whom they can copy from."""
        now = trio.current_time()
        sources = self._sources()
        for group in self._groups.values():
            group.set_sources(now, sources)
        self.wake()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the groups until cancelled.

        Raises:
            DiskError: A durable write failed; the process has to end.
        """
        try:
            async with trio.open_nursery() as nursery:
                self._pulls = nursery
                nursery.start_soon(self._writer.run)
                nursery.start_soon(self._writer.keep_spare)
                nursery.start_soon(self._save_snapshots)
                nursery.start_soon(self._follow_links)
                self.refresh_sources()
                task_status.started()
                await self._drive()
        finally:
            self._pulls = None
            self._store.close()

    def statistics(self) -> HostStatistics:
        return HostStatistics(
            self._store.statistics(),
            self._writer.batches,
            self._writer.written,
            self._unsent,
            self._forged,
            self._served,
            int(self._lag_s_max * 1000),
            self._stood_still,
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
            is_at_rest = True
            for group in self._groups.values():
                if not self._sleep.was_woken and (said := group.beat(now)):
                    self._unsent += self._peers.notify_all(said.to, MESSAGE, said.envelope)
                    continue
                is_at_rest = False
                if group.next_deadline() <= now:
                    group.tick(now)
            if not is_at_rest:
                self._go_on()

    def _due(self) -> float:
        return min([group.next_deadline() for group in self._groups.values()])

    def _hurry(self) -> None:
        """What others wait for after a message or a write; and when that has left this node, `_look` at all else."""
        if self._failure is not None:
            return
        try:
            for number, group in self._groups.items():
                if group.is_leader:
                    if settled := group.take_settled():
                        self._heralds[number]()
                        self._settlers[number](settled)
                elif (write := group.take_write()) is not None:
                    self._writer.want(number, write)
                    self._note_written(self._writer.begin(may_wait=True))
        except Exception as error:  # see `_look`
            self.end_with(error)
        else:
            self.wake()

    def _look(self) -> None:
        """What the loop would do, without a turn of it.

        What has to stop this node is the loop's to raise: the link that brought it would take it for a fault of its
        peer, and the node would go on without the entry that it could not read or apply (rule T6).
        """
        if self._failure is not None:
            return
        try:
            self._go_on()
        except Exception as error:  # a bug, too: whoever proposes would answer 500, and the node go on half changed
            self.end_with(error)
        else:
            self._peers.batch.last(self._mind_time)

    def _mind_time(self) -> None:
        self._sleep.move(self._due())

    def end_with(self, error: Exception) -> None:
        """Have `run` raise this."""
        self._failure = error
        self._sleep.wake()

    def _note_lag(self, now: float, lag_s: float) -> None:
        self._lag_s_max = max(self._lag_s_max, lag_s)
        if lag_s > LAG_S_MAX:
            self._stood_still += 1
            for group in self._groups.values():
                group.step_down(now, "this node's loop stood still")
        elif lag_s > 0.0:
            leading = [group for group in self._groups.values() if group.is_leader]
            self._slowness.note(now, lag_s, leads=bool(leading))
            if leading and lag_s > LATE_S and self._slowness.gives_up(now):
                for group in leading:
                    group.transfer(now)

    def _measure(self, now: float) -> None:
        """Tell the groups how far their voters are."""
        self._measured_at = now
        for group in self._groups.values():
            trips = [self._peers.rtt_s(peer) for peer in group.configuration.all_voters()]
            group.set_round_trip(max((trip for trip in trips if trip < LAG_S_MAX), default=0.0))

    def _go_on(self) -> None:
        """Carry out what the groups want done: first what others wait for, then the disk's part, then the rest."""
        outputs: list[tuple[int, GroupOutput]] = []
        for _ in range(TURNS_MAX):
            has_more = has_said = False
            for number, group in self._groups.items():
                if said := group.take_messages():
                    self._say(number, said)
                output = group.take_output()
                if output.send:
                    self._say(number, output.send)
                if output.write is not None:
                    self._writer.want(number, output.write)
                if output.compact_to:
                    self._writer.want_compaction(number, output.compact_to)
                outputs.append((number, output))
                has_more = has_more or output.has_more
                has_said = has_said or bool(said or output.send)
            written = self._writer.begin(may_wait=not has_said)  # who waits for others' disks as well has time
            if not (written and self._note_written(written)) and not has_more:
                break
        else:
            self._sleep.wake()  # it is others' turn
        for number, output in outputs:
            self._perform(number, output)

    def _say(self, number: int, said: Sequence[Outgoing]) -> None:
        self._heralds[number]()
        to: list[NodeId] = []  # followers that are equally far get the same envelope: it is encoded once
        for following, outgoing in enumerate(said, 1):
            to.append(outgoing.to)
            if following == len(said) or said[following].envelope is not outgoing.envelope:
                self._unsent += self._peers.notify_all(to, MESSAGE, outgoing.envelope)
                to = []

    def _perform(self, number: int, output: GroupOutput) -> None:
        self._heralds[number]()
        self._listeners[number](output)  # it may have answers that somebody waits for
        if output.save is not None:
            self._saves.append((number, output.save))
            self._save_wanted.set()
        if output.pull is not None and self._pulls is not None:
            self._pulls.start_soon(self._pull, number, output.pull)
        if output.applied_to > self._applied[number]:
            self._applied[number] = output.applied_to
            if self._moved is not None:
                self._moved.set()
                self._moved = None

    # --- the disk ---------------------------------------------------------------------------------------------

    def written(self, groups: Iterable[int]) -> None:
        """See `LogUser`, of which this is one."""
        with self._peers.batch:
            if self._note_written(groups):
                self._peers.batch.later(self._hurry)

    def _note_written(self, groups: Iterable[int]) -> bool:
        """Returns whether there may be something to do now."""
        now, is_news = self._now(), False
        for number in groups:
            group = self._groups[number]
            if said := group.take_acknowledgements():
                self._say(number, said)
            is_news = group.written(now) or is_news
        return is_news

    def set_read_only(self, why: str) -> None:
        for group in self._groups.values():
            group.set_read_only(trio.current_time(), why)
        self.wake()

    def disk_failed(self) -> None:
        for group in self._groups.values():
            group.disk_failed(trio.current_time())

    async def _save_snapshots(self) -> None:
        while True:
            await self._save_wanted.wait()
            self._save_wanted = trio.Event()
            while self._saves:
                await self._save_snapshot(*self._saves.pop(0))

    async def _save_snapshot(self, number: int, save: SaveSnapshot) -> None:
        """A call of its own: what it knows is forgotten with it, and a snapshot may be as large as all of the state."""
        group = self._groups[number]
        try:
            await self._settle()  # before one from elsewhere, too: it may find here what it leaves out
            await trio.to_thread.run_sync(self._snapshots.save, number, save.meta, save.payload, limiter=self._threads)
        except NoSpace:
            group.snapshot_not_saved(trio.current_time(), save.meta)
        else:
            group.snapshot_saved(trio.current_time(), save.meta)
        self.wake()

    # --- the network ------------------------------------------------------------------------------------------

    def _take_message(self, caller: Caller, envelope: Envelope) -> None:
        """Feed a group; see `_look` for what becomes of its errors."""
        group = self._groups.get(envelope.group)
        if envelope.sender.node_id != caller.node_id or group is None:
            self._forged += 1
        elif self._failure is None:
            now = self._now()
            try:
                is_news = group.receive(now, envelope)
            except FreecloudError as error:
                self.end_with(error)
                return
            if now - self._measured_at >= ROUND_TRIP_EVERY_S:
                self._measure(now)
            if is_news:
                if not self._peers.batch.later(self._hurry):
                    self._sleep.wake()
            elif not group.is_leader and self._sleep.ends_soon:
                # A heartbeat draws another election timeout; an answer moves no timer. Should the new one end before
                # the last, it is held at the last one's end, which is no later than the longest.
                self._sleep.move(self._due())

    async def _follow_links(self) -> None:
        with self._peers.watch_links() as links:
            async for event in links:
                if isinstance(event, LinkClosed) and event.by_kernel:
                    for group in self._groups.values():
                        group.peer_link_closed(trio.current_time(), event.node_id)
                self.refresh_sources()

    async def _pull(self, number: int, pull: Pull) -> None:
        """Ask a peer for what it has."""
        group = self._groups[number]
        asked_in_vain = group.asks_in_vain
        deadline = trio.current_time() + pull.timeout_s
        try:
            answer: PullAnswer | Piece
            if isinstance(pull.request, PullRequest):
                answer = await self._peers.call(pull.to, PULL_LOG, pull.request, deadline=deadline)
            else:
                answer = await self._peers.call(pull.to, PULL_PIECE, pull.request, deadline=deadline)
        except FreecloudError as error:
            group.pull_failed(trio.current_time(), pull.number, error.stable_code)
        else:
            group.pull_answered(trio.current_time(), pull.number, answer)
        if group.asks_in_vain or asked_in_vain:
            self.refresh_sources()
        self.wake()

    async def _serve_pull(self, caller: Caller, request: PullRequest) -> PullAnswer:
        """Answer with what follows; wait for it as long as the asker likes, unless this copy is out of touch itself."""
        group = self._group(request.group)
        self._served += 1
        until = min(caller.deadline, trio.current_time() + request.wait_ms / 1000)
        while True:
            answer = group.serve_pull(trio.current_time(), request)
            has_news = answer.entries or answer.use_snapshot
            if has_news or answer.heard_ms_ago > STALE_S * 1000 or trio.current_time() >= until:
                return answer
            if self._moved is None:
                self._moved = trio.Event()
            with trio.move_on_at(until):
                await self._moved.wait()

    async def _serve_piece(self, caller: Caller, request: PieceRequest) -> Piece:
        piece = self._group(request.group).serve_piece(trio.current_time(), request)
        self.wake()
        return piece

    def _group(self, number: int) -> Group:
        group = self._groups.get(number)
        if group is None:
            raise MissingError(f"this node has no part in group {number}")
        return group
