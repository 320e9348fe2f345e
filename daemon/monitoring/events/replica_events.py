"""Turns out-of-memory kills into events. They are read from gossip, so every node lists those of the whole mesh."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from math import inf

from daemon.local.events import Event
from gossip.record import NodeRecord
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.agent.diagnosis import OUT_OF_MEMORY
from scheduler.agent.start_record import problem_of
from scheduler.runtimes.runtime import SHORTAGE_MESSAGE

KIND = "replica.out-of-memory"
WARN_MS = 600_000


class MemoryKills:
    """Finds the out-of-memory kills that are new since the previous set of gossip records. No I/O."""

    def __init__(self) -> None:
        self._last: dict[int, tuple[int, str]] = {}  # restarts and text, by the replica's assignment index

    def observe(self, records: Iterable[NodeRecord]) -> list[str]:
        """Return the text of an event for each new kill."""
        before, self._last, found = self._last, {}, []
        for record in records:
            for report in record.replicas:
                key = report.assignment_index
                if key in before:
                    self._last[key] = before[key]
                if OUT_OF_MEMORY in report.detail:
                    self._last[key] = (report.restarts, problem_of(report))
                    if self._last[key] != before.get(key):
                        found.append(f"{report.replica_id} on {record.name}: {problem_of(report)}")
        return found


async def watch_replicas(
    members: Callable[[], Mapping[NodeId, MemberView]],
    wait: Callable[[float], Awaitable[None]],
    note: Callable[[str, str], None],
) -> None:
    """Add an event for each kill, forever. `wait` returns when gossip has changed."""
    kills = MemoryKills()
    while True:
        for text in kills.observe(view.record for view in members().values() if view.record is not None):
            note(KIND, text)
        await wait(inf)


def shortage_warnings(events: Iterable[Event], now_ms: int) -> list[str]:
    """Name the replicas that were killed in the last ten minutes because their machine ran short of memory."""
    recent = (each.text for each in events if each.kind == KIND and now_ms - each.at_ms < WARN_MS)
    return list(dict.fromkeys(text for text in recent if SHORTAGE_MESSAGE in text))
