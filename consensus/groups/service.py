"""Runs the object index's Raft groups on this node: opens them, reconciles their voters and closes idle files.

One timer drives the heartbeats of idle groups (`consensus.groups.liveness`) and all membership reconcilers. The groups
share the cluster-state group's I/O loop, log store and fsyncs.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from itertools import groupby
from operator import itemgetter

import trio

from consensus.fsm.parts import ClosablePart
from consensus.groups.calls import GroupCalls, GroupRouter
from consensus.groups.directory import FoundGroup, GroupRecord, for_directory
from consensus.groups.hosted import ROUSE_EVERY_S, HostedGroup
from consensus.groups.liveness import LIVENESS, Liveness, Notice
from consensus.groups.reconciler import seals_of
from consensus.groups.sleeping import SleepingGroup
from consensus.groups.state import GroupState, for_group
from consensus.ledger.clone_checks import fenced_error
from consensus.ledger.ledger import Ledger
from consensus.log.disk import NoSpace
from consensus.log.log_records import Recovered
from consensus.raft import quorum
from consensus.raft.messages import ReplicaMark
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group_core import FULL_RETRY_S
from consensus.replica.group_effects import Fenced, GroupConfig
from mesh.errors import DeadlineError, FreecloudError
from mesh.loop.allocator import give_back
from mesh.loop.sleep import Sleep
from mesh.machine import ASLEEP
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer

NOTICE: Method[Notice, None] = Method(
    "groups.notice", Notice, None, LIVENESS, Role.TRUSTED, Priority.CONSENSUS, CallType.NOTICE
)

REST_AFTER_S = 10.0
"""A group that is asleep and unread for at least this long closes its file and compacts its log."""

TAIL_BYTES, AWAITING_TAIL_BYTES = 16 * 1024, 512 * 1024
"""The in-memory log that an idle group retains, normally and while a node is marked out.

A node that has missed more must fetch the group's whole state file.
"""


class Groups:
    """Manages all Raft groups of the file store's object index on this node.

    Args:
        me: Identifies this node's Raft state and current boot.
        ledger: Lists the groups, and owns the host that runs them.
        peers: Sends messages to other nodes.
        server: Where the RPC methods are registered.
        open_part: Opens a group's state file; blocks.
        config: The settings of every group.
        rng: For timeouts and jitter.
        wall_ms: The wall clock.
    """

    def __init__(
        self,
        me: ReplicaMark,
        ledger: Ledger,
        peers: Peers,
        server: RpcServer,
        *,
        open_part: Callable[[GroupRecord], ClosablePart],
        config: GroupConfig,
        rng: random.Random,
        wall_ms: Callable[[], int],
    ) -> None:
        self._me, self._ledger, self._peers = me, ledger, peers
        self._open_part, self._config, self._rng, self._wall_ms = open_part, config, rng, wall_ms
        self._hosted: dict[int, HostedGroup] = {}
        self.hosted: Mapping[int, HostedGroup] = self._hosted
        """The open groups, by slot. A newly created group appears here after a short delay."""
        self._by_number: dict[int, HostedGroup] = {}
        self._parts: dict[int, ClosablePart] = {}
        self._unopened: dict[int, Recovered] = {}  # by number, while the disk has no room to open them
        self._liveness = Liveness(me.node_id, config.stall_s)
        self._sleep = Sleep(patient=True)
        self._unlooked: dict[int, HostedGroup] = {}  # groups with changes that their reconcilers have not seen
        self._steward_at = self._rest_at = ASLEEP
        self._used: set[int] = set()  # slots used since the last sweep for idle files
        self._unrested: set[int] = set()
        self._news = trio.Event()
        self._is_named = False
        server.register(NOTICE, self._take_notice)
        GroupRouter(server, self._calls_of)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Open the known groups, report as started, and run until cancelled. Raises as `Ledger.run`."""
        async with trio.open_nursery() as nursery, self._ledger.watch() as changes:
            nursery.start_soon(self._drive)
            nursery.start_soon(self._follow_links)
            is_whole = await self._follow_ledger(nursery)
            task_status.started()
            while True:
                with trio.move_on_after(ASLEEP if is_whole else FULL_RETRY_S):
                    await changes.receive()
                is_whole = await self._follow_ledger(nursery)

    # --- requests -----------------------------------------------------------------------------------------------

    async def open(self, slot: int, *, deadline: float) -> HostedGroup | None:
        """Return the Raft group of a slot (shard) of the object index once it is open; None if none is known.

        Raises:
            DeadlineError: Its files were not opened in time.
        """
        while slot not in self._hosted and slot in self._ledger.state.directory.groups:
            await self.wait_news(deadline, f"timed out opening index group {slot}")
        return self._hosted.get(slot)

    async def open_all(self, *, deadline: float) -> list[HostedGroup]:
        """Return all groups in the local cluster state, once they are open. Raises as `open`."""
        found = [await self.open(slot, deadline=deadline) for slot in sorted(self._ledger.state.directory.groups)]
        return [hosted for hosted in found if hosted is not None]

    async def found(self, slot: int, *, deadline: float) -> HostedGroup:
        """Return the Raft group of a slot (shard) of the object index, creating the group if necessary.

        It starts with the cluster-state group's voters, because committing its creation proves that they have a quorum.

        Raises:
            FreecloudError: As `Ledger.propose`.
        """
        while (hosted := await self.open(slot, deadline=deadline)) is None:
            await self._ledger.read_barrier(deadline=deadline)
            members = self._ledger.state.active_members()
            voters = sorted(self._ledger.status().configuration.voters & members.keys())
            entry = for_directory(FoundGroup(slot, tuple((node, members[node].boot.store_id) for node in voters)))
            done = await self._ledger.propose(entry, deadline=deadline)
            await self._ledger.wait_index(done.index, deadline=deadline)
        return hosted

    def note_used(self, slot: int) -> None:
        """Record that a group's file is in use, and schedule closing it once it is idle."""
        if slot not in self._used:
            self._used.add(slot)
            self._unrested.add(slot)
            if self._rest_at == ASLEEP:
                self._rest_at = trio.current_time() + REST_AFTER_S
                self._sleep.wake()

    async def read_barriers(self, *, deadline: float) -> dict[int, FreecloudError]:
        """Wait until each Raft group of the object index is up to date locally; return the errors by group slot."""
        failures: dict[int, FreecloudError] = {}

        async def ask(hosted: HostedGroup) -> None:
            try:
                await hosted.read_barrier(deadline=deadline)
            except FreecloudError as error:
                failures[hosted.slot] = error

        all_hosted = await self.open_all(deadline=deadline)
        async with trio.open_nursery() as nursery:
            for hosted in all_hosted:
                nursery.start_soon(ask, hosted)
        return failures

    async def retire_keys(self, hosted: HostedGroup, *, deadline: float) -> int:
        """Make a group refuse data encrypted under retired keys; return the oldest key generation that it accepts.

        Its leader also does this by itself, but with an unknown delay. Raises as `Ledger.propose`.
        """
        done = await hosted.propose(for_group(seals := seals_of(self._ledger.state)), deadline=deadline)
        if hosted.state.applied < done.index or hosted.is_outdated:
            await hosted.read_barrier(deadline=deadline)
        return seals.generation

    async def retire_keys_of_all(self, *, deadline: float) -> None:
        """Make every Raft group of the object index refuse data encrypted under retired keys.

        Failures are ignored, because a group without a quorum accepts no writes.
        """

        async def retire(hosted: HostedGroup) -> None:
            with suppress(FreecloudError):
                await self.retire_keys(hosted, deadline=deadline)

        async with trio.open_nursery() as nursery:
            for hosted in self._hosted.values():
                nursery.start_soon(retire, hosted)

    def leaning_on(self, node_id: NodeId, living: Collection[NodeId]) -> list[int]:
        """Return the Raft groups, by slot number, that would lose their quorum without the node `node_id`."""
        others = set(living) - {node_id}
        return [
            slot
            for slot, hosted in sorted(self._hosted.items())
            if quorum.is_quorum(configuration := hosted.group.configuration, [*others, node_id])
            and not quorum.is_quorum(configuration, [*others])
        ]

    async def until_free_of(
        self, node_id: NodeId, living: Callable[[], Collection[NodeId]], *, deadline: float
    ) -> list[int]:
        """Wait until no Raft group needs `node_id` for a quorum; on timeout return those that do, by slot number."""
        while (slots := self.leaning_on(node_id, living())) and trio.current_time() < deadline:
            for slot in slots:
                self._hosted[slot].rouse()  # a sleeping observer would learn of the change seconds later
            with suppress(DeadlineError):
                await self.wait_news(min(deadline, trio.current_time() + ROUSE_EVERY_S))
        return slots

    async def until_others_lead(self, *, deadline: float) -> None:
        """Wait until this draining node has handed over the group leaderships that it can, or until the deadline."""
        with suppress(DeadlineError):
            while any(each.is_leader and each.steward.again_at < ASLEEP for each in self._hosted.values()):
                await self.wait_news(deadline)

    async def wait_news(self, deadline: float, what: str = "timed out waiting for a change") -> None:
        """Wait for the cluster state or a group's status to change. Raises DeadlineError with the message `what`."""
        with trio.move_on_at(deadline):
            return await self._news.wait()
        raise DeadlineError(what)

    @property
    def news(self) -> trio.Event:
        """An event that is set at the next change of the cluster state or of a group's status."""
        return self._news

    # --- following the ledger ---------------------------------------------------------------------------------

    async def _follow_ledger(self, nursery: trio.Nursery) -> bool:
        """Open and update groups to match the cluster state. Return False if a full disk kept any from opening."""
        is_whole = True
        for slot, record in sorted(self._ledger.state.directory.groups.items()):
            try:
                if slot not in self._hosted:
                    nursery.start_soon((await self._open(record)).run)
            except NoSpace:
                is_whole = False
        mine = self._ledger.state.members.get(self._me.node_id)
        self._is_named = mine is not None and mine.boot.nonce == self._me.boot_nonce
        records = {record.number: record for record in self._ledger.state.directory.groups.values()}
        held = {*self._by_number, *(self._ledger.host.store.groups() if self._is_named else ())}
        if strange := held - records.keys() - {LEDGER_GROUP}:
            raise fenced_error(Fenced(f"group {min(strange)} was created by changes that a recovery discarded"))
        self._note_neighbours()
        for number, hosted in self._by_number.items():
            hosted.group.noted_epoch = records[number].epoch
            hosted.note_members()
            self._changed(hosted)
        return is_whole

    async def _open(self, record: GroupRecord) -> HostedGroup:
        host, mesh = self._ledger.host, self._ledger.state.mesh
        assert mesh is not None, "a member has founded it"
        # The store returns a group's recovered state only once. A retry without it would forget its votes and log.
        recovered = self._unopened.setdefault(record.number, host.store.recovered(record.number))
        snapshot = await trio.to_thread.run_sync(partial(host.snapshots.newest, record.number, covering=recovered.base))
        if record.slot in self._parts:
            self._parts[record.slot].rest()  # left open by the previous attempt
        part = self._parts[record.slot] = await trio.to_thread.run_sync(self._open_part, record)
        group = SleepingGroup(
            self._config,
            self._me,
            record,
            mesh_id=mesh.mesh_id,
            recovered=recovered,
            snapshot=snapshot,
            state=GroupState(part),
            rng=self._rng,
            now=trio.current_time(),
        )
        hosted = HostedGroup(
            record,
            group,
            ledger=self._ledger,
            peers=self._peers,
            rng=self._rng,
            wall_ms=self._wall_ms,
            waiting_max=self._config.pending_max,
            changed=self._changed,
            applied=self._applied,
        )
        self._hosted[record.slot] = self._by_number[record.number] = hosted
        del self._unopened[record.number]
        self._liveness.add(record.number, group)
        self.note_used(record.slot)
        return hosted

    def _changed(self, hosted: HostedGroup) -> None:
        self._unlooked[hosted.slot] = hosted
        self._sleep.wake()
        if not hosted.group.is_asleep:
            self.note_used(hosted.slot)
        news, self._news = self._news, trio.Event()
        news.set()

    def _applied(self, hosted: HostedGroup) -> None:
        if hosted.is_leader and self._liveness.note_applied(trio.current_time(), hosted.number):
            self._sleep.wake()

    def _note_neighbours(self) -> None:
        members = self._ledger.state.active_members()
        linked = [members[node_id] for node_id in sorted(self._peers.linked()) if node_id in members]
        part_time = [each.node_id for each in linked if each.is_part_time]
        self._liveness.set_neighbours([each.node_id for each in linked if each.is_always_on], part_time)

    async def _follow_links(self) -> None:
        with self._peers.watch_links() as links:
            async for _ in links:
                self._note_neighbours()

    # --- the loop ---------------------------------------------------------------------------------------------

    async def _drive(self) -> None:
        while True:
            await self._sleep.until(self._due())
            now = trio.current_time()
            if self._unlooked or now >= self._steward_at:
                self._look_after(now)
            self._liveness.tick(now)
            self._perform()
            if now >= self._rest_at:
                self._put_to_rest(now)

    def _due(self) -> float:
        return min(self._liveness.next_deadline(), self._steward_at, self._rest_at)

    def _look_after(self, now: float) -> None:
        ledger, unlooked, self._unlooked = self._ledger.state, self._unlooked, {}
        for slot, hosted in self._hosted.items():
            if slot in unlooked or now >= hosted.steward.again_at:
                is_news = hosted.group.admit(now, is_admitted=self._is_named and not hosted.is_outdated)
                if hosted.is_outdated:  # if it must resync, find out before this node votes anywhere again
                    hosted.rouse()
                if hosted.steward.look(now, ledger, self._wall_ms()) or is_news:
                    hosted.wake()
        self._steward_at = min((hosted.steward.again_at for hosted in self._hosted.values()), default=ASLEEP)
        self._liveness.look(now)

    def _take_notice(self, caller: Caller, notice: Notice) -> None:
        self._liveness.receive(trio.current_time(), caller.node_id, notice)
        self._perform()
        self._sleep.move(self._due())

    def _perform(self) -> None:
        output = self._liveness.take_output()
        for notice, sent in groupby(output.send, itemgetter(1)):
            recipients = [to for to, _ in sent]
            if self._ledger.may_repeat() and (repeated := self._liveness.repetition(notice)):
                for to in recipients:
                    self._peers.repeat(to, NOTICE, notice, topic=repeated[0], every_s=repeated[1])
            else:
                self._peers.notify_all(recipients, NOTICE, notice)
        for number in output.fed:
            self._by_number[number].wake()

    def _calls_of(self, number: int) -> GroupCalls | None:
        if (hosted := self._by_number.get(number)) is None:
            return None
        self.note_used(hosted.slot)
        return hosted.calls

    def _put_to_rest(self, now: float) -> None:
        for slot in self._unrested - self._used:
            hosted = self._hosted[slot]
            if not (hosted.group.is_asleep and hosted.group.is_quiet):
                continue
            if hosted.group.shrink(AWAITING_TAIL_BYTES if self._ledger.state.outs else TAIL_BYTES):
                hosted.wake()
            else:
                self._parts[slot].rest()
                self._unrested.remove(slot)
        self._used.clear()
        self._rest_at = now + REST_AFTER_S if self._unrested else ASLEEP
        if not self._unrested:
            give_back()  # return the idle groups' freed pages and entries to the OS
