"""The state machine that chooses the number of replicas of one app.

Each signal recommends its average total divided by its target, and the highest recommendation wins. The app grows at
once, and shrinks to the highest recommendation of the last `cooldown`. While the load is not fully known, the present
number counts as a recommendation, so missing data never removes a replica.

Source: Kubernetes' HorizontalPodAutoscaler (tolerance, stabilization window) and Knative's panic window.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil, inf

from consensus.ledger.features.autoscale import Autoscale
from consensus.ledger.records import ReleaseState
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.autoscaling.facts import AppFacts
from scheduler.autoscaling.signals import (
    AppLoad,
    Average,
    Reading,
    RecentMaximum,
    Signal,
    describe,
    recommend,
    show_cooldown,
    timing_of,
)

REPORT_VALID_S = 6.0
"""A node's latest report counts for this long. After that, the node is silent."""

BURST_FACTOR = 2


@dataclass(frozen=True, slots=True)
class Status:
    """The autoscaler's latest load averages and explanatory notes for one app, shown by `freecloud apps why`."""

    readings: tuple[Reading, ...] = ()
    notes: tuple[str, ...] = ()  # why the number is not the recommended one


class AppScaler:
    """Chooses the number of replicas of one app from its reported load. Its state lasts for one Raft term."""

    def __init__(self) -> None:
        self.status = Status()
        self._reports: dict[NodeId, tuple[float, AppLoad]] = {}
        self._averages = {signal: Average() for signal in Signal}
        self._highest = RecentMaximum()
        self._before: AppFacts | None = None
        self._started_at = self._changed_at = self._needed_at = self._burst_until = -inf

    def report(self, now: float, node: NodeId, load: AppLoad) -> None:
        """Take a node's report."""
        self._reports[node] = now, load
        if load.is_active:
            self._needed_at = now

    def evaluate(self, now: float, facts: AppFacts) -> Autoscale | None:
        """Sample the signals and return the change to propose, if any. Call it once per report interval."""
        self._reports = {node: each for node, each in self._reports.items() if now - each[0] < REPORT_VALID_S}
        self._notice_changes(now, facts)
        measured = self._sample(now, facts)
        readings = tuple(self._read(now, facts, signal, target) for signal, target in _targets(facts).items())
        replicas, text = self._decide(now, facts, readings)
        is_change = replicas != facts.app.replicas
        notes = ("" if is_change else text, _describe_unmeasured(facts, measured))
        self.status = Status(readings if facts.app.replicas else (), tuple(note for note in notes if note))
        return Autoscale(facts.app.name, facts.app.current, facts.app.replicas, replicas, text) if is_change else None

    def _notice_changes(self, now: float, facts: AppFacts) -> None:
        """Start a cooldown on taking over, on a new release, and when the app grew or woke."""
        before, self._before = self._before, facts
        if before is None:
            self._started_at = now
        is_new = before is None or (before.app.current, before.app.state) != (facts.app.current, facts.app.state)
        if is_new or facts.app.state is ReleaseState.ROLLING:
            self._hold(now, facts)
        if is_new or facts.app.state is ReleaseState.ROLLING or facts.app.replicas == 0:
            self._averages[Signal.CPU].clear()
            self._averages[Signal.MEMORY].clear()
        if before is not None and before.last_change != facts.last_change:
            self._changed_at = now
            self._averages[Signal.MEMORY].clear()  # its total depends on the number of replicas
            if facts.last_change is not None and facts.last_change.after > facts.last_change.before:
                self._hold(now, facts)

    def _hold(self, now: float, facts: AppFacts) -> None:
        """Keep at least the present number of replicas for one cooldown."""
        self._highest.add(now, facts.app.replicas, facts.settings.cooldown_s)
        self._needed_at = now

    def _sample(self, now: float, facts: AppFacts) -> int:
        """Add a sample of each signal, and return the number of replicas whose usage is known.

        A healthy replica without measurements, such as one on an untrusted node, counts as the mean of the others.
        """
        timing, loads = timing_of(facts.settings), [load for _, load in self._reports.values()]
        if facts.is_starting or any(load.is_active for load in loads):
            self._needed_at = now
        usage = [each for load in loads for each in load.usage if each.replica_id in facts.healthy]
        totals: dict[Signal, float] = {}
        if loads or now - self._started_at > timing.report_s:  # until then, the first reports may be on their way
            totals[Signal.REQUESTS] = sum(load.requests for load in loads)
        if usage:
            factor = 100 * len(facts.healthy) / len(usage)
            totals[Signal.CPU] = factor * sum(each.cpu_cores for each in usage) / facts.resources.cpu
            totals[Signal.MEMORY] = factor * sum(each.memory_bytes for each in usage) / facts.resources.memory_bytes
        for signal, average in self._averages.items():
            average.add(now, totals.get(signal), timing.window_s)
        return len(usage)

    def _read(self, now: float, facts: AppFacts, signal: Signal, target: float) -> Reading:
        timing, replicas, average = timing_of(facts.settings), facts.app.replicas, self._averages[signal]
        total = average.mean(now, timing.window_s)
        if total is None:
            return Reading(signal, None, target, None)
        is_ready = average.covers(now, timing.window_s if signal is Signal.MEMORY else timing.burst_s)
        if signal is Signal.REQUESTS and is_ready:
            recent = average.mean(now, timing.burst_s) or 0.0
            if recent >= BURST_FACTOR * target * max(replicas, 1):
                self._burst_until = now + timing.window_s
            if now < self._burst_until:  # the long average lags behind a step for a whole window
                total = max(total, recent)
        recommended = recommend(total / target, replicas)
        if not is_ready:
            recommended = min(recommended, replicas)
        elif signal is Signal.MEMORY:  # more replicas seldom lower the memory of each, so it adds one per window
            recommended = min(recommended, replicas + 1)
        return Reading(signal, total / max(replicas, 1), target, recommended)

    def _decide(self, now: float, facts: AppFacts, readings: Sequence[Reading]) -> tuple[int, str]:
        """Return the number of replicas, with the reason for changing or keeping it."""
        settings, replicas, cooldown = facts.settings, facts.app.replicas, show_cooldown(facts.settings)
        if facts.allowed != replicas:
            return facts.allowed, f"release {facts.app.current} {_describe_bound(replicas, facts.allowed)}"
        if facts.for_rollout < replicas:
            return facts.for_rollout, f"the mesh is full, and the rollout of release {facts.app.current} needs room"
        if facts.app.state is ReleaseState.ROLLING:
            return replicas, "autoscaling is paused during the rollout"
        if replicas == 0:
            return 0, "the app is idle; the next request starts a replica"
        silent = facts.unreachable | {name for node, name in facts.reporters.items() if node not in self._reports}
        if silent:
            self._hold(now, facts)
        if settings.min == 0 and now - self._needed_at >= settings.cooldown_s:
            lowest = 0 if facts.app.state is ReleaseState.STABLE else 1
            return self._shrink(now, facts, lowest, f"no requests for {cooldown}")
        known = [each for each in readings if each.replicas is not None]
        if not known:
            self._highest.add(now, replicas, settings.cooldown_s)
            return replicas, "keeping the number of replicas until there are measurements"
        leading = max(known, key=lambda each: (each.replicas, (each.value or 0.0) / each.target))
        recommended = settings.clamp(max(leading.replicas or 0, 1))
        if recommended > replicas and facts.placed < replicas:
            self._highest.add(now, replicas, settings.cooldown_s)
            return replicas, f"not scaling up while only {facts.placed} of {replicas} replicas are placed"
        highest = self._highest.add(now, recommended, settings.cooldown_s)
        if recommended > replicas:
            return recommended, describe(leading)
        if highest < replicas:
            return self._shrink(now, facts, highest, f"lower load for {cooldown}; now {describe(leading)}")
        if recommended == replicas:
            return replicas, "at `autoscale.max`; the load needs more" if (leading.replicas or 0) > replicas else ""
        if silent:
            return replicas, f"not scaling down while there is no report from {', '.join(sorted(silent)[:3])}"
        return replicas, f"scaling down once the load has stayed low for {cooldown}"

    def _shrink(self, now: float, facts: AppFacts, lowest: int, reason: str) -> tuple[int, str]:
        """Remove at most half of the replicas, or the last one."""
        replicas = facts.app.replicas
        if now - self._changed_at < timing_of(facts.settings).shrink_s:
            return replicas, "scaling down in steps of at most half"
        after = max(lowest, ceil(replicas / 2) if replicas > 1 else 0)
        return after, reason if after != replicas else "keeping one replica until the release is stable"


def _describe_bound(replicas: int, allowed: int) -> str:
    """Name the bound that moves a number of replicas to `allowed`."""
    return f"{'needs at least' if allowed > replicas else 'allows at most'} {allowed} replica{'s' * (allowed != 1)}"


def _targets(facts: AppFacts) -> Mapping[Signal, float]:
    settings = facts.settings
    targets = {
        Signal.REQUESTS: settings.requests,
        Signal.CPU: settings.cpu_percent,
        Signal.MEMORY: settings.memory_percent,
    }
    return {signal: target for signal, target in targets.items() if target}


def _describe_unmeasured(facts: AppFacts, measured: int) -> str:
    if not facts.untrusted or not (facts.settings.cpu_percent or facts.settings.memory_percent):
        return ""
    effect = "their replicas count as the mean of the others" if measured else "those targets have no effect"
    return f"untrusted nodes report no CPU or memory use, so {effect}"
