"""A real PostgreSQL is attached to real nodes as a holder, stands in for a node's lost file, and is detached."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from daemon.config.home import Home
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.engine import Engine, engine_in
from tests.e2e.shards import SETTLE_S, holder_id, stored

ROWS = 3000
BODY = "it's ä 😀 \\"
SCHEMAS = "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'freecloud%'"

pytestmark = pytest.mark.nightly


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[Engine]:
    with engine_in(tmp_path) as made:
        yield made


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def wait_held(node: Daemon, *holders: str) -> None:
    def held() -> bool:
        state = stored(node)
        assert state.counts() == dict.fromkeys(holders, 1024) and not state.incoming()
        assert not any(holder.lacking for holder in state.map.holders)
        return state.marks == 0

    wait_until(f"{holders} hold every shard", held, SETTLE_S)


def totals(node: Daemon) -> object:
    with connect(node) as connection:
        return connection.execute("SELECT count(*), sum(id), min(body), max(body) FROM items").fetchone()


def test_an_instance_holds_shards_from_attach_to_detach(mesh: Cluster, engine: Engine) -> None:
    (node,) = mesh.start(1)
    expected = (ROWS, ROWS * (ROWS + 1) // 2, BODY, BODY)
    with connect(node) as connection:
        connection.execute("CREATE TABLE items (id int PRIMARY KEY, body text) WITH (shard_key = id)")
        connection.execute("INSERT INTO items SELECT g, %s::text FROM generate_series(1, 1000) g", (BODY,))
    wait_held(node, holder_id(node))

    done = node.run("db", "attach", "free", "--size", "400M", stdin=engine.create("free") + "?sslmode=require")
    assert done.status == 0, done.err
    with connect(node) as connection:
        connection.execute("INSERT INTO items SELECT g, %s::text FROM generate_series(1001, %s) g", (BODY, ROWS))
    wait_held(node, holder_id(node), "pg:free")
    [(schema,)] = engine.ask(SCHEMAS, "free")
    [(table,)] = engine.ask("SELECT tablename FROM pg_tables WHERE tablename ~ '^t[0-9]+$'", "free")
    assert engine.ask(f"SELECT count(*) FROM {schema}.{table}", "free") == [(ROWS,)]  # noqa: S608

    assert node.run("down").status == 0
    shutil.rmtree(Home(node.home).shards)
    assert node.up().status == 0
    assert totals(node) == expected

    done = node.run("db", "detach", "free")
    assert done.status == 0, done.err
    assert engine.ask(SCHEMAS, "free") == []
    assert totals(node) == expected
