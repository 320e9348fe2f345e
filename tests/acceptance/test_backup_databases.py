"""The databases of three busy nodes and an attached PostgreSQL are backed up, and restored on one node."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest

from cli.backup.passphrase import VARIABLE
from tests.acceptance import test_attached_holder as holders
from tests.e2e.bank_clients import EACH, connect
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.engine import Engine
from tests.e2e.shards import ACCOUNTS, SETTLE_S, Bank, stored

pytestmark = pytest.mark.nightly

engine, mesh, other_mesh = holders.engine, holders.mesh, holders.mesh

SHOP = """
CREATE ROLE ada LOGIN PASSWORD 'as before'; GRANT ALL ON DATABASE shop TO ada;
CREATE TABLE users (id serial PRIMARY KEY, land text NOT NULL, friend int REFERENCES users CHECK (friend > 0))
    WITH (shard_by = directory, shard_key = land, shard_map = '{"de": "eu"}');
INSERT INTO users (land, friend) SELECT 'de', 3001 - i FROM generate_series(1, 3000) i;
ALTER TABLE users OWNER TO ada
"""

HELD_TABLES = "SELECT schemaname, tablename FROM pg_tables WHERE tablename ~ '^t[0-9]+$'"

UNEXPLAINED = """
SELECT count(*) FROM accounts a WHERE balance <> %s
    + (SELECT coalesce(sum(amount), 0) FROM moves WHERE target = a.id)
    - (SELECT coalesce(sum(amount), 0) FROM moves WHERE source = a.id)
"""


def succeed(node: Daemon, *words: str, stdin: str = "") -> str:
    done = node.run(*words, stdin=stdin)
    assert done.status == 0, done.err
    return done.out + done.err


def held_rows(engine: Engine, schema: str) -> int:
    tables = [table for owner, table in engine.ask(HELD_TABLES, "free") if owner == schema]
    return sum(engine.ask(f"SELECT count(*) FROM {schema}.{table}", "free")[0][0] for table in tables)  # noqa: S608


def test_a_busy_mesh_is_restored_on_one_node(
    mesh: Cluster, other_mesh: Cluster, engine: Engine, tmp_path: Path
) -> None:
    mesh.environment = other_mesh.environment = {VARIABLE: "correct horse battery staple"}
    first, second, _ = nodes = mesh.start(3)
    mesh.wait_voters()
    succeed(first, "db", "attach", "shop", "--database", stdin=engine.create("shop"))
    succeed(first, "db", "attach", "free", "--size", "400M", stdin=engine.create("free"))
    succeed(first, "db", "query", SHOP)
    wait_until("the pin is accepted", lambda: succeed(first, "db", "shards", "pin", "eu", "--on", "free"), SETTLE_S)
    wait_until("the server has the pinned rows", lambda: engine.ask(holders.SCHEMAS, "free"), SETTLE_S)
    [(schema,)] = engine.ask(holders.SCHEMAS, "free")
    wait_until("the buffer is empty", lambda: held_rows(engine, schema) == 3000 and not stored(first).marks, SETTLE_S)

    bank, archive = Bank(nodes), str(tmp_path / "mesh.fcbackup")
    with bank.working():
        bank.see_work()
        assert "attached database shop are not included" in succeed(second, "backup", "create", archive)
        bank.see_work()
    assert bank.mistakes() == []
    wait_until("the buffer is empty", lambda: not stored(first).marks, SETTLE_S)
    before = held_rows(engine, schema)

    (copy,) = other_mesh.start(1)
    assert "the shard eu is no longer pinned" in succeed(copy, "backup", "restore", archive)
    with connect(copy) as connection:
        assert connection.execute("SELECT count(*), sum(balance) FROM accounts").fetchone() == (
            ACCOUNTS,
            ACCOUNTS * EACH,
        )
        assert connection.execute(UNEXPLAINED, (EACH,)).fetchone() == (0,)
        assert connection.execute("SELECT count(*) > 0 FROM moves").fetchone() == (True,)
        assert connection.execute("SELECT count(*) FROM pg_constraint WHERE NOT convalidated").fetchone() == (0,)
        assert connection.execute("SELECT has_database_privilege('ada', 'shop', 'CONNECT')").fetchone() == (True,)
        strategy = "SELECT strategy FROM freecloud_tables WHERE table_name = 'users'"
        assert connection.execute(strategy).fetchone() == ("directory",)
    with psycopg.connect(f"postgres://ada:as%20before@{copy.addresses['sql']}/freecloud") as ada:
        assert ada.execute("INSERT INTO users (land) VALUES ('de') RETURNING id > 3000").fetchone() == (True,)
        assert ada.execute("DELETE FROM users").rowcount == 3001
    wait_until("the copy has stored its changes", lambda: not stored(copy).marks, SETTLE_S)
    assert held_rows(engine, schema) == before
    with connect(first) as connection:
        assert connection.execute("SELECT count(*) FROM users").fetchone() == (3000,)
