"""The state shared by the components of one Raft replica: term, role, log and pending output.

The components (election, replication, reads, snapshots, leadership transfer) each hold their own state and a reference
to `Core`, and do not know each other. `consensus.raft.raft.Raft` calls them and changes roles.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence
from math import inf

from consensus.raft.config import RaftConfig
from consensus.raft.log_view import LogView
from consensus.raft.membership import Membership
from consensus.raft.messages import Appended, Body, EntryKind, Envelope, HardState, LogEntry, ReplicaMark
from consensus.raft.outputs import (
    ConfigurationChanged,
    Event,
    NeedSnapshot,
    Outgoing,
    RaftRole,
    ReadReady,
    ReadRefused,
    ReceivedChunk,
)
from mesh.names import NodeId

SEND_MAX = 65_536
"""Limit on queued outgoing messages. It is asserted, to catch a driver that never takes the output."""


REPLY_AFTER = 1 / 2
"""The fraction of the CheckQuorum timeout after which an idle leader asks a silent follower for a heartbeat reply.

Replies are most of an idle leader's work. With the defaults it gets one per four heartbeats, and has time to ask twice
more if one is lost.
"""

ABSENT_AFTER_ELECTIONS = 3
"""The main node of two continues alone after the other voter has been silent for this many election timeouts."""


class Core:
    """The state that all components of one Raft replica share: term, vote, role, log and pending output."""

    def __init__(
        self,
        config: RaftConfig,
        me: ReplicaMark,
        *,
        group: int,
        epoch: int,
        hard_state: HardState,
        log: LogView,
        rng: random.Random,
        now: float,
        decides_absence: bool = True,
    ) -> None:
        self.config = config
        self._decides_absence = decides_absence
        self.mark = me
        self.me = me.node_id
        self.group = group
        self.epoch = epoch
        self.rng = rng
        self.now = now
        self.timeout_factor = 1.0  # election timeout multiplier, raised for slow round trips
        self._slower_s, self._slower_until = 0.0, 0.0  # the previous, longer timeout, and until when it applies
        self.term = hard_state.term
        self.verified = 0  # the highest index matched against this term's leader since this boot
        self.vote = hard_state.vote
        self.role = RaftRole.FOLLOWER
        self.leader: NodeId | None = None
        self.log = log
        self.members = Membership(log)
        self.is_paused = False  # the state machine can apply nothing for now
        self.has_output = True  # whether the last message received was more than a keep-alive
        self.to_send: list[Outgoing] = []
        self.after_persist: list[Outgoing] = []
        self.read_at: dict[NodeId, int] = {}  # read indexes just sent to followers
        self.answers: list[ReadReady | ReadRefused] = []
        self.needs: list[NeedSnapshot] = []
        self.chunks: list[ReceivedChunk] = []
        self.events: list[Event] = []
        self.limit_hits: Counter[str] = Counter()  # how often each limit was hit, by setting name

    @property
    def is_leader(self) -> bool:
        return self.role is RaftRole.LEADER

    @property
    def hard_state(self) -> HardState:
        return HardState(self.term, self.vote)

    @property
    def election_min_s(self) -> float:
        return self.config.election_min_s * self.timeout_factor

    @property
    def election_max_s(self) -> float:
        return self.config.election_max_s * self.timeout_factor

    @property
    def silence_s_max(self) -> float:
        """How long a follower may be silent and still count as alive.

        After the election timeout shrinks, the previous value applies for one more timeout, because followers have not
        yet been asked to reply within the shorter one.
        """
        return max(self.election_max_s, self._slower_s if self.now < self._slower_until else 0.0)

    @property
    def absent_after_s(self) -> float:
        """How long a main node waits for the other voter, unless `Raft.go_alone` ends the wait."""
        return ABSENT_AFTER_ELECTIONS * self.election_max_s if self._decides_absence else inf

    def set_timeout_factor(self, timeout_factor: float) -> None:
        """Scale the configured election timeouts by `timeout_factor`."""
        before_s, self.timeout_factor = self.silence_s_max, timeout_factor
        if before_s > self.election_max_s:
            self._slower_s, self._slower_until = before_s, self.now + self.election_max_s

    @property
    def heartbeat_s(self) -> float:
        """The heartbeat interval. It does not grow on slow links, because some followers may keep short timeouts."""
        return self.config.heartbeat_s

    @property
    def reply_after_s(self) -> float:
        """How long the leader lets an idle follower stay silent before asking for a heartbeat reply."""
        return REPLY_AFTER * self.election_max_s

    # --- output -------------------------------------------------------------------------------------------------

    def send(self, to: NodeId, body: Body) -> None:
        """Queue a message that does not depend on any pending disk write."""
        assert len(self.to_send) < SEND_MAX, "the driver does not take the output"
        self.to_send.append(Outgoing(to, self.envelope(body)))

    def send_again(self, to: NodeId, envelope: Envelope) -> None:
        """Queue an already built Raft message for another recipient, so that it is encoded only once."""
        assert len(self.to_send) < SEND_MAX, "the driver does not take the output"
        self.to_send.append(Outgoing(to, envelope))

    def send_after_persist(self, to: NodeId, body: Body) -> None:
        """Queue a message to be sent once the current term, vote and log are durable."""
        assert len(self.after_persist) < SEND_MAX, "the driver does not take the output"
        self.after_persist.append(Outgoing(to, self.envelope(body)))

    def acknowledge(self, leader: NodeId, match: int) -> None:
        """Queue an `Appended` acknowledgement, to be sent once the log is durable."""
        self.send_after_persist(leader, Appended(-match if self.is_paused else match))

    def envelope(self, body: Body) -> Envelope:
        return Envelope(self.group, self.epoch, self.term, self.mark, body)

    def emit(self, event: Event) -> None:
        self.events.append(event)

    # --- the term and the log ---------------------------------------------------------------------------------

    def enter_term(self, term: int, vote: NodeId | None) -> None:
        """Move to a later term. This is the only place where a vote is cleared.

        Messages of the old term that still wait for a disk write are dropped. They are obsolete, and an acknowledgement
        must not outlive the entries that it refers to.
        """
        assert term > self.term, "terms only grow"
        self.term = term
        self.verified = 0
        self.vote = vote
        self.after_persist.clear()

    def append_own(self, kind: EntryKind, payloads: Sequence[bytes]) -> tuple[LogEntry, ...]:
        """Append new entries in the current term as the leader, and return them."""
        first = self.log.last_index + 1
        entries = tuple([LogEntry(index, self.term, kind, payload) for index, payload in enumerate(payloads, first)])
        self.append(entries)
        return entries

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Append entries to the log. A CONFIG entry takes effect immediately."""
        self.log.append(entries)
        if self.members.note_appended(entries):
            self._emit_configuration()

    def truncate_from(self, index: int) -> None:
        """Delete the entries from `index` on, and revert any configuration changes among them."""
        self.log.truncate_from(index)
        if self.members.note_truncated(index):
            self._emit_configuration()

    def _emit_configuration(self) -> None:
        self.emit(ConfigurationChanged(self.members.current_index, self.members.current))
