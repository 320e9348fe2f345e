"""A node's interface for proposing to and reading from one of the Raft groups of the file store's object index."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence

import trio

from consensus.fsm.state_transfer import StateTransfers
from consensus.groups.calls import GroupCalls
from consensus.groups.directory import GroupRecord
from consensus.groups.placement import desired_voters
from consensus.groups.reconciler import TOKEN, MembershipReconciler
from consensus.groups.sleeping import SleepingGroup
from consensus.ledger.clone_checks import fenced_error
from consensus.ledger.ledger import OWN_WRITE_S, RETRY_S, Ledger
from consensus.ledger.ledger_entries import Entry
from consensus.proposals.outcomes import Committed, Quorum, committed, unanswered_read
from consensus.proposals.proposals import Proposals
from consensus.proposals.quorum_loss import REFUSAL_PAUSE_S, QuorumLoss
from consensus.proposals.read_indexes import ReadIndexes
from consensus.replica.group_effects import Fenced, GroupOutput, Mode, ProposalOutcome
from consensus.replica.host import GroupRegistration
from mesh.link.mux_events import UNRESPONSIVE_S
from mesh.names import NodeId
from mesh.peers.peers import Peers

WAKE_EVERY_S = 1.0
"""How often a waiting caller wakes an observer, so that the group does not go to sleep during the wait."""


class HostedGroup:
    """This node's handle for reading from and proposing to one Raft group of the file store's object index.

    Constructing it registers the group with the host, the loop that does the I/O for all local Raft groups.

    Args:
        record: The group's record in the cluster state.
        group: The Raft group, restored from disk.
        ledger: Supplies the members and the host.
        peers: Sends requests to other nodes.
        rng: For jitter.
        wall_ms: The wall clock for entries appended here.
        waiting_max: The most unfinished requests from this node.
        changed: Called when the group sleeps or wakes, its leader or voters change, or a consistency check starts.
        applied: Called after the group has applied entries.
    """

    def __init__(
        self,
        record: GroupRecord,
        group: SleepingGroup,
        *,
        ledger: Ledger,
        peers: Peers,
        rng: random.Random,
        wall_ms: Callable[[], int],
        waiting_max: int,
        changed: Callable[[HostedGroup], None],
        applied: Callable[[HostedGroup], None],
    ) -> None:
        self._applied = applied
        self.slot, self.number = record.slot, record.number
        self.group, self.state, self.part = group, group.state, group.state.part
        self.reconciler = MembershipReconciler(record.slot, group)
        self.calls = calls = GroupCalls(record.number, peers, lambda: group.epoch)
        self._me, self._ledger, self._peers, self._changed = group.mark.node_id, ledger, peers, changed
        self._progress: trio.Event | None = None  # exists while a task waits for a change
        self._seen: tuple[object, ...] = ()
        self._seen_applied = -1
        self.part.on_damage = ledger.fail
        parts = {self.part.name: self.part}
        self.transfers = StateTransfers(
            parts, calls, calls, sources=self._reachable_peers, epoch=lambda: group.epoch, complete=self._resume
        )
        self._loss = QuorumLoss(group, self.quorum, ledger.has_lost_quorum)
        self._proposals = Proposals(
            self._me,
            group,
            calls,
            calls,
            rng=rng,
            wall_ms=wall_ms,
            cache_decoded=self.state.cache_decoded,
            sources=self._voters,
            wake=self.wake_host,
            waiting_max=waiting_max,
            loss=self._loss,
        )
        self._reads = ReadIndexes(group, calls, calls, sources=self._voters, wake=self.wake_host)
        callbacks = self._take_output, self._complete_proposals, self._reads.publish_lease
        ledger.host.add(
            GroupRegistration(record.number, group, *callbacks, self._pull_sources, self.transfers.checkpoint)
        )

    async def run(self) -> None:
        """Run the group's background tasks until cancelled. Raises as `Ledger.run`."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.transfers.run)
            nursery.start_soon(self._proposals.run)

    def wake_host(self) -> None:
        """Wake the node's Raft I/O loop to handle this group's pending messages and log writes."""
        self._ledger.host.wake(self.number)

    def note_members(self) -> None:
        """Handle a change of members or leader: refresh the peers to fetch the log from, and redirect proposals."""
        self._ledger.host.refresh_sources(self.number)
        self._proposals.note_change()

    # --- reading and writing ----------------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        return self.group.is_leader

    @property
    def is_outdated(self) -> bool:
        """Whether this node is known to have missed the Raft group's latest forced recovery from quorum loss."""
        return self.group.epoch < max(self.group.recorded_epoch, self.calls.newest_epoch)

    def quorum(self) -> Quorum:
        """Return the group's voters, and which of them this node can reach."""
        voters = self.group.configuration.all_voters()
        reached = tuple(each for each in voters if each == self._me or self._peers.silent_s(each) < UNRESPONSIVE_S)
        return Quorum(voters, reached, self.group.leader is not None, self.group.is_leader_indirect)

    def has_lost_quorum(self) -> bool:
        """Check whether this node has stopped waiting for the group's leader; see `Ledger.has_lost_quorum`."""
        return self._loss.is_lost()

    def _quorum_text(self) -> str:
        return self.quorum().text(self._ledger.state.members)

    def has_lease(self) -> bool:
        """Return whether this node holds the leader lease, so that local reads need no read barrier."""
        return self.state.is_in_sync and not self.is_outdated and self._reads.is_leased()

    async def read_barrier(self, *, deadline: float, is_recovering: bool = False) -> int:
        """Wait until the local state includes all completed writes, and return its index; see `Ledger.read_barrier`.

        With `is_recovering`, it keeps trying until the deadline although the quorum seems to be lost.
        """
        with trio.move_on_at(deadline):
            while True:
                self.wake_up()
                if not is_recovering and self._loss.is_lost():
                    await trio.sleep(REFUSAL_PAUSE_S)
                    break
                if (index := await self._reads.read_index(deadline)) is not None:
                    await self._catch_up(index)
                    return self.state.applied
                await self.wait_progress(RETRY_S)
        raise unanswered_read(self.quorum(), self._ledger.state.members, is_full=self.group.is_full)

    async def propose(self, entry: Entry, *, deadline: float) -> Committed:
        """Commit an entry to this group exactly once; see `Ledger.propose`."""
        self.wake_up()
        done = committed(await self._proposals.propose(entry, deadline=deadline), self._quorum_text)
        if self.state.applied < done.index:  # so that clients of this node read their own writes
            with trio.move_on_at(min(deadline, trio.current_time() + OWN_WRITE_S)):
                await self._catch_up(done.index)
        return done

    async def wait_progress(self, seconds: float) -> None:
        """Wait up to `seconds` for the group to apply an entry or change its status."""
        self._progress = trio.Event() if self._progress is None else self._progress
        with trio.move_on_after(seconds):
            await self._progress.wait()

    async def _catch_up(self, index: int) -> None:
        while self.state.applied < index or not self.state.is_in_sync or self.is_outdated:
            self.wake_up()
            await self.wait_progress(WAKE_EVERY_S)

    def wake_up(self) -> None:
        """Wake the group if it is asleep, and reset its idle timer."""
        was_asleep = self.group.is_asleep
        self.group.wake_up(trio.current_time())
        if was_asleep:
            self.wake_host()

    # --- the group's output -------------------------------------------------------------------------------------

    def _resume(self) -> None:
        """Resume the group after its state file has been fetched."""
        self.state.check_part()
        self._seen_applied = -1  # makes waiting tasks check again
        self.group.wake_up(trio.current_time())
        self.group.resume(trio.current_time())
        self.wake_host()

    def _complete_proposals(self, outcomes: Sequence[ProposalOutcome]) -> None:
        self._proposals.complete([end for end in outcomes if end.token != TOKEN])

    def _take_output(self, output: GroupOutput) -> None:
        for event in output.events:
            if isinstance(event, Fenced):
                raise fenced_error(event)
        if output.outcomes:
            self._complete_proposals(output.outcomes)
        self._reads.take_output(output)
        self._peers.batch.run_at_end(self._publish_changes)

    def _publish_changes(self) -> None:
        group, state = self.group, self.state
        if self.part.required_entry is not None or self.part.needs_checkpoint:
            self.transfers.check()
        role = group.mode, group.leader, group.is_leader, group.configuration
        seen = (role, group.is_asleep, group.epoch, state.members_at, state.checks)
        if seen == self._seen and state.applied == self._seen_applied:
            return
        if state.applied != self._seen_applied:
            self._applied(self)
        self._seen_applied = state.applied
        if self._progress is not None:
            self._progress.set()
            self._progress = None
        if seen != self._seen:
            if group.leader is not None or group.is_asleep:
                self._loss.restart()
            has_other_role, self._seen = self._seen[:1] != (role,), seen
            if has_other_role:
                self.note_members()
            self._changed(self)

    # --- choosing peers -----------------------------------------------------------------------------------------

    def _pull_sources(self) -> Sequence[NodeId]:
        """Return the peers to fetch the Raft log from, preferring voters, because idle non-voters may be behind."""
        if self.group.all_sources_failed:
            return self._others()
        voters, linked = self._voters(), self._peers.linked()
        return [node_id for node_id in voters if node_id in linked] or voters

    def _voters(self) -> Sequence[NodeId]:
        """Return the Raft group's other voters, as the peers to send requests to.

        A node outside the Raft configuration adds the nodes that should be voters, because its view may be stale.
        """
        voters = {*self.group.configuration.all_voters()}
        if self.group.mode is Mode.OBSERVER:
            voters |= desired_voters(self.slot, self._ledger.state)
        others = self._others()
        return [node_id for node_id in others if node_id in voters] or others

    def _reachable_peers(self) -> Sequence[NodeId]:
        others, linked = self._others(), self._peers.linked()
        return [node_id for node_id in others if node_id in linked] or others

    def _others(self) -> list[NodeId]:
        """Return the other trusted nodes, the part-time ones last."""
        members = self._ledger.state.active_members()
        others = [node_id for node_id, member in members.items() if member.trusted and node_id != self._me]
        return sorted(others, key=lambda node_id: (members[node_id].is_part_time, node_id))
