"""Gathers an app's last log lines, listening ports and CPU time, to diagnose why it fails.

Every function blocks, and runs in a worker thread.
"""

from __future__ import annotations

import os
from pathlib import Path

from scheduler.agent.diagnosis import INSTALL_FILES, Cause, explain_exit, explain_no_connection, explain_worker_crashes
from scheduler.runtimes.listening import listening_addresses
from scheduler.runtimes.logs import RUN_STARTED, LogRecord, read_tail
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.runtime import RunExit
from scheduler.runtimes.shim_memory import descendants

LOG_LINES_MAX, LOG_BYTES_MAX = 300, 64 * 1024
CRASH_LINES_MAX, CRASH_BYTES_MAX = 3000, 384 * 1024
"""Enough for the tracebacks of several rounds of workers."""

OUTPUT_LINES = 10
WAITING_SHARE = 0.1


def diagnose_exit(
    plan: ReplicaPlan, ended: RunExit, log: Path, work: Path, was_healthy: bool, could_follow: bool = False
) -> Cause:
    """Explain the end of a run from its last log lines and the files of its source."""
    files = [name for name in INSTALL_FILES if plan.container is None and os.path.lexists(work / name)]
    return explain_exit(plan, ended, _last_run(log), files, was_healthy=was_healthy, could_follow=could_follow)


def diagnose_workers(log: Path) -> Cause | None:
    """Find out from its log whether the workers of a run that is still starting keep crashing."""
    return explain_worker_crashes(_last_run(log, CRASH_LINES_MAX, CRASH_BYTES_MAX))


def _last_run(log: Path, lines_max: int = LOG_LINES_MAX, bytes_max: int = LOG_BYTES_MAX) -> list[LogRecord]:
    records, _ = read_tail(log, lines_max, bytes_max)
    starts = [at for at, each in enumerate(records) if each.stream == "freecloud" and each.text.startswith(RUN_STARTED)]
    return records[max(starts, default=0) :]


def diagnose_no_connection(shim_pid: int, owner: int | None, port: int, could_follow: bool = False) -> Cause | None:
    """Explain why the processes under this shim refuse connections to their port."""
    return explain_no_connection(port, listening_addresses(shim_pid, owner), could_follow)


def last_output_ms(log: Path) -> int:
    """Return the time of the app's last line of output, or 0."""
    records, _ = read_tail(log, OUTPUT_LINES, LOG_BYTES_MAX)
    return max((each.at_ms for each in records if each.stream != "freecloud"), default=0)


def cpu_seconds(shim_pid: int) -> float:
    """Return the CPU time of the processes under this shim, including that of children that they have reaped.

    A share of their time in the run queue is added, so that a busy app on an overloaded node does not look idle.
    """
    ticks = waited_ns = 0
    for pid in descendants(shim_pid):
        fields = read_file(f"/proc/{pid}/stat").rpartition(b")")[2].split()
        ticks += sum(int(field) for field in fields[11:15])  # utime, stime, cutime, cstime; see proc_pid_stat(5)
        waited_ns += sum(int(field) for field in read_file(f"/proc/{pid}/schedstat").split()[1:2])
    return ticks / os.sysconf("SC_CLK_TCK") + WAITING_SHARE * waited_ns / 1e9
