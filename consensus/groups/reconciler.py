"""Moves a Raft group of the object index to its desired voters, one step at a time. It runs on the group's leader.

    node removed, or new Raft store  → removed from the configuration
    node is desired                  → enrolled → learner → voter, replacing one that is not desired
    the leader is not desired        → it hands over, and its successor removes it
    the leader is stopping           → it hands over, even if it stays a voter
    the mesh has a main node         → it gets that role here too, and leads
    the main node is alone           → it becomes the only voter here too, even if it did not lead

The group stays available throughout. Every trusted node already has a copy, so a change transfers almost no data.

The reconciler does no I/O: it calls the group and reports when it should run again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from math import inf

from consensus.groups.placement import desired_voters
from consensus.groups.sleeping import SleepingGroup
from consensus.groups.state import Enrol, KeyFloor, for_group
from consensus.ledger.ledger_entries import LEDGER, Proposal
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.main_node import should_lead
from consensus.ledger.voters import is_stopping
from consensus.proposals.messages import NO_SESSION
from consensus.raft.messages import Configuration
from consensus.raft.outputs import RaftStatus
from consensus.raft.solo import MAIN_NODE_LEVEL, is_main
from consensus.replica.group_core import HAND_OVER_S, HAND_OVER_S_MAX
from mesh.dataclass import dataclass
from mesh.levels import GATE
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId

TOKEN = 0
"""The proposal token of the reconciler's entries, whose results are ignored. Client tokens start at 1."""

POLL_S_MIN, POLL_S_MAX = 0.02, 1.0
"""Polling backoff range, because no event signals that a learner has caught up or a voter is reachable again."""

GO_ALONE_RETRY_S = 0.2
"""A main node cannot campaign for a moment after it has confirmed another leader's lease, or after its start."""


@dataclass(frozen=True, slots=True)
class Change:
    voters: frozenset[NodeId]
    learners: frozenset[NodeId]
    main: NodeId | None = None


@dataclass(frozen=True, slots=True)
class HandOver:
    """The reconciliation step that transfers leadership to another voter."""


@dataclass(frozen=True, slots=True)
class Wait:
    """The reconciliation step that waits for learners to catch up or for an earlier change to finish."""


Step = Enrol | KeyFloor | Change | HandOver | Wait


def key_floor_of(ledger: LedgerState) -> KeyFloor:
    """Return the Raft entry that makes a group refuse new data encrypted ("sealed") with an outdated or retired key."""
    newest = ledger.newest_key("data")
    generation = 0 if newest is None else newest.generation + newest.retire
    return KeyFloor(1 if ledger.mesh is None else ledger.mesh.epoch, generation)


def next_step(
    me: NodeId,
    configuration: Configuration,
    desired: frozenset[NodeId],
    *,
    stores: Mapping[NodeId, bytes],
    enrolled: Mapping[NodeId, bytes],
    ready: frozenset[NodeId],
    hands_over: bool = False,
) -> Step | None:
    """Return the next membership step towards the desired voters, or None if they are in place.

    Args:
        me: The leader.
        configuration: The committed configuration.
        desired: The desired voters. If empty, no node is eligible and the current voters stay.
        stores: Each trusted member's Raft store id according to the cluster state.
        enrolled: The store ids according to the group.
        ready: The nodes that are alive and caught up.
        hands_over: Another voter should lead, even if this one stays a voter.
    """
    voters, learners = configuration.voters, configuration.learners
    invalid = {node for node in voters | learners if node != me and stores.get(node) != enrolled.get(node)}
    if invalid:
        return Change(voters - invalid, learners - invalid)
    missing = desired - voters
    for node in sorted(missing - learners):
        if enrolled.get(node) != stores[node]:
            return Enrol(node, stores[node])
    if learners != missing:
        return Change(voters, missing)
    chosen = voters | (missing & ready)
    undesired = sorted(chosen - desired - {me}, key=lambda node: (node in ready, node))  # dead or lagging ones first
    surplus = undesired[: max(0, len(chosen - ({me} - desired)) - len(desired))] if desired else []
    if (chosen := chosen.difference(surplus)) != voters:
        return Change(chosen, learners - chosen)
    if me not in desired and voters != {me} and voters - {me} <= desired:
        return HandOver()
    if missing:
        return Wait()
    return HandOver() if hands_over else None


def with_main(step: Step | None, configuration: Configuration, of_ledger: Configuration) -> Step | None:
    """Give a change of voters its main node, or return a change of the main node if no other change is due.

    Args:
        step: The result of `next_step`.
        configuration: The group's configuration.
        of_ledger: The cluster state's. Unless that has two voters, a group with two keeps its own main node.
    """
    if isinstance(step, Enrol | KeyFloor):
        return step
    change = step if isinstance(step, Change) else Change(configuration.voters, configuration.learners)
    main = of_ledger.main if of_ledger.voters == change.voters else configuration.main
    if main not in change.voters or len(change.voters) != 2:
        main = None
    return replace(change, main=main) if step is change or main != configuration.main else step


def should_hand_over(me: NodeId, voters: frozenset[NodeId], ledger: LedgerState) -> bool:
    """Return whether this leader should transfer leadership because its node is shutting down.

    Other voters must be running, and none of them shutting down, so that none would hand it back.
    """
    running = [member for node, member in ledger.active_members().items() if node in voters and node not in ledger.outs]
    return len(running) > 1 and [member.node_id for member in running if is_stopping(member)] == [me]


class MembershipReconciler:
    """Changes the voters of one of the object index's Raft groups to the desired ones, while this node leads it."""

    def __init__(self, slot: int, group: SleepingGroup) -> None:
        self._slot = slot
        self._group = group
        self._appended = (0, 0)  # term and index of the last entry that it proposed
        self._pause_s = POLL_S_MIN
        self._hand_over_at, self._hand_over_s = -inf, HAND_OVER_S
        self.again_at = NO_DEADLINE

    def reconcile(self, now: float, ledger: LedgerState, of_ledger: Configuration, wall_ms: int) -> bool:
        """Take the next step towards the desired voters; return whether the Raft group may now have I/O to do.

        Call this at `again_at`, and whenever the cluster state or the group's leader or voters change. `of_ledger`
        is the cluster state's Raft configuration.
        """
        me = self._group.mark.node_id
        if of_ledger.all_voters() == (me,) and is_main(self._group.configuration, me):
            self._group.go_alone(now)
            self.again_at = now + GO_ALONE_RETRY_S
            return True
        raft = self._group.status().raft if self._group.is_leader else None
        if raft is None:
            self._hand_over_s = HAND_OVER_S  # the pause stays, because the successor may hand the group back
        step = None if raft is None else self._step(raft, ledger, of_ledger)
        if raft is None or step is None or (step == Wait() and self._group.is_asleep):  # a returning node wakes it
            self.again_at, self._pause_s = NO_DEADLINE, POLL_S_MIN
            return False
        is_taken = self._execute(now, step, raft, wall_ms)
        self._pause_s = POLL_S_MIN if is_taken else min(1.5 * self._pause_s, POLL_S_MAX)
        self.again_at = now + self._pause_s
        return True

    def _step(self, raft: RaftStatus, ledger: LedgerState, of_ledger: Configuration) -> Step | None:
        me, state, configuration = self._group.mark, self._group.state, raft.configuration
        is_changing = configuration.is_joint or raft.configuration_index > raft.applied
        is_unapplied = raft.applied < raft.commit or (raft.term, raft.applied) < self._appended
        if is_changing or is_unapplied or raft.transferring_to is not None:
            return Wait()
        if state.stores.get(me.node_id) != me.store_id:  # it has opened an epoch, and is the only voter
            return Enrol(me.node_id, me.store_id)
        if ((key_floor := key_floor_of(ledger)).epoch, key_floor.generation) > state.key_floor:
            return key_floor
        if key_floor.epoch == 1 and not ledger.members.keys() >= set(configuration.everyone()):
            return None  # the local cluster state is behind; only a recovery can make it forget a member
        if of_ledger.main is not None and not GATE.allows(MAIN_NODE_LEVEL):
            return None  # this node has stored that configuration, but has not applied the entry that raised the level
        is_of_two = (of_ledger.solo or of_ledger.main) and of_ledger.voters <= ledger.active_members().keys()
        step = next_step(
            me.node_id,
            configuration,
            of_ledger.voters if is_of_two else desired_voters(self._slot, ledger, configuration.voters),
            stores={node: member.boot.store_id for node, member in ledger.active_members().items() if member.trusted},
            enrolled=state.stores,
            ready=frozenset(peer.node_id for peer in raft.progress if peer.may_vote),
            hands_over=should_hand_over(me.node_id, configuration.voters, ledger)
            or should_lead(ledger, configuration.main, me.node_id),
        )
        return with_main(step, configuration, of_ledger)

    def _execute(self, now: float, step: Step, raft: RaftStatus, wall_ms: int) -> bool:
        group = self._group
        match step:
            case Enrol() | KeyFloor():
                proposal = Proposal(group.mark.node_id, NO_SESSION, 0, wall_ms, for_group(step))
                if group.propose(now, {TOKEN: LEDGER.encode(proposal)}):
                    return False
                self._appended = raft.term, raft.last_index + 1
                return True
            case Change(voters=voters, learners=learners, main=main):
                return isinstance(group.change_membership(now, voters, learners, main), int)
            case HandOver():
                return now >= self._hand_over_at and self._hand_over(now)
            case Wait():
                return False

    def _hand_over(self, now: float) -> bool:
        """Try to transfer Raft leadership, and return whether a transfer began.

        Tries back off, because each blocks writes and the target may still be downloading the group's data.
        """
        if not isinstance(self._group.transfer(now), str):
            return False
        self._hand_over_at = now + self._hand_over_s
        self._hand_over_s = min(2 * self._hand_over_s, HAND_OVER_S_MAX)
        return True
