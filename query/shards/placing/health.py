"""The Raft leader's view of each shard-storing server: its last report, and how long it has been silent or failing."""

from __future__ import annotations

from dataclasses import replace
from math import inf

from query.shards.messages import Poll, Report
from query.shards.placing.facts import FULL, SILENT, Candidate, Facts
from query.shards.shard_map import Holder, reported

FRESH_S = 15.0
"""An older report is no evidence of a copy."""

SILENT_S = 10.0
"""After this silence the horizon passes a node, and a half-full buffer drops a holder."""

SILENT_WHEN_FULL_S = 5.0
"""Less than writers wait for room, so that they do not fail because of a dead holder."""

DRAINED_AFTER_S = 30.0
"""`freecloud down` also drains a node, but stops it sooner than this and expects it back."""

TROUBLE_S, TROUBLE_REMEMBERED_S = 5.0, 60.0
"""A holder whose problem lasts for the first time gets no new shards until it has had none for the second."""

RESERVED_MIB = 200
"""Of a node's space, for the buffer and the logs."""

WEIGHT_CHANGE = 0.2
"""Free space varies all day, so a smaller change of capacity moves no shards."""


class Health:
    """The health of one possible shard holder, judged by its replies to the leader's polls."""

    def __init__(self) -> None:
        self.report: Report | None = None  # None after a failed poll
        self.failure = ""
        self.complete: frozenset[int] = frozenset()
        self.since = 0
        self.asking: Poll | None = None
        self.is_overdue = False  # it has been silent for too long to keep its shards
        self.weight = 0
        self._heard_at = self._absent_at = self._trouble_ended_at = -inf
        self._silent_from = self._stalled_from = self._trouble_from = self._draining_from = inf

    def asked(self, now: float, poll: Poll) -> None:
        self.asking, self._silent_from = poll, min(self._silent_from, now)

    def answered(self, now: float, report: Report | str) -> None:
        """Record the outcome of the open poll. A holder that ignores the current shard map counts as silent."""
        poll, before, self.asking = self.asking, self.report, None
        assert poll is not None, "only a poll is answered"
        self.report = None
        if isinstance(report, str):
            self.failure = report
            return
        self.since = report.since
        if report.version < poll.version and not (report.is_working or report.problem):
            self.failure = "it lags behind the Raft log"
            return
        self.report, self.complete = report, frozenset(report.complete)
        self._heard_at, self._silent_from = now, inf
        is_behind = report.version < poll.version or (bool(report.complete) and report.as_of < poll.horizon)
        is_stalled = is_behind and before and (before.version, before.as_of) == (report.version, report.as_of)
        self._stalled_from = min(self._stalled_from, now) if is_stalled and not report.problem else inf
        self._trouble_from = min(self._trouble_from, now) if report.problem else inf
        if now - self._trouble_from >= TROUBLE_S:
            self._trouble_ended_at = now

    def update(self, now: float, candidate: Candidate, facts: Facts, drop_after_s: float) -> None:
        """Apply the passage of time, and the news from gossip and the Raft log."""
        if candidate.absent_s is not None:
            self.report, self._silent_from = None, min(self._silent_from, now - candidate.absent_s)
            self._absent_at = now
        if not candidate.is_draining or (candidate.absent_s is not None and not self.is_drained(now, drop_after_s)):
            self._draining_from = inf
        elif candidate.absent_s is None:
            self._draining_from = min(self._draining_from, now)
        patience_s = drop_after_s
        if facts.fill >= FULL:
            patience_s = min(patience_s, SILENT_S if candidate.is_restarting else SILENT_WHEN_FULL_S)
        elif facts.fill >= 1 / 2 and not candidate.is_restarting:
            patience_s = min(patience_s, SILENT_S)
        if self.report is None or self.silent_s(now) >= SILENT_S:
            self.is_overdue |= self.silent_s(now) >= patience_s
        else:
            self.is_overdue = self._heard_at - self._stalled_from >= drop_after_s
        self._weigh(candidate, facts)

    def _weigh(self, candidate: Candidate, facts: Facts) -> None:
        """Start from the weight in the map, so that a new leader arrives at the same layout."""
        self.weight = self.weight or next((one.weight for one in facts.map.holders if one.id == candidate.id), 0)
        if not candidate.capacity or (self.weight and self.report is None):
            return
        weight = candidate.capacity
        if candidate.is_node:
            weight = max(1, weight - RESERVED_MIB + (self.report.used_bytes >> 20 if self.report else 0))
        if abs(weight - self.weight) > WEIGHT_CHANGE * self.weight:
            self.weight = weight

    def problem(self, now: float) -> str:
        """Return the text to record in the map, which may be that the holder does not answer."""
        if self.report is not None:
            return self.report.problem
        is_silent = min(self.silent_s(now), now - self._absent_at) >= SILENT_S
        return f"{SILENT}: {self.failure}" if self.failure and is_silent else ""

    def silent_s(self, now: float) -> float:
        return max(0.0, now - self._silent_from)

    def is_drained(self, now: float, drop_after_s: float) -> bool:
        return now - self._draining_from >= min(DRAINED_AFTER_S, drop_after_s)

    def is_troubled(self, now: float) -> bool:
        return now - self._trouble_ended_at < TROUBLE_REMEMBERED_S

    def evidence(self, now: float, holder: str, facts: Facts) -> Holder | None:
        """Return the last report as the entries carry it, if it is recent and about the current map."""
        report = self.report
        if report is None or report.version != facts.map.version or now - self._heard_at > FRESH_S:
            return None
        copies = reported(facts.map, holder, report.as_of, self.complete)
        return replace(copies, problem=report.problem, weight=self.weight)
