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
from consensus.groups.directory import GroupRecord, for_directory
from consensus.groups.hosted import WAKE_EVERY_S, HostedGroup
from consensus.groups.liveness import LIVENESS, Liveness, Notice
from consensus.groups.placement import founding_entry
from consensus.groups.reconciler import key_floor_of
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
from mesh.loop.allocator import trim_heap
from mesh.loop.sleep import Sleep
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer

NOTICE: Method[Notice, None] = Method(
    "groups.notice", Notice, None, LIVENESS, Role.TRUSTED, Priority.CONSENSUS, CallType.ONE_WAY
)

CLOSE_AFTER_S = 10.0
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
        self._sleep = Sleep(allow_slack=True)
        self._unreconciled: dict[int, HostedGroup] = {}  # groups with changes that their reconcilers have not seen
        self._reconcile_at = self._close_at = NO_DEADLINE
        self._used: set[int] = set()  # slots used since the last sweep for idle files
        self._open_slots: set[int] = set()
        self._change_event = trio.Event()
        self._is_registered = False
        server.register(NOTICE, self._handle_notice)
        GroupRouter(server, self._calls_of)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Open the known groups, report as started, and run until cancelled. Raises as `Ledger.run`."""
        async with trio.open_nursery() as nursery, self._ledger.watch() as changes:
            nursery.start_soon(self._drive)
            nursery.start_soon(self._follow_links)
            all_opened = await self._follow_ledger(nursery)
            task_status.started()
            while True:
                with trio.move_on_after(NO_DEADLINE if all_opened else FULL_RETRY_S):
                    await changes.receive()
                all_opened = await self._follow_ledger(nursery)

    # --- requests -----------------------------------------------------------------------------------------------

    async def open(self, slot: int, *, deadline: float) -> HostedGroup | None:
        """Return the Raft group of a slot (shard) of the object index once it is open; None if none is known.

        Raises:
            DeadlineError: Its files were not opened in time.
        """
        while slot not in self._hosted and slot in self._ledger.state.directory.groups:
            await self.wait_change(deadline, f"timed out opening index group {slot}")
        return self._hosted.get(slot)

    async def open_all(self, *, deadline: float) -> list[HostedGroup]:
        """Return all groups in the local cluster state, once they are open. Raises as `open`."""
        open_or_create = [
            await self.open(slot, deadline=deadline) for slot in sorted(self._ledger.state.directory.groups)
        ]
        return [hosted for hosted in open_or_create if hosted is not None]

    async def open_or_create(self, slot: int, *, deadline: float) -> HostedGroup:
        """Return the Raft group of a slot (shard) of the object index, creating the group if necessary.

        It starts with the cluster-state group's voters, because committing its creation proves that they have a quorum.

        Raises:
            FreecloudError: As `Ledger.propose`.
        """
        while (hosted := await self.open(slot, deadline=deadline)) is None:
            await self._ledger.read_barrier(deadline=deadline)
            entry = for_directory(founding_entry(slot, self._ledger.state, self._ledger.configuration))
            done = await self._ledger.propose(entry, deadline=deadline)
            await self._ledger.wait_index(done.index, deadline=deadline)
        return hosted

    def note_used(self, slot: int) -> None:
        """Record that a group's file is in use, and schedule closing it once it is idle."""
        if slot not in self._used:
            self._used.add(slot)
            self._open_slots.add(slot)
            if self._close_at == NO_DEADLINE:
                self._close_at = trio.current_time() + CLOSE_AFTER_S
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
        done = await hosted.propose(for_group(key_floor := key_floor_of(self._ledger.state)), deadline=deadline)
        if hosted.state.applied < done.index or hosted.is_outdated:
            await hosted.read_barrier(deadline=deadline)
        return key_floor.generation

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

    def groups_needing(self, node_id: NodeId, live: Collection[NodeId]) -> list[int]:
        """Return the Raft groups, by slot number, that would lose their quorum without the node `node_id`."""
        others = set(live) - {node_id}
        return [
            slot
            for slot, hosted in sorted(self._hosted.items())
            if quorum.can_continue(configuration := hosted.group.configuration, [*others, node_id])
            and not quorum.can_continue(configuration, [*others])
        ]

    async def wait_until_not_needed(
        self, node_id: NodeId, live: Callable[[], Collection[NodeId]], *, deadline: float
    ) -> list[int]:
        """Wait until no Raft group needs `node_id` for a quorum; on timeout return those that do, by slot number."""
        while (slots := self.groups_needing(node_id, live())) and trio.current_time() < deadline:
            for slot in slots:
                self._hosted[slot].wake_up()  # a sleeping observer would learn of the change seconds later
            with suppress(DeadlineError):
                await self.wait_change(min(deadline, trio.current_time() + WAKE_EVERY_S))
        return slots

    async def wait_for_handovers(self, *, deadline: float) -> None:
        """Wait until this draining node has handed over the group leaderships that it can, or until the deadline."""
        with suppress(DeadlineError):
            while any(each.is_leader and each.reconciler.again_at < NO_DEADLINE for each in self._hosted.values()):
                await self.wait_change(deadline)

    async def wait_change(self, deadline: float, what: str = "timed out waiting for a change") -> None:
        """Wait for the cluster state or a group's status to change. Raises DeadlineError with the message `what`."""
        with trio.move_on_at(deadline):
            return await self._change_event.wait()
        raise DeadlineError(what)

    @property
    def change_event(self) -> trio.Event:
        """An event that is set at the next change of the cluster state or of a group's status."""
        return self._change_event

    # --- following the ledger ---------------------------------------------------------------------------------

    async def _follow_ledger(self, nursery: trio.Nursery) -> bool:
        """Open and update groups to match the cluster state. Return False if a full disk kept any from opening."""
        all_opened = True
        for slot, record in sorted(self._ledger.state.directory.groups.items()):
            try:
                if slot not in self._hosted:
                    nursery.start_soon((await self._open(record)).run)
            except NoSpace:
                all_opened = False
        mine = self._ledger.state.members.get(self._me.node_id)
        self._is_registered = mine is not None and mine.boot.nonce == self._me.boot_nonce
        records = {record.number: record for record in self._ledger.state.directory.groups.values()}
        held = {*self._by_number, *(self._ledger.host.store.groups() if self._is_registered else ())}
        if unknown := held - records.keys() - {LEDGER_GROUP}:
            raise fenced_error(Fenced(f"group {min(unknown)} was created by changes that a recovery discarded"))
        self._note_neighbours()
        for number, hosted in self._by_number.items():
            hosted.group.recorded_epoch = records[number].epoch
            hosted.note_members()
            self._changed(hosted)
        return all_opened

    async def _open(self, record: GroupRecord) -> HostedGroup:
        host, mesh = self._ledger.host, self._ledger.state.mesh
        assert mesh is not None, "a member has founded it"
        # The store returns a group's recovered state only once. A retry without it would forget its votes and log.
        recovered = self._unopened.setdefault(record.number, host.store.recovered(record.number))
        snapshot = await trio.to_thread.run_sync(partial(host.snapshots.newest, record.number, covering=recovered.base))
        if record.slot in self._parts:
            self._parts[record.slot].close_file()  # left open by the previous attempt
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
        self._unreconciled[hosted.slot] = hosted
        self._sleep.wake()
        if not hosted.group.is_asleep:
            self.note_used(hosted.slot)
        event, self._change_event = self._change_event, trio.Event()
        event.set()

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
            if self._unreconciled or now >= self._reconcile_at:
                self._reconcile(now)
            self._liveness.tick(now)
            self._perform()
            if now >= self._close_at:
                self._close_idle(now)

    def _due(self) -> float:
        return min(self._liveness.next_deadline(), self._reconcile_at, self._close_at)

    def _reconcile(self, now: float) -> None:
        ledger, unreconciled, self._unreconciled = self._ledger.state, self._unreconciled, {}
        for slot, hosted in self._hosted.items():
            if slot in unreconciled or now >= hosted.reconciler.again_at:
                is_changed = hosted.group.admit(now, is_admitted=self._is_registered and not hosted.is_outdated)
                if hosted.is_outdated:  # if it must resync, find out before this node votes anywhere again
                    hosted.wake_up()
                if hosted.reconciler.reconcile(now, ledger, self._ledger.configuration, self._wall_ms()) or is_changed:
                    hosted.wake_host()
        self._reconcile_at = min((hosted.reconciler.again_at for hosted in self._hosted.values()), default=NO_DEADLINE)
        self._liveness.refresh(now)

    def _handle_notice(self, caller: Caller, notice: Notice) -> None:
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
        for number in output.ready:
            self._by_number[number].wake_host()

    def _calls_of(self, number: int) -> GroupCalls | None:
        if (hosted := self._by_number.get(number)) is None:
            return None
        self.note_used(hosted.slot)
        return hosted.calls

    def _close_idle(self, now: float) -> None:
        for slot in self._open_slots - self._used:
            hosted = self._hosted[slot]
            if not (hosted.group.is_asleep and hosted.group.is_flushed):
                continue
            if hosted.group.shrink(AWAITING_TAIL_BYTES if self._ledger.state.outs else TAIL_BYTES):
                hosted.wake_host()
            else:
                self._parts[slot].close_file()
                self._open_slots.remove(slot)
        self._used.clear()
        self._close_at = now + CLOSE_AFTER_S if self._open_slots else NO_DEADLINE
        if not self._open_slots:
            trim_heap()  # return the idle groups' freed pages and entries to the OS
