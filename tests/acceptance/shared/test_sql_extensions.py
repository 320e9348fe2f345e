"""Extensions on a real mesh of three nodes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.acceptance.test_sql_guarantees import value
from tests.conformance.test_extensions import SCHEMA
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon

pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module")
def mesh(mesh: Cluster) -> Cluster:
    with connect(mesh.nodes[0]) as client:
        client.execute(SCHEMA)
        client.execute("CREATE TABLE visits (name citext PRIMARY KEY, n int)")
    return mesh


def test_spellings_of_one_key_from_different_nodes_meet_in_one_row(mesh: Cluster) -> None:
    def visit(node: Daemon, name: str) -> None:
        with closing(connect(node)) as client:
            for number in range(20):
                upsert = "INSERT INTO visits VALUES (%s, 1) ON CONFLICT (name) DO UPDATE SET n = visits.n + 1"
                client.execute(upsert, (f"{name}{number}",))

    with connect(mesh.nodes[0]) as client, ThreadPoolExecutor(3) as threads:
        client.execute("DELETE FROM visits")
        list(threads.map(visit, mesh.nodes, ("änne", "ÄNNE", "Änne")))
        assert client.execute("SELECT count(*), min(n), max(n) FROM visits").fetchone() == (20, 3, 3)


def test_long_statements_use_the_functions_and_settings_of_their_session(mesh: Cluster) -> None:
    similar = "SELECT count(*) FROM generate_series(1, 20000) g WHERE ('word' || g % 10) % 'word1'"
    for node in mesh.nodes:
        with connect(node) as client:
            assert value(client, similar) == 20000
            client.execute("SET pg_trgm.similarity_threshold = 0.9")
            assert value(client, similar) == 2000
            hashed = value(client, "SELECT crypt('secret', gen_salt('bf', 8))")
            assert client.execute("SELECT crypt('secret', %s)", (hashed,)).fetchone() == (hashed,)
