"""Clients that keep transferring money between SQL accounts, and record the results for a later check.

Each transfer goes through another node, as a single statement, a script or an interactive transaction, and inserts a
marker row. The clients interpret a result as any client must:

    success                          the transfer is visible through every node from now on
    08007, or a lost connection      it happened once or not at all; look for it before retrying
    any other error                  nothing happened; 40001, 40P01, 57P01 and 57P03 are worth a retry

A connection that is lost before COMMIT was sent counts as the last case.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import LiteralString

import psycopg
from psycopg import sql

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from tests.e2e.background_worker import AtWork
from tests.e2e.cluster import Daemon

ACCOUNTS, EACH = 8, 1000
PAUSE_S = 0.02
CONNECT_S = 60
"""The process that answers may have to start first, on a busy machine."""

TABLES: LiteralString = """
CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
CREATE TABLE moves (mark text NOT NULL, source int, target int, amount int);
CREATE INDEX ON moves (mark);
"""

WAYS_TO_READ: tuple[tuple[LiteralString, LiteralString], ...] = (
    ("BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT id, balance FROM accounts WHERE id IN (%s, %s)"),
    ("BEGIN", "SELECT id, balance FROM accounts WHERE id IN (%s, %s) FOR UPDATE"),
)
"""So that nobody else changes what was read."""

UNKNOWN = "08007"
NOTHING_HAPPENED = frozenset({"40001", "40P01", "57P01", "57P03"})
"""What a client may be told while nodes die; anything else is a mistake of the database's."""

Connection = psycopg.Connection[tuple[int | str, ...]]


def connect(node: Daemon) -> Connection:
    """As the node's owner, by its socket."""
    return psycopg.connect(socket_url(Home(node.home)), autocommit=True, connect_timeout=CONNECT_S)


def open_accounts(node: Daemon, accounts: int = ACCOUNTS, tables: LiteralString = TABLES) -> None:
    """Make the tables."""
    with connect(node) as connection:
        connection.execute(tables)
        connection.execute("INSERT INTO accounts SELECT n, %s FROM generate_series(1, %s) n", (EACH, accounts))


class Teller(AtWork):
    """One such client, in a thread of its own from entering to leaving."""

    def __init__(self, number: int, nodes: Sequence[Daemon], accounts: int = ACCOUNTS) -> None:
        self._nodes, self._accounts = nodes, accounts
        self._rng = random.Random(f"teller {number}")
        self._number, self._marks = number, 0
        self._connections: dict[str, Connection] = {}
        self._is_sent = False  # what decides it
        self._may_be: dict[str, set[int]] = {}  # how often each mark is there
        self._strange: list[str] = []
        self.told: Counter[str] = Counter()
        """Answers by their SQLSTATE; "00000": done, "": the connection was lost."""
        super().__init__(f"teller {number}", PAUSE_S)

    @property
    def changes(self) -> int:
        return self.told["00000"]

    def wrong(self, marks: Counter[str]) -> list[str]:
        """What the books say otherwise than these marks, once it has ended."""
        missed = [
            f"{mark} is there {marks[mark]} times, and should be {sorted(may_be)}"
            for mark, may_be in self._may_be.items()
            if marks[mark] not in may_be
        ]
        return [*self._strange, *missed]

    def work(self) -> None:
        node = self._rng.choice(self._nodes)
        self._marks += 1
        mark = f"{self._number}/{self._marks}"
        self._is_sent = False
        try:
            connection = self._connection(node)
            self._rng.choice((self._note, self._script, self._move))(connection, mark)
        except psycopg.Error as error:
            self._take_error(node, mark, error)
        else:
            self._may_be[mark] = {1}
            self.told["00000"] += 1
            self._look_elsewhere(mark)

    def _connection(self, node: Daemon) -> Connection:
        known = self._connections.get(node.name)
        if known is None or known.closed:
            known = self._connections[node.name] = connect(node)
        return known

    def _take_error(self, node: Daemon, mark: str, error: psycopg.Error) -> None:
        sqlstate = error.sqlstate or ""
        self.told[sqlstate] += 1
        is_unknown = sqlstate == UNKNOWN or (not sqlstate and self._is_sent)
        self._may_be[mark] = {0, 1} if is_unknown else {0}
        if sqlstate and sqlstate != UNKNOWN and sqlstate not in NOTHING_HAPPENED:
            self._strange.append(f"{mark} at {node.name}: {sqlstate} {error}")
        if (connection := self._connections.get(node.name)) is not None:
            with suppress(psycopg.Error):
                connection.execute("ROLLBACK")

    def _look_elsewhere(self, mark: str) -> None:
        """What was answered is seen by whoever asks any node after that."""
        node = self._rng.choice(self._nodes)
        with suppress(psycopg.OperationalError):  # it is being killed
            found = self._connection(node).execute("SELECT count(*) FROM moves WHERE mark = %s", (mark,)).fetchone()
            if found != (1,):
                self._strange.append(f"{mark} was answered, and {node.name} says {found}")

    # --- ways of changing something ---------------------------------------------------------------------------

    def _note(self, connection: Connection, mark: str) -> None:
        self._is_sent = True
        connection.execute("INSERT INTO moves VALUES (%s, 1, 1, 0)", (mark,))

    def _script(self, connection: Connection, mark: str) -> None:
        source, target = self._rng.sample(range(1, self._accounts + 1), 2)
        self._is_sent = True
        script = sql.SQL(
            """UPDATE accounts SET balance = balance - 7 WHERE id = {0};
            UPDATE accounts SET balance = balance + 7 WHERE id = {1};
            INSERT INTO moves VALUES ({2}, {0}, {1}, 7)"""
        )
        connection.execute(script.format(source, target, mark))

    def _move(self, connection: Connection, mark: str) -> None:
        """Compute here what the accounts are to have: the rows that were read may not change meanwhile."""
        source, target = self._rng.sample(range(1, self._accounts + 1), 2)
        begin, query = self._rng.choice(WAYS_TO_READ)
        connection.execute(begin)
        read = connection.execute(query, (source, target))
        balances = {int(number): int(balance) for number, balance in read}
        amount = self._rng.randint(0, max(0, balances[source]))
        for number, sign in ((source, -1), (target, 1)):
            balance = balances[number] + sign * amount
            connection.execute("UPDATE accounts SET balance = %s WHERE id = %s", (balance, number))
        connection.execute("INSERT INTO moves VALUES (%s, %s, %s, %s)", (mark, source, target, amount))
        self._is_sent = True
        connection.execute("COMMIT")


# --- the end ----------------------------------------------------------------------------------------------------------


def wrong(nodes: Sequence[Daemon], tellers: Sequence[Teller], count: int = ACCOUNTS) -> list[str]:
    """What is not as it was answered, at any of these nodes."""
    found = []
    for node in nodes:
        with connect(node) as connection:
            moves = connection.execute("SELECT mark, source, target, amount FROM moves").fetchall()
            accounts = connection.execute("SELECT id, balance FROM accounts").fetchall()
        balances = Counter(dict.fromkeys(range(1, count + 1), EACH))
        for _, source, target, amount in moves:
            balances[int(source)] -= int(amount)
            balances[int(target)] += int(amount)
        if {number: balance for number, balance in accounts} != dict(balances):  # noqa: C416  # mypy wants pairs
            found.append(f"{node.name}: the accounts have {accounts}, and should have {balances} by the moves")
        marks = Counter(str(mark) for mark, *_ in moves)
        found += [f"{node.name}: {each}" for teller in tellers for each in teller.wrong(marks)]
    return found
