"""A client that only runs prepared inserts, each in its own transaction, and records them like `bank_clients`.

While nobody reads, such a stream has its node ask for a permit, and all nodes defer their commits.
"""

from __future__ import annotations

from collections import Counter

import psycopg

from tests.e2e.background_worker import AtWork
from tests.e2e.bank_clients import NOTHING_HAPPENED, UNKNOWN, Connection, connect
from tests.e2e.cluster import Daemon

PAUSE_S = 0.005


class Inserter(AtWork):
    """Through one node, into `stream (node text, number int)`, where no key would hide a row that comes twice."""

    def __init__(self, node: Daemon) -> None:
        self._node = node
        self._connection: Connection | None = None
        self._told: list[str] = []  # by the row's number; "": the connection was lost
        self.done = 0
        super().__init__(f"inserter at {node.name}", PAUSE_S)

    def work(self) -> None:
        if self._connection is None or self._connection.closed:
            try:
                self._connection = connect(self._node)
            except psycopg.OperationalError:  # it was killed, and nothing is sent
                return
        try:
            row = self._node.name, len(self._told)
            self._connection.execute("INSERT INTO stream VALUES (%s, %s)", row, prepare=True)
        except psycopg.Error as error:
            self._told.append(error.sqlstate or "")
        else:
            self._told.append("00000")
            self.done += 1

    def wrong(self, rows: Counter[tuple[int | str, ...]]) -> list[str]:
        """What the books say otherwise than these rows, once it has ended."""
        name = self._node.name
        may_be = {"00000": {1}, "": {0, 1}, UNKNOWN: {0, 1}} | {each: {0} for each in NOTHING_HAPPENED}
        return [
            f"{number} of {name} was told {told!r}, and is there {rows[name, number]} times"
            for number, told in enumerate(self._told)
            if rows[name, number] not in may_be.get(told, ())
        ]
