"""PostgreSQL's own pgbench at a node that may be killed: what its log says of a transaction has to be so.

The script is its TPC-B, but that a row of the history says which transaction of which run has written it. pgbench
prints no SQLSTATE, so the transaction that a run was cut off in may be there once, or not; `bank_clients` is stricter.
"""

from __future__ import annotations

import subprocess
from collections import Counter
from pathlib import Path
from typing import LiteralString

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from tests.e2e.background_worker import AtWork
from tests.e2e.bank_clients import Connection, connect
from tests.e2e.cluster import Daemon
from tests.postgres import programs

RATE, RUN_S, PAUSE_S = 10, 2, 0.1
"""Transactions a second. A run is short and ends by itself, for a signal would lose the end of its log."""

CUT_OFF = 2
"""Its exit status when a client was aborted; with 1 it has not begun."""

ROWS: LiteralString = """
ALTER TABLE pgbench_history ADD node text, ADD run int, ADD number int;
INSERT INTO pgbench_branches (bid, bbalance) SELECT generate_series(1, 3), 0;
INSERT INTO pgbench_tellers (tid, tbalance) SELECT generate_series(1, 30), 0;
INSERT INTO pgbench_accounts (aid, abalance) SELECT generate_series(1, 1000), 0;
"""

SCRIPT = r"""
\set number :number + 1
\set aid random(1, 1000)
\set bid random(1, 3)
\set tid random(1, 30)
\set delta random(-5000, 5000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;
SELECT abalance FROM pgbench_accounts WHERE aid = :aid;
UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = :bid;
INSERT INTO pgbench_history VALUES (:tid, :bid, :aid, :delta, CURRENT_TIMESTAMP, NULL, :node, :run, :number);
END;
"""


def pgbench(node: Daemon, *words: str, script: str = "") -> subprocess.CompletedProcess[str]:
    """One run, as the node's owner."""
    where = programs()
    assert where is not None, "no pgbench on this machine (tests/system-packages.sh)"
    command = [str(where / "pgbench"), *words, socket_url(Home(node.home))]
    return subprocess.run(command, input=script, capture_output=True, text=True, timeout=240)


def open_branches(node: Daemon) -> None:
    """Make its tables, with few rows."""
    done = pgbench(node, "--initialize", "--init-steps=tp")
    assert done.returncode == 0, done.stderr
    with connect(node) as connection:
        connection.execute(ROWS)


def unbalanced(connection: Connection) -> list[str]:
    """Those of its tables in which some row has another balance than the history says."""
    found = []
    for table in ("accounts", "tellers", "branches"):
        key, balance = f"{table[0]}id", f"{table[0]}balance"
        has = f"SELECT {key}, {balance} FROM pgbench_{table} WHERE {balance} <> 0"
        should = f"SELECT {key}, sum(delta) FROM pgbench_history GROUP BY 1 HAVING sum(delta) <> 0"
        if sorted(connection.execute(has.encode())) != sorted(connection.execute(should.encode())):
            found.append(table)
    return found


class Pgbench(AtWork):
    """One client through one node, begun anew whenever it has ended. Its logs pass through the folder."""

    def __init__(self, node: Daemon, folder: Path) -> None:
        self._node = node
        self._log = folder / f"pgbench-{node.name}"
        self._runs = 0
        self._strange: list[str] = []
        self.done: set[tuple[int, int]] = set()
        """Transactions, by their run and their number in it."""
        self.cut_off: set[tuple[int, int]] = set()
        super().__init__(self._log.name, PAUSE_S)

    def work(self) -> None:
        self._runs += 1
        words = ["--no-vacuum", "--protocol=prepared", f"--rate={RATE}", f"--time={RUN_S}", "--file=-", "--log"]
        words += [f"--log-prefix={self._log}", f"-Dnode={self._node.name}", f"-Drun={self._runs}", "-Dnumber=0"]
        try:
            status = pgbench(self._node, *words, script=SCRIPT).returncode
        except subprocess.TimeoutExpired:
            self._strange.append(f"run {self._runs} of {self._log.name} hung")
            status = CUT_OFF
        lines = []
        for log in self._log.parent.glob(f"{self._log.name}.*"):
            lines += log.read_text().splitlines()
            log.unlink()
        self.done |= {(self._runs, number) for number, line in enumerate(lines, 1) if "failed" not in line}
        if status == CUT_OFF:
            self.cut_off.add((self._runs, len(lines) + 1))

    def wrong(self, connection: Connection) -> list[str]:
        """What the history says otherwise than its logs, once it has ended."""
        rows = connection.execute("SELECT run, number FROM pgbench_history WHERE node = %s", (self._node.name,))
        there = Counter((int(run), int(number)) for run, number in rows)
        mistakes = {
            "lost": self.done - there.keys(),
            "there twice": {each for each, count in there.items() if count > 1},
            "there, and not done": there.keys() - self.done - self.cut_off,
        }
        said = [f"{each} of {self._log.name} is {what}" for what, found in mistakes.items() for each in sorted(found)]
        return [*self._strange, *said]
