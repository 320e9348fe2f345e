"""Claim: a hostile SQL client gets PostgreSQL's responses, and no process of the node exceeds its memory limit.

One daemon holds a table of 500,000 rows. A client reads single rows, first alone and then alongside hostile clients
(`bench.sql_hostile`). Those update all rows, compute forever, exhaust memory, send a megabyte of SQL, never read their
results, guess passwords, or open thousands of connections. Each must get the response that PostgreSQL would give. The
test is repeated with a client that inserts into its own table. A blocked client sends no requests, so percentiles hide
stalls, and the longest wait is reported too.

Times have no target, because they depend on the kernel's scheduler. The daemon's event loop counts as blocked for its
response time minus the time it waited for a CPU.
"""

from __future__ import annotations

import http.client
import os
import re
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import psycopg

from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import mesh, scratch
from bench.processes import processes, tree
from bench.samples import NotMeasuredError, percentile
from bench.sql_hostile import ANSWERS, CROWD, NOTES, ROWS, SECONDS, TABLE, harmed
from consensus.fsm.state_transfer import CHECKPOINT_EVERY_S
from daemon.config.home import Home
from tests.e2e.cluster import Daemon

ASK_EVERY_S = 0.005
MEMORY_MIB_MAX = 1024
"""The limit that a node has by default (`sql_memory_mib`)."""

RESET_PEAK = "5"
"""See proc(5), `clear_refs`."""

HONEST = {"reads": f"SELECT v FROM {TABLE} WHERE id = %s", "writes": "INSERT INTO own (v) VALUES (%s)"}

SPARED_S = {"reads": 1.0, "writes": CHECKPOINT_EVERY_S}
"""Of each look without harm. The p99 of a second's writes is 1.7 or 3.6 ms, by whether the file is settled in it."""

Connection = psycopg.Connection[tuple[object, ...]]


@dataclass(slots=True)
class Answers:
    """The daemon's, and the longest of them in seconds: all in all, and without its wait for a processor."""

    count: int = 0
    longest: float = 0.0
    blocked: float = 0.0


@dataclass(slots=True)
class Seen:
    """How long others waited, in seconds."""

    statements: list[float] = field(default_factory=list)
    daemon: Answers = field(default_factory=Answers)


def measure(run: Run) -> None:
    with scratch() as folder:
        home = folder / "mesh" / "n1"
        home.mkdir(parents=True)
        (home / "freecloud.toml").write_text(f"[limits]\nsql_connections = {CROWD + 1}\n")
        with mesh(folder, 1) as ours:
            (node,) = ours.nodes
            url = node.run("db", "url").out.strip()
            by_tcp = f"postgresql://freecloud@{node.addresses['sql']}/freecloud"
            with psycopg.connect(url, autocommit=True) as honest:
                _fill(honest)
                for text in HONEST.values():
                    _look(honest, text, node, _after(SECONDS / 4), Seen())
                for kind in run.parts:
                    run.note(kind)
                    _measure_kind(run, kind, honest, node, url, by_tcp)


def _fill(honest: Connection) -> None:
    honest.execute("CREATE TABLE own (id bigserial PRIMARY KEY, v int)")
    honest.execute(f"CREATE TABLE {TABLE} (id int PRIMARY KEY, v int, name text)")
    honest.execute(f"CREATE TABLE {NOTES} (id bigserial PRIMARY KEY, v int)")
    for first in range(1, ROWS, ROWS // 10):
        numbers = f"generate_series({first}, {first + ROWS // 10 - 1})"
        honest.execute(f"INSERT INTO {TABLE} SELECT n, n, md5(n::text) FROM {numbers} n".encode())


def _measure_kind(run: Run, kind: str, honest: Connection, node: Daemon, url: str, by_tcp: str) -> None:
    told, answers = Counter[str](), Answers()
    _take_peak_mib(node)
    for name, text in HONEST.items():
        spared, attacked = Seen(), Seen(daemon=answers)
        for _ in range(run.count):
            _look(honest, text, node, _after(SPARED_S[name]), spared)
            with harmed(kind, url, by_tcp, told) as is_over:
                # Who guesses is made to wait for his last answer, and those quiet seconds would flatter the figure.
                _look(honest, text, node, _after(SECONDS) if kind == "guesses" else is_over, attacked)
        basis = f"of {len(attacked.statements)}, the longest {1000 * max(attacked.statements):.0f} ms"
        quiet_ms, harmed_ms = (1000 * percentile(seen.statements, 0.99) for seen in (spared, attacked))
        run.figure(Figure(f"{kind}: p99 of others' {name}", harmed_ms, "ms", basis, peer=Peer("without", quiet_ms)))
    memory_mib, basis = _take_peak_mib(node), f"of {answers.count} answers, the longest {1000 * answers.longest:.0f} ms"
    run.figure(Figure(f"{kind}: the daemon's loop blocked", 1000 * answers.blocked, "ms", basis))
    run.figure(Figure(f"{kind}: memory of a process", memory_mib, "MiB", "the highest peak", MEMORY_MIB_MAX))
    wrong = sum(told[answer] for answer in told.keys() - ANSWERS[kind])
    if kind == "crowd":  # the last one of each is refused, and nobody else
        wrong += abs(told["53300"] - run.count * len(HONEST))
    run.figure(Figure(f"{kind}: wrong answers", wrong, "", " ".join(sorted(told)), 1, counted=True))


def _after(seconds: float) -> Callable[[], bool]:
    until = time.monotonic() + seconds
    return lambda: time.monotonic() >= until


def _look(honest: Connection, text: str, node: Daemon, is_over: Callable[[], bool], seen: Seen) -> None:
    """Say this until then, and ask the daemon something every few milliseconds."""
    with _asking(node, seen.daemon):
        number = 0
        while not is_over():
            number = (number + 7919) % ROWS
            seen.statements.append(_took(partial(honest.execute, text.encode(), [number + 1], prepare=True)))


@contextmanager
def _asking(node: Daemon, answers: Answers) -> Iterator[None]:
    over = threading.Event()
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(str(Home(node.home).socket))

    def ask() -> None:
        connection.request("GET", "/v1/nothing")
        if connection.getresponse().read() == b"":
            raise NotMeasuredError("the daemon said nothing")

    def go_on() -> None:
        with Path(f"/proc/{node.pid}/schedstat").open() as counts:
            while not over.wait(ASK_EVERY_S):
                before = _ready_s(counts.fileno())
                took = _took(ask)
                answers.count += 1
                answers.longest = max(answers.longest, took)
                answers.blocked = max(answers.blocked, took - (_ready_s(counts.fileno()) - before))

    thread = threading.Thread(target=go_on)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()
        connection.close()


def _ready_s(schedstat: int) -> float:
    """How long a thread has waited for a processor so far. Source: Linux, Documentation/scheduler/sched-stats.rst."""
    return int(os.pread(schedstat, 100, 0).split()[1]) / 1e9


def _took(act: Callable[[], object]) -> float:
    began = time.monotonic()
    act()
    return time.monotonic() - began


def _take_peak_mib(node: Daemon) -> int:
    """The most that the daemon, the process with the sessions or its worker has had since the last call."""
    peaks = []
    for pid in tree(processes(), node.pid, node.home):
        with suppress(FileNotFoundError, ProcessLookupError):  # a worker ends when there is nothing to do
            peaks += re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
            Path(f"/proc/{pid}/clear_refs").write_text(RESET_PEAK)
    return max(map(int, peaks)) // 1024


CLAIM = Claim("sql_client_isolation", __doc__ or "", measure, smoke=1, full=3, parts=tuple(ANSWERS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
