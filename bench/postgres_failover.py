"""The part `failover` of `bench.sql_postgres`: how long commits pause when a node restarts or goes silent.

One client inserts a row every 50 ms and reconnects after an error, from before the fault until the node is a replica
again. Each case runs once.
"""

from __future__ import annotations

import select
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import product
from threading import Event

import psycopg
from psycopg.conninfo import make_conninfo

from bench.harness import Figure, Run
from bench.meshes import LIMIT_S, moment, pid_of, resume, scratch, unmeasured
from bench.processes import processes, tree
from bench.samples import NotMeasuredError
from tests.e2e.cluster import TASK_FAILURES, Cluster, Daemon
from tests.e2e.managed_postgres import connect, postgres_cluster, wait_for_copies
from tests.e2e.postgres_clients import send_signal

RESTART, SILENCE = "restart", "silence"
TARGETS_S = {RESTART: 3.0, SILENCE: 6.0}

PRIMARY, REPLICA = "the primary's node", "a replica's node"
VICTIMS = ((PRIMARY, False), (PRIMARY, True), (REPLICA, True))
"""The role of the mesh's node that fails, and whether it is the Raft leader."""

INTERVAL_S = 0.05
MARGIN_S = 3.0
"""The client runs for this long before the fault, and after the node is a replica again."""
AWAY_S = 10.0
RESUME_LIMIT_S = 120.0
SWITCHOVERS_MAX = 3

TABLE = "CREATE TABLE commits (at timestamptz)"
INSERT = b"INSERT INTO commits VALUES (now())"


@dataclass(slots=True)
class Client:
    """A client that commits again and again. It abandons a connection whose answer takes `timeout_s`."""

    conninfo: str
    timeout_s: float
    pause_s: float = 0.0  # the longest time between two commits
    errors: int = 0
    last_error: str = ""
    committed_at: float = 0.0
    sent_at: float = 0.0  # when the latest successful statement was sent

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = Event()
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self._write, stop)
            try:
                self.wait_for_commit()
                yield
                self.wait_for_commit()  # so that a pause which has begun is counted
            finally:
                stop.set()
                writing.result()

    def wait_for_commit(self) -> None:
        """Wait until a statement that is sent from now on has succeeded."""
        now = time.monotonic()
        try:
            moment("a commit", lambda: self.sent_at > now, RESUME_LIMIT_S)
        except NotMeasuredError as error:
            raise NotMeasuredError(f"{error}; the client's last error: {self.last_error or 'none'}") from error

    def _write(self, stop: Event) -> None:
        while not stop.wait(INTERVAL_S):
            try:
                with closing(psycopg.connect(self.conninfo, autocommit=True)) as connection:
                    self._insert(connection.pgconn)
                    while not stop.wait(INTERVAL_S):
                        self._insert(connection.pgconn)
            except psycopg.Error as error:
                self.errors, self.last_error = self.errors + 1, " ".join(str(error).split())[:200]

    def _insert(self, link: psycopg.pq.abc.PGconn) -> None:
        """Use libpq directly, because psycopg cannot give up on a server that does not answer."""
        sent_at = time.monotonic()
        link.send_query(INSERT)
        while True:
            while link.is_busy():
                if not select.select([link.socket], [], [], max(0, sent_at + self.timeout_s - time.monotonic()))[0]:
                    raise psycopg.OperationalError(f"no answer within {self.timeout_s:g} s")
                link.consume_input()
            if (result := link.get_result()) is None:
                break
            if result.status != psycopg.pq.ExecStatus.COMMAND_OK:
                raise psycopg.errors.error_from_result(result)
        now = time.monotonic()
        self.pause_s = max(self.pause_s, now - (self.committed_at or now))
        self.committed_at, self.sent_at = now, sent_at


def measure_failover(run: Run) -> None:
    with scratch() as folder, unmeasured(), postgres_cluster(folder / "mesh", 3) as mesh:
        with connect(mesh.nodes[0]) as connection:
            connection.execute(TABLE)
        for fault, (role, leads) in product(TARGETS_S, VICTIMS):
            run.note(name := f"{fault} of {role}, Raft {'leader' if leads else 'follower'}")
            client = _trial(mesh, fault, *_arrange(mesh, role, leads))
            run.figure(Figure(f"{name}: pause", client.pause_s, "s", "one run", TARGETS_S[fault]))
            limit = 1 if role == REPLICA else None
            run.figure(Figure(f"{name}: errors", client.errors, "", client.last_error, limit, counted=True))
    if TASK_FAILURES:
        raise NotMeasuredError(f"a node's background task failed: {TASK_FAILURES[0]}")


def _members(mesh: Cluster) -> list[Daemon]:
    mesh.settle()
    return wait_for_copies(mesh, 3)


def _arrange(mesh: Cluster, role: str, leads: bool) -> tuple[Daemon, Daemon]:
    """Move the primary to the Raft leader or away from it. Return the victim, and a replica's node for the client."""
    wants_both = role == PRIMARY and leads
    for _ in range(SWITCHOVERS_MAX + 1):
        primary, *replicas = _members(mesh)
        leader = mesh.leader()
        if (primary is leader) == wants_both:
            victim = primary if role == PRIMARY else leader
            return victim, [node for node in replicas if node is not victim][-1]
        done = leader.run("db", "postgres", "switchover", "--to", (leader if wants_both else replicas[0]).name)
        if done.status:
            raise NotMeasuredError(f"the switchover failed: {done.err.strip()[-300:]}")
    raise NotMeasuredError(f"the primary or the Raft leader moved again after each of {SWITCHOVERS_MAX} switchovers")


def _trial(mesh: Cluster, fault: str, victim: Daemon, other: Daemon) -> Client:
    """Run a client of `other` while the victim fails and returns."""
    url = other.client.get("/v1/db/url")["tcp"]
    client = Client(make_conninfo(url, dbname="first", sslmode="disable", connect_timeout=int(LIMIT_S)), LIMIT_S)
    with client.running():
        time.sleep(MARGIN_S)
        if fault == RESTART:
            victim.signal_daemon(signal.SIGTERM)
            moment(f"{victim.name} to end", lambda: victim.pid is None)
        else:
            _silence(victim, client)
        resume(victim)
        _members(mesh)
        time.sleep(MARGIN_S)
    return client


def _silence(victim: Daemon, client: Client) -> None:
    """Stop a node's processes for `AWAY_S` and until commits resume, and then kill them."""
    stopped: set[int] = set()
    try:
        # A stopped process cannot fork, or react to the end of another.
        while found := tree(processes(), pid_of(victim), victim.home).keys() - stopped:
            send_signal(found, signal.SIGSTOP)
            stopped |= found
        time.sleep(AWAY_S)
        client.wait_for_commit()
    finally:
        send_signal(stopped, signal.SIGKILL)
        victim.destroy()
