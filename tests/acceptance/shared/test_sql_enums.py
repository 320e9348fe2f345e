"""Enums on three real daemons: a label added through one node is at once usable through the others."""

from __future__ import annotations

from contextlib import ExitStack

import psycopg
import pytest

from tests.e2e.bank_clients import connect

ROWS = 6000
"""The worker process copies and counts so many."""

pytestmark = pytest.mark.nightly


def test_all_nodes_agree_on_labels_and_their_order(mesh) -> None:
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(node)) for node in mesh.nodes]
        first, second, third = clients
        first.execute("CREATE TYPE urgency AS ENUM ('low', 'high')")
        second.execute("CREATE TABLE chores (id int PRIMARY KEY, u urgency) WITH (shard_key = id)")
        third.execute("CREATE TABLE levels (u urgency PRIMARY KEY)")
        with second.cursor().copy("COPY chores FROM STDIN") as copy:
            for number in range(ROWS):
                copy.write_row((number, ("low", "high")[number % 2]))

        for number, client in enumerate(clients * 3):
            label = f"mid {number}"
            clients[(number + 1) % 3].execute(f"ALTER TYPE urgency ADD VALUE '{label}' BEFORE 'high'".encode())
            client.execute("INSERT INTO levels VALUES (%s)", (label,), prepare=True)
        first.execute("ALTER TYPE urgency RENAME VALUE 'low' TO 'whenever'")
        third.execute("UPDATE chores SET u = %s WHERE id = 1", ("mid 4",))

        for client in clients:
            counts = client.execute("SELECT u, count(*) FROM chores GROUP BY u ORDER BY u").fetchall()
            assert counts == [("whenever", ROWS // 2), ("mid 4", 1), ("high", ROWS // 2 - 1)]
            assert client.execute("SELECT max(u::text), max(u) FROM chores").fetchall() == [("whenever", "high")]
            with pytest.raises(psycopg.errors.UniqueViolation) as raised:
                client.execute("INSERT INTO levels VALUES (%s)", ("mid 8",))
            assert raised.value.diag.message_detail == "Key (u)=(mid 8) already exists."
