"""Watches a trusted node's free memory, and applies the rules of `scheduler.runtimes.memory_shortage` to its runs."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

import trio

from scheduler.runtimes.cgroups import set_memory_limit
from scheduler.runtimes.memory_shortage import RunMemory, available_bytes, ceiling, reserve_bytes, victim
from scheduler.runtimes.process import ProcessRun, ProcessRuntime
from scheduler.runtimes.runtime import RunFacts
from scheduler.runtimes.usage import read_usage

FILL_BYTES_PER_S = 1 << 30
LOOK_S_MIN, LOOK_S_MAX = 0.1, 5.0
"""The guard looks again before a program that allocates this fast could use up the free memory."""

CEILINGS_EVERY_S = 30.0
SETTLE_S = 1.0
"""The time for a killed run to give its memory back, before another is killed."""


async def guard_memory(runtime: ProcessRuntime) -> None:
    """Run forever. An idle node without runs is never woken."""
    measured_at, available_then = -inf, 0
    while True:
        if not (runs := runtime.runs()):
            await runtime.run_added.wait()
            continue
        pool = runtime.groups.pool()
        available, reserve, now = available_bytes(pool), reserve_bytes(pool), trio.current_time()
        has_ceilings = pool.memory_group is not None and any(run.facts.is_unlimited for run in runs)
        if available < reserve // 2:
            await _kill_largest(runs)
            await trio.sleep(SETTLE_S)
            continue
        if has_ceilings and (abs(available - available_then) > reserve // 4 or now - measured_at >= CEILINGS_EVERY_S):
            measured_at, available_then = now, available
            await trio.to_thread.run_sync(_set_ceilings, [run.facts for run in runs], runtime)
        await trio.sleep(min(max((available - reserve // 2) / FILL_BYTES_PER_S, LOOK_S_MIN), LOOK_S_MAX))


async def _kill_largest(runs: Sequence[ProcessRun]) -> None:
    measured = await trio.to_thread.run_sync(_measure, [run.facts for run in runs])
    if (place := victim(measured)) is not None:
        await runs[place].free_memory()


def _measure(runs: Sequence[RunFacts]) -> list[RunMemory]:
    return [RunMemory((read_usage(run) or (0.0, 0))[1], run.memory_reserved_bytes) for run in runs]


def _set_ceilings(runs: Sequence[RunFacts], runtime: ProcessRuntime) -> None:
    """Read the use before the free memory, so that a run that grows meanwhile gets too little room and not too much."""
    measured, pool = _measure(runs), runtime.groups.pool()
    spare_bytes = available_bytes(pool) - reserve_bytes(pool)
    for run, memory in zip(runs, measured, strict=True):
        if run.is_unlimited:
            set_memory_limit(run.cgroups, ceiling(memory, measured, spare_bytes))
