"""A Raft group that sleeps (stops its timers) while idle, and votes only once this node is known not to be a clone.

A leader goes to sleep when it has had no requests for a while and all live followers are caught up. Followers sleep
when its node reports that, and an observer (a non-member that copies the log) when no entries have arrived for a while.
Any request or message wakes a replica. `consensus.groups.liveness` detects a sleeping leader's failure, for all its
groups at once.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from dataclasses import replace

from consensus.groups.directory import GroupRecord
from consensus.groups.state import GroupState, enrolled, genesis
from consensus.log.log_records import Recovered
from consensus.raft.messages import Envelope, ReadRequest, ReplicaMark, SnapshotMeta, size_of
from consensus.raft.outputs import Beat, ReadRefused, Refusal
from consensus.replica.epochs import epoch_of
from consensus.replica.group import Group
from consensus.replica.group_effects import GroupConfig, GroupOutput
from consensus.replica.pull import NEVER_MS, PullAnswer, PullRequest
from mesh.errors import UnavailableError
from mesh.machine import NO_DEADLINE
from mesh.names import MeshId, NodeId

IDLE_ELECTIONS = 2
"""Idle time before a leader sleeps, in maximum election timeouts; by then it knows which followers are alive."""

OBSERVER_IDLE_S = 6.0
"""Time without new entries before an observer sleeps; longer than one long poll."""

WAKE_GRACE_S = 1.2
"""A woken follower starts its election timer this long after its leader's last heartbeat, when the next is due."""

FIRST_CAMPAIGN_S, FIRST_CAMPAIGNS = 0.03, 20
"""Interval and number of a new group's first campaigns, repeated until the other voters have opened the group.

The interval is short because a client is waiting.
"""


class SleepingGroup(Group):
    """A Raft group that stops its timers while idle. Until `admit` lets this node vote, it only copies the log.

    Args:
        record: The group's record in the cluster state.
        snapshot: The newest readable snapshot; None if there never was one.
    """

    def __init__(
        self,
        config: GroupConfig,
        me: ReplicaMark,
        record: GroupRecord,
        *,
        mesh_id: MeshId,
        recovered: Recovered,
        snapshot: tuple[SnapshotMeta, bytes] | None,
        state: GroupState,
        rng: random.Random,
        now: float,
    ) -> None:
        self.state = state
        self.mark = me
        self.recorded_epoch = record.epoch
        """The group's epoch according to the local cluster state."""
        self.is_asleep = False
        self.sleeping_leader: NodeId | None = None
        """The leader, if this node is a sleeping follower."""
        self._is_admitted = False
        self._used_at, self._used_to = now, 0  # time and applied index at its last use
        self._campaigns_left = FIRST_CAMPAIGNS if record.founder == me.node_id else 0
        self._campaign_at = NO_DEADLINE
        super().__init__(
            config,
            me,
            group=record.number,
            mesh_id=mesh_id,
            recovered=recovered,
            snapshot=snapshot or genesis(record),
            machine=state,
            facts=enrolled,
            rng=rng,
            now=now,
        )

    # --- admission ----------------------------------------------------------------------------------------------

    def admit(self, now: float, *, is_admitted: bool) -> bool:
        """Set whether this node may vote and acknowledge entries in the Raft group; return whether that changed.

        It may once the cluster state has accepted this start of the node, which rules out stale clones, and records no
        recovery of the group that the node has missed. Until then it only copies the log from peers.
        """
        if is_admitted == self._is_admitted:
            return False
        self._is_admitted = is_admitted
        self.wake_up(now)
        return True

    @property
    def has_opened_epoch(self) -> bool:
        """Whether this node ran the Raft group's latest recovery from quorum loss and is still its only voter."""
        return self._core.has_opened_epoch()

    @property
    def is_flushed(self) -> bool:
        """Whether no log write or snapshot save is pending."""
        return self._core.log.is_flushed

    def _choose_mode(self) -> None:
        if self.is_asleep:
            return
        if self._is_admitted:
            super()._choose_mode()
        elif self._core.log.is_flushed:
            if self._replica is not None:
                self._become_observer()
            self._observer.puller.start(self._core.now)

    def _become_replica(self) -> None:
        super()._become_replica()
        self._used_at = self._core.now
        if self._campaigns_left and not self._core.log.hard_state.term:
            self._campaign_at = self._core.now

    def _campaign(self, now: float) -> None:
        """Stand for election in a new Raft group without waiting a full timeout. The usual voting rules apply."""
        self._campaigns_left -= 1
        if self._replica is None or self._replica.raft.term or not self._campaigns_left:
            self._campaign_at = NO_DEADLINE
        else:
            self._replica.raft.sleep.end(now, grace_s=None)
            self._campaign_at = now + FIRST_CAMPAIGN_S

    def recover(self, now: float, number: int) -> int | Refusal:
        """Force a recovery from quorum loss, with this node as the Raft group's only voter.

        The caller has found no quorum, so a leader remembered from before the group went idle is forgotten.
        """
        self.wake_up(now)
        if self._core.log.is_flushed:
            self._become_observer()
            self._core.leader, self._left_behind_at = None, -1
        return super().recover(now, number)

    # --- sleeping ---------------------------------------------------------------------------------------------

    def wake_up(self, now: float, *, is_leader_silent: bool = False) -> None:
        """Wake the group and reset its idle timer. `is_leader_silent` means that its leader's node has gone silent."""
        self._core.now = self._used_at = now
        if not self.is_asleep:
            return
        if self._replica is not None:
            grace_s = max(0.0, self._core.heard_at + WAKE_GRACE_S - now)
            self._replica.raft.sleep.end(now, grace_s=None if is_leader_silent else grace_s)
            self._replica.raft.tick(now)
            self._replica.started_at = now  # time asleep does not count as time without a leader
        self.is_asleep, self.sleeping_leader = False, None

    def sleep_as_follower(self, now: float, leader: NodeId, term: int, commit: int) -> bool:
        """Stop this follower's timers if it is caught up with a leader that went idle at `term` and `commit`.

        Return False if that leader must wake up instead.
        """
        if self._replica is None:
            if commit > self.state.applied:
                self.wake_up(now)
            return True
        self._core.now = now
        if not self._is_admitted or not self._replica.raft.sleep.is_caught_up_with(leader, term, commit):
            self.wake_up(now)
            return False
        self._observer.puller.stop()
        self._core.heard_at, self._campaign_at = now, NO_DEADLINE
        self.is_asleep, self.sleeping_leader = True, leader
        return True

    def hear_leader(self, now: float) -> None:
        """Record a heartbeat from the node that leads this sleeping group."""
        self._core.heard_at = now

    @property
    def idle_position(self) -> tuple[int, int] | None:
        """The term and commit index if this node is an idle leader that has stopped its timers; otherwise None."""
        if self._replica is None or not (self.is_asleep and self.is_leader):
            return None
        return self._replica.raft.term, self._replica.raft.commit

    def shrink(self, tail_bytes: int) -> bool:
        """Request compaction of the log to about `tail_bytes`, and return whether any is needed."""
        log, applied = self.log, self.state.applied
        if not self.state.is_complete or size_of(log.entries(log.base + 1, applied)) <= tail_bytes + tail_bytes // 4:
            return False
        self.compact_early(log.cut_before(applied, applied, tail_bytes))
        return True

    def _sleep_at(self) -> float:
        if self._replica is None:
            return self._used_at + OBSERVER_IDLE_S
        return self._used_at + IDLE_ELECTIONS * self._core.config.raft.election_max_s if self.is_leader else NO_DEADLINE

    def _try_to_sleep(self, now: float) -> None:
        if self._replica is not None:
            self.is_asleep = self._is_admitted and self.lease_until < now and self._replica.raft.sleep.may_begin()
        elif self._core.retry_at < NO_DEADLINE:
            pass  # entries wait for disk space, and a sleeping group would not retry them
        elif self._core.log.is_flushed and self.state.is_in_sync and not self._observer.puller.is_fetching:
            self._observer.puller.pause()
            self.is_asleep = True
        self._used_at = now

    # --- time -------------------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        if self.is_asleep:
            return self._other_deadline()
        return min(super().next_deadline(), self._sleep_at(), self._campaign_at)

    def beat(self, now: float) -> Beat | None:
        return None if self.is_asleep or now >= self._sleep_at() else super().beat(now)

    def tick(self, now: float) -> None:
        self._core.now = now
        if now >= self._campaign_at:
            self._campaign(now)
        if not self.is_asleep and now >= self._sleep_at():
            self._try_to_sleep(now)
        if self.is_asleep:
            self._core.log.tick(now)
            self._core.outgoing.tick(now)
        else:
            super().tick(now)

    def take_output(self) -> GroupOutput:
        if not self._is_admitted:
            self._choose_mode()  # even for a leader, because a sole voter would otherwise never step down
        output = super().take_output()
        if output.applied_to != self._used_to:
            self._used_at, self._used_to = self._core.now, output.applied_to
        return output

    # --- inputs that wake the group -----------------------------------------------------------------------------

    def propose(self, now: float, proposals: Mapping[int, bytes]) -> dict[int, Refusal]:
        self.wake_up(now)
        return super().propose(now, proposals) if self._is_admitted else dict.fromkeys(proposals, self._not_leader())

    def read(self, now: float, token: int) -> None:
        self.wake_up(now)
        if self._is_admitted:
            super().read(now, token)
        else:
            self._core.reads.append(ReadRefused(token, "this node is still catching up"))

    def change_membership(
        self, now: float, voters: frozenset[NodeId], learners: frozenset[NodeId], main: NodeId | None = None
    ) -> int | Refusal:
        self.wake_up(now)
        return super().change_membership(now, voters, learners, main)

    def go_alone(self, now: float) -> None:
        self.wake_up(now)
        if self._is_admitted:
            super().go_alone(now)

    def transfer(self, now: float) -> NodeId | Refusal:
        self.wake_up(now)
        return super().transfer(now)

    def step_down(self, now: float, why: str) -> None:
        if self.is_leader:
            self.wake_up(now)
        super().step_down(now, why)

    def set_read_only(self, now: float, why: str, *, has_reserve: bool = False) -> None:
        if why and self.is_leader and len(self.configuration.all_voters()) > 1:
            self.wake_up(now)  # it is about to step down, and a follower needs its timers
        super().set_read_only(now, why, has_reserve=has_reserve)

    def catch_up(self, now: float) -> None:
        self.wake_up(now)
        super().catch_up(now)

    def receive(self, now: float, envelope: Envelope) -> bool:
        was_asleep = self.is_asleep
        if was_asleep or type(envelope.body) is ReadRequest:
            self.wake_up(now)
        return (self._is_admitted and super().receive(now, envelope)) or was_asleep

    def peer_link_closed(self, now: float, node_id: NodeId) -> None:
        if self.sleeping_leader == node_id:
            self.wake_up(now, is_leader_silent=True)
        elif not self.is_asleep:
            super().peer_link_closed(now, node_id)

    def serve_pull(self, now: float, request: PullRequest, requester: NodeId | None = None) -> PullAnswer:
        """Answer a peer's request for log entries without waking this idle Raft group.

        Raises UnavailableError until this node has caught up with the group's last forced recovery.
        """
        if self.epoch < self.recorded_epoch:
            # A peer that pulled these entries would be fenced, resync, and get them back from nodes that it served.
            raise UnavailableError("this node's copy predates the last recovery")
        applied, term = self._core.position()
        if request.epoch < self.epoch and request.after_index > applied and epoch_of(term) < self.epoch:
            raise UnavailableError("this node has not caught up since the last recovery")
        answer = super().serve_pull(now, request, requester)
        may_be_stale = self.is_asleep and self._replica is None  # it may be stale, so send the peer elsewhere
        return replace(answer, leader=None, heard_ms_ago=NEVER_MS) if may_be_stale else answer
