"""The counters behind the metrics: requests, SQL statements, and the CPU and memory of runs."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from daemon.monitoring.metrics.collector import CpuMeter
from query.channel.lease import Lease, new_page
from query.channel.statement_counts import ROLES_MAX, StatementCounts
from scheduler.ingress.request_log import End, RequestLog, RequestRecord
from scheduler.ingress.traffic import NO_TARGET, TARGETS_MAX, Traffic
from scheduler.runtimes.procfs import start_time_of
from scheduler.runtimes.runtime import RunFacts
from scheduler.runtimes.usage import read_usage

RUN = RunFacts("first", os.getpid(), start_time_of(os.getpid()), 0, 0, 0, started_ms=2_000, boot_id="", exit=None)


def test_every_way_that_a_request_ends_has_a_status_class() -> None:
    accounts = RequestLog()
    ends = [(200, End.SERVED), (101, End.UPGRADED), (0, End.CLIENT_GONE), (0, End.CUT), (999, End.SERVED)]
    for status, end in ends:
        accounts.end(RequestRecord(0, "web", "GET", "web-1", None, status, 0, 1, 0, 0.001, end))
    accounts.end(RequestRecord(0, "chosen-by-client", "GET", "", None, 404, 0, 0, 0, 99.0, End.NO_APP))
    counts = accounts.traffic.counts()
    assert {key: each.classes for key, each in counts.items()} == {
        ("web", "web-1"): [1, 1, 0, 1, 2],
        NO_TARGET: [0, 0, 0, 1, 0],
    }
    assert counts["web", "web-1"].buckets[2] == sum(counts["web", "web-1"].buckets) == 4
    assert counts[NO_TARGET].buckets[-1] == 1


def test_the_number_of_replicas_is_bounded_and_removed_ones_go_once_they_are_quiet() -> None:
    traffic = Traffic()
    for number in range(TARGETS_MAX + 5):
        traffic.add("web", f"web-{number}", 200, 0.1)
    assert (len(traffic.counts()), traffic.counts()[NO_TARGET].classes[1]) == (TARGETS_MAX + 1, 5)
    traffic.prune(lambda app, replica: replica == "web-0")
    traffic.add("web", "web-1", 200, 0.1)
    traffic.prune(lambda app, replica: replica == "web-0")
    assert list(traffic.counts()) == [NO_TARGET, ("web", "web-0"), ("web", "web-1")]


def test_statements_are_shared_by_role_beside_the_lease() -> None:
    page = new_page()
    lease, process, daemon = Lease(page), StatementCounts(page), StatementCounts(page)
    os.close(page)
    lease.give(1e9, lambda: 0.0)
    for role in ("app_web", "é" * 31, "app_web", "x" * 65):
        process.counter(role)[0] += 1
    assert daemon.take() == {"app_web": 2, "é" * 31: 1, "": 1}
    assert daemon.take() == {}
    for number in range(ROLES_MAX):
        process.counter(f"role{number}")[0] += 1
    taken = daemon.take()
    assert (taken.total(), taken[""]) == (ROLES_MAX, 2)
    assert lease.left_s() > 1e8


def test_cpu_time_continues_across_restarts_and_starts_at_zero_for_an_adopted_run() -> None:
    meter = CpuMeter(started_ms=1_000)
    assert [meter.add("new", RUN, cpu_s) for cpu_s in (2, 5, 4, 6)] == [2, 5, 5, 7]
    assert meter.add("new", replace(RUN, run_id="second"), 1) == 8
    assert [meter.add("adopted", replace(RUN, started_ms=0), cpu_s) for cpu_s in (900, 901)] == [0, 1]
    assert meter.totals(["adopted", "unknown"]) == {"adopted": 1}


def test_usage_is_read_from_files_in_the_format_of_cgroup_v2(tmp_path: Path) -> None:
    (tmp_path / "cpu.stat").write_text("usage_usec 2500000\nuser_usec 2000000\n")
    (tmp_path / "memory.stat").write_text("anon 4096\nfile 999999\nshmem 1024\n")
    assert read_usage(replace(RUN, cgroups=(str(tmp_path),))) == (2.5, 5120)
    assert read_usage(replace(RUN, cgroups=(str(tmp_path),), shim_start=1)) is None


def test_usage_is_read_from_proc_without_control_groups() -> None:
    app = "import time; held = b'x' * (30 << 20)\nwhile time.process_time() < 0.1: pass\nprint(flush=True); input()"
    shim = ["sh", "-c", '"$0" -c "$1"; true', sys.executable, app]
    with subprocess.Popen(shim, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        used = read_usage(replace(RUN, shim_pid=process.pid, shim_start=start_time_of(process.pid)))
        process.communicate(b"\n")
    assert used is not None
    assert used[0] >= 0.08
    assert 30 << 20 < used[1] < 60 << 20
