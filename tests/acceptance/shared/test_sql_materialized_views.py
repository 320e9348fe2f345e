"""Materialized views on a real mesh of three nodes."""

from __future__ import annotations

from tests.acceptance.test_sql_guarantees import told, value
from tests.e2e.bank_clients import connect

ROWS = 2000

SETUP = """
DROP TYPE IF EXISTS parity CASCADE;
CREATE TYPE parity AS ENUM ('even', 'odd');
CREATE OR REPLACE FUNCTION twice(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2 * n';
DROP TABLE IF EXISTS numbers CASCADE;
CREATE TABLE numbers (n int PRIMARY KEY, kind parity DEFAULT 'odd');
CREATE MATERIALIZED VIEW doubled AS SELECT twice(n) AS n, kind FROM numbers WITH NO DATA;
CREATE UNIQUE INDEX ON doubled (n)
"""


def test_every_node_refreshes_and_reads_the_same_rows(mesh) -> None:
    with connect(mesh.nodes[0]) as first, connect(mesh.nodes[1]) as second, connect(mesh.nodes[2]) as third:
        first.execute(SETUP)
        assert told(second, "SELECT count(*) FROM doubled") == "55000"
        second.execute(f"INSERT INTO numbers SELECT generate_series(1, {ROWS})")
        third.execute("REFRESH MATERIALIZED VIEW doubled")
        for place, client in enumerate((first, second, third), 1):
            assert value(client, "SELECT count(*) FROM doubled WHERE kind = 'odd'") == ROWS + 1 - place
            client.execute("DELETE FROM numbers WHERE n = %s", (place,))
            client.execute("REFRESH MATERIALIZED VIEW CONCURRENTLY doubled")
            assert told(client, "INSERT INTO doubled VALUES (1)") == "42809"
