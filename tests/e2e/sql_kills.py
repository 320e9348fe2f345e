"""Daemons are killed while pgbench and tellers work through all of them; then books and replicas are compared."""

from __future__ import annotations

import os
import random
import signal
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

import psycopg

from daemon.cluster.quarantine import quarantined_states
from daemon.config.home import Home
from tests.e2e.bank_clients import Teller, connect, open_accounts, wrong
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.opened_home import OpenedHome
from tests.e2e.pgbench import Pgbench, open_branches, unbalanced

TELLERS = 3
SEED = 67
MOMENT_S = 0.2
"""Within so long a kill comes."""


@dataclass(slots=True)
class Outcome:
    """Who was killed, who worked meanwhile, and what was found in the end."""

    tellers: list[Teller]
    pgbenches: list[Pgbench]
    killed: Counter[str] = field(default_factory=Counter)
    mistakes: list[str] = field(default_factory=list)
    digests: set[bytes] = field(default_factory=set)


def kill_amid_work(mesh: Cluster, kills: int, *, sessions_every: int, note: Callable[[str], None] = print) -> Outcome:
    """Kill so many daemons, the leader's and a follower's by turns. The mesh does not run afterwards.

    Args:
        sessions_every: Before one in so many of these, a process with sessions is killed as well.
    """
    rng, nodes = random.Random(SEED), mesh.nodes
    open_accounts(nodes[0])
    open_branches(nodes[0])
    outcome = Outcome([Teller(each, nodes) for each in range(TELLERS)], [Pgbench(node, mesh.folder) for node in nodes])
    with ExitStack() as stack:
        for client in (*outcome.tellers, *outcome.pgbenches):
            stack.enter_context(client)
        wait_until("pgbench at each node", lambda: all(each.done for each in outcome.pgbenches))
        for number in range(kills):
            if number % sessions_every == 0:
                wait_until("sessions to kill", lambda: kill_sessions(rng.choice(nodes)))
                outcome.killed["sessions"] += 1
                note(f"{number} daemons killed")
                _see_work(mesh.leader(), outcome.tellers)
            time.sleep(rng.random() * MOMENT_S)  # no event: the moment is what is drawn
            leader = mesh.leader()
            node = rng.choice([each for each in nodes if each is not leader]) if number % 2 else leader
            assert node.pid is not None, f"{node.name} has ended by itself"
            node.kill_daemon()
            outcome.killed["leaders" if node is leader else "followers"] += 1
            done = node.up()
            assert done.status == 0, f"{node.name} did not start again: {done.err}"
            _see_work(next(each for each in nodes if each is not node), outcome.tellers)
    _judge(mesh, outcome)
    return outcome


def kill_sessions(node: Daemon) -> bool:
    """Whether this daemon had such a process beside it."""
    daemon = node.pid
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has just ended
            parent = int((entry / "stat").read_text().rpartition(")")[2].split()[1])
            if parent == daemon and b"query.process" in (entry / "cmdline").read_bytes():
                os.kill(int(entry.name), signal.SIGKILL)
                return True
    return False


def _see_work(node: Daemon, tellers: Sequence[Teller]) -> None:
    """Wait until both kinds of clients have got something more done."""

    def history() -> int:
        with suppress(psycopg.OperationalError), connect(node) as connection:  # there may be no leader yet
            return int(connection.execute("SELECT count(*) FROM pgbench_history").fetchall()[0][0])
        return 0

    changes = sum(teller.changes for teller in tellers)
    rows = wait_until("pgbench's history", history)
    wait_until("more changes by tellers", lambda: sum(teller.changes for teller in tellers) > changes, poll_s=0.01)
    wait_until("more changes by pgbench", lambda: history() > rows)


def _judge(mesh: Cluster, outcome: Outcome) -> None:
    outcome.mistakes += wrong(mesh.nodes, outcome.tellers)
    for node in mesh.nodes:
        with connect(node) as connection:
            found = [f"pgbench's {table} have not what its history says" for table in unbalanced(connection)]
            found += [mistake for each in outcome.pgbenches for mistake in each.wrong(connection)]
        home = Home(node.home)
        if quarantined_states(home) or any(home.parts.glob("*.damaged")):
            found.append("it has thrown its replica away, and the digest is that of a copy")
        outcome.mistakes += [f"{node.name}: {each}" for each in found]
    mesh.stop()  # each has read after the last change, and so has applied it
    for node in mesh.nodes:
        with closing(OpenedHome(node.home)) as opened:
            outcome.digests.add(opened.sql_digest())
