"""Three local nodes of conda-forge's CockroachDB for comparison, on loopback, without TLS and without any reporting."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any

import psycopg

from bench.etcd import free_port
from bench.samples import NotMeasuredError

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests"
COCKROACH = CACHE / "cockroach" / "bin" / "cockroach"

QUIET = {"COCKROACH_SKIP_ENABLING_DIAGNOSTIC_REPORTING": "true", "COCKROACH_CRASH_REPORTS": ""}
"""The first leaves `diagnostics.reporting.enabled` off in a new cluster, which also governs update checks. The second
removes the address for crash reports."""

NODES = 3
READY_S = 180
CALL_S = 30
POLL_S = 0.25

FEWEST_REPLICAS = "SELECT min(array_length(replicas, 1)) FROM crdb_internal.ranges_no_leases"


def missing_cockroach() -> str:
    """Return why there is no CockroachDB to compare with, or "" if there is one."""
    return "" if COCKROACH.exists() else "CockroachDB is not installed (tests/system-packages.sh nightly)"


@dataclass(slots=True)
class CockroachCluster:
    """A cluster whose ranges all have three replicas on disk. Leaving the `with` block kills its nodes.

    Args:
        folder: A new folder for the stores and logs.

    Attributes:
        urls: The connection URL of each node, for libpq.
        version: Such as "19.2.7".
    """

    folder: Path
    urls: list[str] = field(default_factory=list, init=False)
    version: str = field(default="", init=False)
    _processes: list[subprocess.Popen[bytes]] = field(default_factory=list, init=False)
    _running: ExitStack = field(default_factory=ExitStack, init=False)

    def __enter__(self) -> CockroachCluster:
        if why := missing_cockroach():
            raise NotMeasuredError(why)
        self.folder.mkdir()
        addresses: set[str] = set()
        while len(addresses) < NODES:
            addresses.add(f"127.0.0.1:{free_port()}")
        with ExitStack() as running:
            for address in addresses:
                self._start(address, ",".join(addresses), running)
            self._wait("initialize its cluster", partial(self._initialize, min(addresses)))
            for url in self.urls:
                self._wait("accept connections", partial(_value, url, "SELECT true"))
                if _value(url, "SHOW CLUSTER SETTING diagnostics.reporting.enabled"):
                    raise NotMeasuredError("CockroachDB has turned its diagnostics reporting on")
            self._wait("replicate its ranges", lambda: _value(self.urls[0], FEWEST_REPLICAS) >= NODES)
            self.version = _value(self.urls[0], "SELECT version()").split()[2].removeprefix("v")
            self._running = running.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._running.close()

    @property
    def pids(self) -> list[int]:
        """The process of each node, in the order of `urls`."""
        return [each.pid for each in self._processes]

    def _start(self, address: str, peers: str, running: ExitStack) -> None:
        name = f"node{len(self._processes)}"
        flags = f"--store={name}", f"--listen-addr={address}", "--http-addr=127.0.0.1:0", f"--join={peers}"
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                [COCKROACH, "start", "--insecure", *flags],
                env=QUIET,
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        running.callback(process.wait, CALL_S)
        running.callback(process.kill)
        self._processes.append(process)
        self.urls.append(f"postgresql://root@{address}/defaultdb?sslmode=disable")

    def _initialize(self, address: str) -> bool:
        command = [str(COCKROACH), "init", "--insecure", f"--host={address}"]
        done = subprocess.run(command, env=QUIET, cwd=self.folder, capture_output=True, text=True, timeout=CALL_S)
        if done.returncode and "already been initialized" not in done.stderr:
            raise subprocess.SubprocessError(done.stderr.strip()[-300:])
        return True

    def _wait(self, what: str, is_done: Callable[[], object]) -> None:
        deadline, cause = time.monotonic() + READY_S, ""
        while time.monotonic() < deadline:
            for number, process in enumerate(self._processes):
                if process.poll() is not None:
                    log = (self.folder / f"node{number}.log").read_text()
                    raise NotMeasuredError(f"a CockroachDB node has exited: {log.strip()[-300:]}")
            try:
                if is_done():
                    return
            except (psycopg.Error, subprocess.SubprocessError) as error:
                cause = f": {error}"
            time.sleep(POLL_S)
        raise NotMeasuredError(f"CockroachDB did not {what} within {READY_S} s{cause}")


def _value(url: str, query: str) -> Any:
    with psycopg.connect(url, autocommit=True, connect_timeout=CALL_S) as connection:
        connection.execute(f"SET statement_timeout = '{CALL_S}s'".encode())
        return connection.execute(query.encode()).fetchall()[0][0]
