"""The bounded table of the clients of one published UDP port. No I/O.

A *flow* is the traffic between one port of a client and one address of the node. It is *lasting* once the client has
answered a reply. A full table evicts its oldest other flow, so a flood of requests ends no call or tunnel. Lasting
flows get only part of the table, so they cannot keep new clients out either.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Hashable

BRIEF_IDLE_S, LASTING_IDLE_S = 30.0, 180.0
LASTING_SHARE = 0.75


class Flow:
    """One entry of the table.

    Args:
        source: The address under which it counts; "" if it is exempt.
    """

    def __init__(self, key: Hashable, source: str) -> None:
        self.key, self.source = key, source
        self.used_at = 0.0
        self.is_answered = self.is_lasting = False


class FlowTable[F: Flow]:
    """Decides when flows end. The caller closes those that a method returns."""

    def __init__(self, lasting_per_source: int) -> None:
        self._lasting_per_source = lasting_per_source
        self._brief: OrderedDict[Hashable, F] = OrderedDict()  # the least recently used first
        self._lasting: OrderedDict[Hashable, F] = OrderedDict()
        self._sources: Counter[str] = Counter()  # of the lasting flows
        self._lasting_max = 0

    def __len__(self) -> int:
        return len(self._brief) + len(self._lasting)

    def get(self, key: Hashable) -> F | None:
        return self._lasting.get(key) or self._brief.get(key)

    def add(self, flow: F, now: float, capacity: int) -> list[F]:
        """Add a flow, and return those that made room for it."""
        self._lasting_max = int(capacity * LASTING_SHARE)
        evicted = []
        while len(self) >= capacity:
            is_excess = len(self._lasting) > self._lasting_max  # the capacity has shrunk
            evicted.append(next(iter((self._lasting if is_excess else self._brief).values())))
            self.remove(evicted[-1])
        flow.used_at, self._brief[flow.key] = now, flow
        return evicted

    def note_request(self, flow: F, now: float) -> None:
        if flow.is_answered and not flow.is_lasting and self._may_last(flow.source):
            flow.is_lasting, self._lasting[flow.key] = True, self._brief.pop(flow.key)
            self._sources[flow.source] += 1
        self._touch(flow, now)

    def note_reply(self, flow: F, now: float) -> None:
        flow.is_answered = True
        self._touch(flow, now)

    def remove(self, flow: F) -> None:
        del (self._lasting if flow.is_lasting else self._brief)[flow.key]
        if flow.is_lasting:
            self._sources[flow.source] -= 1
            if not self._sources[flow.source]:
                del self._sources[flow.source]

    def expire(self, now: float) -> list[F]:
        """Remove the idle flows, and return them."""
        idle = []
        for flows, idle_s in ((self._brief, BRIEF_IDLE_S), (self._lasting, LASTING_IDLE_S)):
            while flows and now - (oldest := next(iter(flows.values()))).used_at >= idle_s:
                self.remove(oldest)
                idle.append(oldest)
        return idle

    def flows(self) -> list[F]:
        return [*self._brief.values(), *self._lasting.values()]

    def _may_last(self, source: str) -> bool:
        is_greedy = bool(source) and self._sources[source] >= self._lasting_per_source
        return len(self._lasting) < self._lasting_max and not is_greedy

    def _touch(self, flow: F, now: float) -> None:
        flow.used_at = now
        (self._lasting if flow.is_lasting else self._brief).move_to_end(flow.key)
