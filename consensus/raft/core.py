"""What the parts of one replica share: its term and role, its log, its way out.

The parts (`election`, `replication`, `reads`, `snapshots`, `transfer`) each hold the state of their own subject and
this; they do not know each other. `raft.Raft` calls them and moves between roles.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence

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
"""Messages waiting to be taken; a driver that never drains is a bug, and this is where it shows."""


ASKED_AFTER = 1 / 2
"""Of the time within which CheckQuorum wants to have heard a follower. Answers are most of what an idle leader has to
do: as configured it gets one for four heartbeats, and asks twice more for one that was lost."""


class Core:
    """The shared state of one replica."""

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
    ) -> None:
        self.config = config
        self.mark = me
        self.me = me.node_id
        self.group = group
        self.epoch = epoch
        self.rng = rng
        self.now = now
        self.pace = 1.0  # how much slower than configured: measured round trips may ask for it
        self._slower_s, self._slower_until = 0.0, 0.0  # the timeout of before, and until when it counts
        self.term = hard_state.term
        self.verified = 0  # how far this log was found to be that of this term's leader, in this life
        self.vote = hard_state.vote
        self.role = RaftRole.FOLLOWER
        self.leader: NodeId | None = None
        self.log = log
        self.members = Membership(log)
        self.is_held = False  # the state machine can apply nothing for now
        self.is_news = True  # whether the message taken last did more than show that its sender lives
        self.to_send: list[Outgoing] = []
        self.after_persist: list[Outgoing] = []
        self.read_at: dict[NodeId, int] = {}  # followers that were just told to apply so much before they read
        self.answers: list[ReadReady | ReadRefused] = []
        self.needs: list[NeedSnapshot] = []
        self.chunks: list[ReceivedChunk] = []
        self.events: list[Event] = []
        self.reached: Counter[str] = Counter()  # how often a limit has held something back, by its setting

    @property
    def is_leader(self) -> bool:
        return self.role is RaftRole.LEADER

    @property
    def hard_state(self) -> HardState:
        return HardState(self.term, self.vote)

    @property
    def election_min_s(self) -> float:
        return self.config.election_min_s * self.pace

    @property
    def election_max_s(self) -> float:
        return self.config.election_max_s * self.pace

    @property
    def silence_s_max(self) -> float:
        """How long a follower may have been silent and still counts as alive.

        When the pace has risen, that is the longer time of before until everybody was asked anew: nobody had to answer
        within the new one.
        """
        return max(self.election_max_s, self._slower_s if self.now < self._slower_until else 0.0)

    def set_pace(self, pace: float) -> None:
        """So many times the configured election timeouts from now on."""
        before_s, self.pace = self.silence_s_max, pace
        if before_s > self.election_max_s:
            self._slower_s, self._slower_until = before_s, self.now + self.election_max_s

    @property
    def heartbeat_s(self) -> float:
        """The same at every pace: whoever listens waits by its own links, which may all be fast."""
        return self.config.heartbeat_s

    @property
    def asked_after_s(self) -> float:
        """How long a leader takes a follower's life for granted, without an answer."""
        return ASKED_AFTER * self.election_max_s

    # --- the way out ------------------------------------------------------------------------------------------

    def send(self, to: NodeId, body: Body) -> None:
        """Say something that rests on nothing this replica has yet to write."""
        assert len(self.to_send) < SEND_MAX, "the driver does not take the output"
        self.to_send.append(Outgoing(to, self.envelope(body)))

    def send_again(self, to: NodeId, envelope: Envelope) -> None:
        """`send` what was said to somebody else: it need not be encoded twice."""
        assert len(self.to_send) < SEND_MAX, "the driver does not take the output"
        self.to_send.append(Outgoing(to, envelope))

    def send_after_persist(self, to: NodeId, body: Body) -> None:
        """Say something that is true once the present term, vote and log are durable."""
        assert len(self.after_persist) < SEND_MAX, "the driver does not take the output"
        self.after_persist.append(Outgoing(to, self.envelope(body)))

    def acknowledge(self, leader: NodeId, match: int) -> None:
        """Say `Appended`, once it is true."""
        self.send_after_persist(leader, Appended(-match if self.is_held else match))

    def envelope(self, body: Body) -> Envelope:
        return Envelope(self.group, self.epoch, self.term, self.mark, body)

    def emit(self, event: Event) -> None:
        self.events.append(event)

    # --- the term and the log ---------------------------------------------------------------------------------

    def enter_term(self, term: int, vote: NodeId | None) -> None:
        """Move to a later term: the only place where a vote is forgotten.

        What was to be said in the old term after a write goes unsaid: nobody there is listening any more, and an
        acknowledgement must not outlive the log that it speaks of.
        """
        assert term > self.term, "terms only grow"
        self.term = term
        self.verified = 0
        self.vote = vote
        self.after_persist.clear()

    def append_own(self, kind: EntryKind, payloads: Sequence[bytes]) -> tuple[LogEntry, ...]:
        """Append as the leader of this term."""
        first = self.log.last_index + 1
        entries = tuple([LogEntry(index, self.term, kind, payload) for index, payload in enumerate(payloads, first)])
        self.append(entries)
        return entries

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Append to the log; a CONFIG entry acts from here on."""
        self.log.append(entries)
        if self.members.note_appended(entries):
            self._tell_configuration()

    def truncate_from(self, index: int) -> None:
        """Truncate the log; configurations above the cut never were."""
        self.log.truncate_from(index)
        if self.members.note_truncated(index):
            self._tell_configuration()

    def _tell_configuration(self) -> None:
        self.emit(ConfigurationChanged(self.members.current_index, self.members.current))
