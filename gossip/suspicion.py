"""The suspicion timeout, which starts long and shrinks with each independent confirmation.

Source: Lifeguard (DSN'18) §III.B (dogpile); the shape of memberlist's `remainingSuspicionTime`, without its timer.
"""

from __future__ import annotations

from math import log, log10

from gossip.messages import Evidence
from mesh.names import NodeId


def suspicion_bounds(members: int, factor: float, max_factor: float, interval_s: float) -> tuple[float, float]:
    """Return the minimum and maximum suspicion timeout, in seconds, for a mesh of `members` nodes.

    Both grow with log n, because a refutation takes log n gossip rounds to spread.
    """
    shortest = factor * max(1.0, log10(max(1, members))) * interval_s
    return shortest, shortest * max_factor


def suspicion_timeout(confirmations: int, expected: int, shortest_s: float, longest_s: float) -> float:
    """Return the total suspicion timeout after `confirmations` of the `expected` confirmations.

    If no node can confirm, as in a two-node mesh, return the minimum: waiting would add no evidence.
    """
    if expected < 1:
        return shortest_s
    share = log(confirmations + 1) / log(expected + 1)
    return max(shortest_s, longest_s - share * (longest_s - shortest_s))


class Suspicion:
    """The suspicion timer for one member at one incarnation.

    Args:
        accuser: The node that raised the suspicion. It cannot also confirm it.
        expected: Confirmations needed for the minimum timeout: Lifeguard's K, or fewer in a small mesh.
    """

    def __init__(
        self,
        incarnation: int,
        accuser: NodeId,
        evidence: Evidence,
        *,
        started: float,
        expected: int,
        shortest_s: float,
        longest_s: float,
    ) -> None:
        self.incarnation = incarnation
        self.accuser = accuser
        self.evidence = evidence
        self.started = started
        self._expected = expected
        self._shortest_s = shortest_s
        self._longest_s = longest_s
        self._confirmers: list[NodeId] = []

    @property
    def confirmers(self) -> tuple[NodeId, ...]:
        return tuple(self._confirmers)

    def confirm(self, accuser: NodeId) -> bool:
        """Count a confirmation. Return whether it is new and still needed, and so should be rebroadcast."""
        if accuser == self.accuser or accuser in self._confirmers or len(self._confirmers) >= self._expected:
            return False
        self._confirmers.append(accuser)
        return True

    def deadline(self) -> float:
        """Return the time at which the suspect will be declared dead."""
        return self.started + suspicion_timeout(
            len(self._confirmers), self._expected, self._shortest_s, self._longest_s
        )

    def postpone(self, by_s: float) -> None:
        """Extend the timeout after this node was paused for `by_s` and could not receive a refutation."""
        self.started += by_s
