"""One SWIM probe round: a direct ping, then indirect probes and a fallback ping over the peer connection.

Source: SWIM (DSN'02) §3.1; nacks: Lifeguard (DSN'18) §III.A; memberlist's `probeNode` for the stream fallback, whose
result is checked last so that a path that drops only UDP is reported.
"""

from __future__ import annotations

from enum import Enum

from gossip.messages import Evidence, StreamOutcome
from mesh.names import NodeId


class Verdict(Enum):
    """The outcome of a probe round."""

    ACKED = "acked"
    BY_STREAM = "by-stream"  # alive, but unreachable by UDP
    FAILED = "failed"


class Probe:
    """The state of one probe round for one target.

    Args:
        sequence: Identifies the round; acks and nacks repeat it.
        incarnation: The target's incarnation when the round started.
        direct_until: When the direct ping times out and indirect probes begin.
        round_until: When the round ends.
        link_closed: Whether a closed connection triggered the round. Reported with a resulting suspicion.
    """

    def __init__(
        self,
        target: NodeId,
        sequence: int,
        *,
        incarnation: int,
        started: float,
        direct_until: float,
        round_until: float,
        regular: bool,
        link_closed: bool = False,
    ) -> None:
        self.target = target
        self.sequence = sequence
        self.incarnation = incarnation
        self.started = started
        self.regular = regular
        self.is_indirect = False
        self.stream = StreamOutcome.NOT_TRIED
        self._direct_until = direct_until
        self._round_until = round_until
        self.link_closed = link_closed
        self._helpers: frozenset[NodeId] = frozenset()
        self._nacks: set[NodeId] = set()

    def next_deadline(self) -> float:
        return self._round_until if self.is_indirect else min(self._direct_until, self._round_until)

    def needs_indirect(self, now: float) -> bool:
        """Return whether the direct ping has timed out and indirect probes have not been requested yet."""
        return not self.is_indirect and now >= self._direct_until

    def start_indirect(self, helpers: tuple[NodeId, ...]) -> None:
        """Record that `helpers` were asked for indirect probes and that the TCP fallback ping has started."""
        self.is_indirect = True
        self.stream = StreamOutcome.PENDING
        self._helpers = frozenset(helpers)

    def send_failed(self, now: float) -> None:
        """End the wait for a direct ack, because the ping could not be sent."""
        self._direct_until = min(self._direct_until, now)

    def accepts_ack(self, sender: NodeId) -> bool:
        """Return whether `sender` may ack this round: it is the target, or was asked for an indirect probe."""
        return sender == self.target or sender in self._helpers

    def nack(self, helper: NodeId) -> None:
        """Record a nack from a member that was asked for an indirect probe. Each member counts once."""
        self._nacks |= self._helpers & {helper}

    def stream_result(self, alive: bool) -> None:
        self.stream = StreamOutcome.ALIVE if alive else StreamOutcome.FAILED

    def is_expired(self, now: float) -> bool:
        return now >= self._round_until

    def verdict(self) -> Verdict:
        """Return the outcome of a round that ended without an ack."""
        return Verdict.BY_STREAM if self.stream is StreamOutcome.ALIVE else Verdict.FAILED

    def health_change(self) -> int:
        """Return how much a failed probe worsens this node's Lifeguard health score.

        Each member that was asked for an indirect probe and sent no nack adds 1. If none was asked, the result is 1.
        """
        return len(self._helpers) - len(self._nacks) if self._helpers else 1

    def evidence(self, now: float) -> Evidence:
        """Summarize the round's results for a Suspect message."""
        stream = StreamOutcome.FAILED if self.stream is StreamOutcome.PENDING else self.stream
        waited_ms = round((now - self.started) * 1000)
        return Evidence(waited_ms, len(self._helpers), len(self._nacks), stream, self.link_closed)

    def postpone(self, by_s: float) -> None:
        """Extend the round's deadlines after this node was paused, because replies may still be unread."""
        self._direct_until += by_s
        self._round_until += by_s
