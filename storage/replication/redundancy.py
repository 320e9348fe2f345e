"""Ensures that the Raft entry for an uploaded object is on two nodes before the upload is acknowledged.

A Raft log with two or more voters commits nothing that is on one disk only. It has a single voter for a moment after
the second node joins, and for as long as the second node is drained. An upload therefore waits briefly for new nodes to
become voters, and otherwise asks the other nodes whether one of them has applied its entry. `replicator` does the same
for chunks. While the main node of two is alone, one copy is enough.

Only always-on nodes count. A part-time node's copy never does, even if the upload came through that node.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

import trio

from consensus.groups.hosted import HostedGroup
from consensus.groups.liveness import Notice, WakeUp
from consensus.groups.service import NOTICE
from consensus.layout.table import COPIES
from consensus.ledger.ledger import Ledger
from consensus.ledger.records import MemberStatus
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group_effects import GroupStatus
from consensus.replica.host_pulls import PULL_LOG
from consensus.replica.pull import PAST_THE_END, STALE_S, PullRequest
from mesh.errors import FreecloudError, OutcomeUnknown, UnavailableError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from storage.replication.placement import (
    JOIN_POLL_S,
    JOIN_S,
    WRITE_QUORUM,
    counted_in,
    has_newcomers,
    lost_in,
    part_time_in,
)

REQUEST_S = 1.0
"""Time limit for one node to report how far it has applied a log."""

Log = Ledger | HostedGroup


class Redundancy:
    """Delays the acknowledgement of an upload until two nodes have the Raft entry that records the object.

    Args:
        me: This node.
        ledger: The cluster state, which holds the members and the bucket keys.
        peers: Connections to the other nodes.
        is_alive: Whether gossip considers a node alive.
    """

    def __init__(self, me: NodeId, ledger: Ledger, peers: Peers, *, is_alive: Callable[[NodeId], bool]) -> None:
        self._me = me
        self._ledger = ledger
        self._peers = peers
        self._is_alive = is_alive
        self._waits: dict[int, tuple[frozenset[NodeId], float]] = {}  # by group: the awaited nodes, and until when

    def copies_needed(self) -> int:
        """Return the number of nodes that must have an upload before it is acknowledged."""
        return max(1, min(WRITE_QUORUM, len(self._counted())))

    async def prepare(self, log: Log) -> bool:
        """Wait briefly for new nodes to become voters. Return whether a commit alone makes enough copies.

        Raises:
            UnavailableError: No second node is available; nothing was changed.
        """
        if all(self._always_on_voters(each) >= COPIES for each in self._logs(log)) and self._is_replicated(log):
            return True
        until = trio.current_time() + JOIN_S
        while self._lacks_partner(joining=True) or self._awaits_voters(log):
            if trio.current_time() >= until:
                break
            await trio.sleep(JOIN_POLL_S)  # gossip and both logs are watched, and they share no event
        if self._is_replicated(log):
            return True
        if self._lacks_partner(joining=False):
            raise self._refusal()
        return False

    def explain(self, error: UnavailableError) -> UnavailableError:
        """Return the error to show for chunks that were not stored: as for a small file, and with nodes by name."""
        if self._lacks_partner(joining=False):
            return self._refusal()
        for node_id, member in self._ledger.state.members.items():
            error.why = error.why.replace(node_id, member.name)
        return error

    def lost(self) -> frozenset[NodeId]:
        """Find the members that a main node or a recovered mesh continues without. A voter is never one of them."""
        state, pair = self._ledger.state, self._ledger.pair
        if pair is not None and pair.is_alone and (self._ledger.configuration.solo or not self._is_alive(pair.second)):
            return frozenset({pair.second})

        def is_away(node_id: NodeId) -> bool:
            return node_id not in _voters(self._ledger) and not self._is_alive(node_id)

        return lost_in(state, is_away=is_away)

    async def confirm(self, log: Log, index: int, *, was_replicated: bool, deadline: float) -> None:
        """Wait until two nodes have the committed entry at `index`, and the cluster state with its bucket's key.

        Args:
            was_replicated: The result of `prepare`, from before the entry was proposed.

        Raises:
            OutcomeUnknown: The entry is applied, but no second node confirmed it in time.
        """
        if was_replicated and self._is_replicated(log):
            return
        with trio.move_on_at(deadline):
            for each, wanted in {self._ledger: self._ledger.state.applied, log: index}.items():
                while partners := self._partners():
                    if await self._is_on_enough(each, wanted, partners):
                        break
                    await trio.sleep(JOIN_POLL_S)
            return
        raise OutcomeUnknown(
            "the change was written, but may be stored on one node only",
            why=f"no second node confirmed a copy in time ({self._names(self._partners())})",
            hint="check `freecloud status`, then try again",
        )

    def refusal_warning(self) -> str:
        """Describe why uploads are refused although this node has a quorum by itself, or return ""."""
        is_alone = len(_voters(self._ledger)) < WRITE_QUORUM and self._lacks_partner(joining=False)
        if not is_alone or has_newcomers(self._ledger.state):
            return ""
        refusal = self._refusal()
        return f"uploads are refused because they need two copies and {refusal.why}; {refusal.hint}"

    def warning(self) -> str:
        """Describe why stored files may have one copy although the mesh has several trusted nodes, or return ""."""
        state = self._ledger.state
        if sum(member.is_always_on for member in state.active_members().values()) < WRITE_QUORUM:
            return ""
        if self.copies_needed() < WRITE_QUORUM:
            if self._ledger.pair is not None:
                return ""  # the warning about the main node covers all data
            return "only one trusted node is left after the recovery: new files are stored without a second copy"
        table = state.layout.table
        if table is not None and any(len(place.holders) < WRITE_QUORUM for place in table.places):
            return "older files may have only one copy until replication finishes; see `freecloud storage status`"
        return ""

    def _counted(self) -> list[NodeId]:
        """List the nodes whose copies count, including this one unless it is part-time."""
        return [holder.node_id for holder in counted_in(self._ledger.state, self.lost())]

    def _partners(self) -> list[NodeId]:
        """List the other nodes that are expected to hold a copy."""
        return [node_id for node_id in self._counted() if node_id != self._me]

    def _absent(self) -> list[NodeId]:
        return [node_id for node_id in self._partners() if not self._is_alive(node_id)]

    def _refusal(self) -> UnavailableError:
        absent = self._absent()
        names, kind = self._names(absent), "always-on" if part_time_in(self._ledger.state) else "trusted"
        if len(absent) == 1:
            why = f"the only other {kind} node, {names}, is stopped or unreachable"
            hint = f"start {names}, or run `freecloud nodes replace {names}` if it is gone for good"
        else:
            why = f"all other {kind} nodes ({names}) are stopped or unreachable"
            hint = "start one of them, or run `freecloud nodes replace NAME` for each that is gone for good"
        return UnavailableError("cannot store a second copy", why=why, hint=hint)

    def _names(self, nodes: Sequence[NodeId]) -> str:
        return ", ".join(sorted(self._ledger.state.members[node_id].name for node_id in nodes))

    def _lacks_partner(self, *, joining: bool) -> bool:
        """Check whether a second node is needed and none is alive; with `joining`, only while one is still starting."""
        counted = len(self._counted())
        if counted < WRITE_QUORUM or counted - len(self._absent()) >= WRITE_QUORUM:
            return False
        return not joining or has_newcomers(self._ledger.state)

    def _logs(self, log: Log) -> Sequence[Log]:
        return (log,) if log is self._ledger else (self._ledger, log)

    def _is_replicated(self, log: Log) -> bool:
        copies = min(map(self._copies_at_commit, self._logs(log)))
        return copies >= WRITE_QUORUM or copies >= self.copies_needed()

    def _always_on_voters(self, log: Log) -> int:
        members = self._ledger.state.members
        return sum(voter not in members or not members[voter].is_part_time for voter in _voters(log))

    def _copies_at_commit(self, log: Log) -> int:
        """Count the always-on nodes in any quorum. A node that has just become part-time may still be a voter."""
        voters = len(_voters(log))
        return voters // 2 + 1 - (voters - self._always_on_voters(log))

    def _awaits_voters(self, log: Log) -> bool:
        """Check whether a log is about to gain voters. A node that does not become one delays uploads only once."""
        members = self._ledger.state.members
        able = {
            node_id
            for node_id in (self._me, *filter(self._is_alive, self._partners()))
            if node_id in members and members[node_id].status is MemberStatus.ACTIVE and members[node_id].may_vote
        }
        now, is_waiting = trio.current_time(), False
        for each in self._logs(log):
            number, voters = _number(each), _voters(each)
            if len(voters) >= min(COPIES, len(able)):
                self._waits.pop(number, None)
                continue
            awaited = frozenset(able - voters)
            if number not in self._waits or not awaited <= self._waits[number][0]:
                self._waits[number] = awaited, now + JOIN_S
            if isinstance(each, HostedGroup):
                each.wake_up()
            is_waiting = is_waiting or now < self._waits[number][1]
        return is_waiting

    async def _is_on_enough(self, log: Log, index: int, partners: Sequence[NodeId]) -> bool:
        """Ask the live nodes how far they have applied the log. A node applies only what is durable on its disk."""
        status, number = _status(log), _number(log)
        copies = int(status.applied >= index and self._me in self._counted())
        request = PullRequest(status.mesh_id, number, status.epoch, PAST_THE_END, 0, 0)
        for node_id in filter(self._is_alive, partners):
            if number != LEDGER_GROUP:
                self._peers.notify(node_id, NOTICE, Notice(WakeUp((number,))))  # an idle observer copies nothing
            with suppress(FreecloudError):  # the node is asked again, and `confirm` names it if it never answers
                answer = await self._peers.call(node_id, PULL_LOG, request, deadline=trio.current_time() + REQUEST_S)
                copies += answer.commit >= index and answer.heard_ms_ago <= STALE_S * 1000
            if copies >= self.copies_needed():
                return True
        return False


def _voters(log: Log) -> frozenset[NodeId]:
    return (log.group.configuration if isinstance(log, HostedGroup) else log.configuration).voters


def _status(log: Log) -> GroupStatus:
    return log.group.status() if isinstance(log, HostedGroup) else log.status()


def _number(log: Log) -> int:
    return log.number if isinstance(log, HostedGroup) else LEDGER_GROUP
