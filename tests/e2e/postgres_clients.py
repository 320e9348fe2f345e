"""Signals for the processes of a managed PostgreSQL member, and clients that interrupt and retry their commits."""

# ruff: noqa: S608

from __future__ import annotations

import os
import random
import select
import signal
import time
from collections.abc import Collection, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count
from pathlib import Path
from threading import Event

import psycopg

from daemon.config.home import Home
from tests.e2e.cluster import Daemon
from tests.e2e.managed_postgres import connect

INTERRUPTIONS = ("cancel request", "timeout in a block", "pg_cancel_backend", "pg_terminate_backend", "leave")
EXPECTED_ERRORS = ("08", "53", "57")
"""The SQLSTATE classes of a lost connection, too many connections, and a cancelled or terminated session."""

Rows = list[tuple[str, ...]]


def processes_of(node: Daemon, program: str = "postgres") -> dict[int, str]:
    """Return the pid and title of each process of a node's member, or of one of PostgreSQL's tools there."""
    found, root = {}, Home(node.home).postgres
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited
            if (folder / "cwd").readlink().is_relative_to(root):
                title = (folder / "cmdline").read_bytes().partition(b"\0")[0].decode()
                if title.startswith(f"{program}: ") or title.endswith(f"/bin/{program}"):
                    found[int(folder.name)] = title
    return found


def postmaster_of(node: Daemon) -> list[int]:
    return [pid for pid, title in processes_of(node).items() if title.endswith("/bin/postgres")]


def superuser_on(node: Daemon, database: str) -> psycopg.Connection:
    """Log in to a node's member directly, with the password that its process was given."""
    (server,) = postmaster_of(node)
    found = dict(each.partition("=")[::2] for each in Path(f"/proc/{server}/environ").read_text().split("\0"))
    login = {"host": "127.0.0.1", "port": found["PORT"], "user": "postgres", "password": found["PGPASSWORD"]}
    return psycopg.connect(**login, dbname=database, autocommit=True)


def send_signal(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


@contextmanager
def frozen(*nodes: Daemon) -> Iterator[None]:
    """Stop these nodes' PostgreSQL processes with SIGSTOP for the block."""
    pids = []
    try:
        for node in nodes:
            pids += postmaster_of(node)
            send_signal(pids, signal.SIGSTOP)  # first, so that it starts no further process
            pids += processes_of(node)
            send_signal(pids, signal.SIGSTOP)
        yield
    finally:
        send_signal(pids, signal.SIGCONT)


class Session:
    """A connection whose statements are sent without waiting for their answers."""

    def __init__(self, node: Daemon, database: str = "first", **options) -> None:
        self.connection = connect(node, database, **options)
        self.pid = self.connection.info.backend_pid
        self._rows: Rows = []
        self._error: psycopg.Error | None = None

    def send(self, statement: str) -> None:
        self._rows, self._error = [], None
        self.connection.pgconn.send_query(statement.encode())

    def answer(self, timeout_s: float) -> Rows | None:
        """Return the rows of the statement that was sent, or None if it has not finished. Raises psycopg.Error."""
        link, end = self.connection.pgconn, time.monotonic() + timeout_s
        while True:
            while link.is_busy():
                poll = select.poll()
                poll.register(link.socket, select.POLLIN)
                if not poll.poll(max(0, end - time.monotonic()) * 1000):
                    return None
                link.consume_input()
            if (result := link.get_result()) is None:
                if self._error is not None:
                    raise self._error
                return self._rows
            if result.status == psycopg.pq.ExecStatus.FATAL_ERROR:
                self._error = self._error or psycopg.errors.error_from_result(result)
            columns = range(result.nfields)
            self._rows += [tuple(result.get_value(row, at).decode() for at in columns) for row in range(result.ntuples)]

    def commit(self, insert: str, interruption: str, timeout_ms: int = 100) -> None:
        """Send a statement that commits, in the form that this interruption needs."""
        if interruption == "timeout in a block":  # the timeout is switched off before an ordinary commit
            self.send(f"SET statement_timeout = {timeout_ms}")
            if self.answer(timeout_ms / 100) is None:
                raise psycopg.OperationalError("the server does not answer")
            insert = f"DO $$ BEGIN {insert}; COMMIT; END $$"
        self.send(insert)

    def interrupt(self, interruption: str, sibling: Session, timeout_s: float = 0.5) -> None:
        """Interrupt the running statement. The sibling may be left waiting for an answer."""
        if interruption == "cancel request":
            with suppress(psycopg.errors.CancellationTimeout):  # the request may still arrive
                self.connection.cancel_safe(timeout=timeout_s)
        elif interruption == "leave":
            self.close()
        elif interruption.startswith("pg_"):
            sibling.send(f"SELECT {interruption}({self.pid})")

    def close(self) -> None:
        self.connection.close()


class Writers:
    """Clients that insert numbered rows, interrupt the commits that take long, and retry until they get an answer.

    A row counts as acknowledged if its commit or a retry succeeded, or if any client has read it. Each attempt writes
    a token of its own, so that a retry cannot hide the loss of a row that was read.
    """

    def __init__(self, seed: int) -> None:
        self._seed, self._numbers = seed, count(1)
        self._stop, self._pool = Event(), ThreadPoolExecutor(16)
        self._running: list[Future] = []
        self.acknowledged: set[tuple[str, ...]] = set()  # each is (id,) or (id, token)
        self._committed_at: dict[str, float] = {}  # when each node's latest successful first attempt began

    def add(self, node: Daemon) -> None:
        if not self._running:
            with connect(node) as connection:
                connection.execute("CREATE TABLE rows (id bigint PRIMARY KEY, token bigint, place bigserial UNIQUE)")
        for _ in range(2):
            rng = random.Random(f"{self._seed} {len(self._running)}")
            self._running.append(self._pool.submit(self._write, node, rng))

    def committing(self, nodes: Collection[Daemon], since: float) -> list[bool]:
        """Check for each node whether a row has been committed through it since this moment."""
        for each in self._running:
            if each.done():
                raise RuntimeError("a client failed") from each.exception()
        return [self._committed_at.get(node.name, 0) > since for node in nodes]

    def lost(self, node: Daemon) -> set[tuple[str, ...]]:
        """Return the acknowledged rows that the server does not have."""
        acknowledged = self.acknowledged.copy()
        with connect(node) as connection:
            rows = connection.execute("SELECT id::text, token::text FROM rows").fetchall()
        return acknowledged - set(rows) - {row[:1] for row in rows}

    def close(self) -> None:
        self._stop.set()
        self._pool.shutdown()

    def _write(self, node: Daemon, rng: random.Random) -> None:
        row = next(self._numbers)
        while not self._stop.wait(0.1):
            try:
                with ExitStack() as stack:
                    options = f"-c client_min_messages={rng.choice(['notice', 'error'])}"
                    sessions = [
                        stack.enter_context(closing(Session(node, connect_timeout=10, options=options)))
                        for _ in range(3)
                    ]
                    is_usable = True
                    while is_usable and not self._stop.wait(rng.uniform(0, 0.1)):
                        is_usable = self._insert(node, row, rng, *sessions)
                        if (str(row),) in self.acknowledged:
                            row = next(self._numbers)
            except psycopg.Error as error:
                if error.sqlstate and not error.sqlstate.startswith(EXPECTED_ERRORS):
                    raise
                if (str(row),) in self.acknowledged:
                    row = next(self._numbers)

    def _insert(self, node: Daemon, row: int, rng: random.Random, own: Session, other: Session, spy: Session) -> bool:
        """Try to commit a row. Return whether the sessions can be used again."""

        def insert() -> str:
            return f"INSERT INTO rows VALUES ({row}, {next(self._numbers)}) ON CONFLICT (id) DO NOTHING"

        began, interruption = time.monotonic(), rng.choice(INTERRUPTIONS)
        own.commit(insert() + " RETURNING id, token" * (interruption != "timeout in a block"), interruption, 250)
        if (rows := own.answer(0.25)) is not None:
            self.acknowledged.update([(str(row),), *rows])
            self._committed_at[node.name] = began
            return True
        own.interrupt(interruption, spy)
        other.send(insert() + " RETURNING id, token")
        waiting = [other] if interruption == "leave" else [other, own]
        if not interruption.startswith("pg_"):
            self._stop.wait(0.1)
            spy.send("SELECT id, token FROM rows ORDER BY place DESC LIMIT 20")
            waiting.append(spy)
        while waiting and time.monotonic() < began + 3 and not self._stop.is_set():
            for session in list(waiting):
                try:
                    if (rows := session.answer(0.05)) is None:
                        continue
                    self.acknowledged.update(rows if session is spy else [(str(row),), *rows])
                except psycopg.Error as error:
                    if error.sqlstate and not error.sqlstate.startswith(EXPECTED_ERRORS):
                        raise
                waiting.remove(session)
        return False
