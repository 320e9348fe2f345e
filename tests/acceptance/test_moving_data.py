"""`db backup` and `db restore` move sharded tables to an attached PostgreSQL and back, on real nodes."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from query.shards.snapshot import BUFFER_BYTES_MAX
from tests.conformance.test_backup_between_engines import SHARDED
from tests.e2e.cluster import Cluster, Daemon, cluster
from tests.e2e.engine import engine_in
from tests.e2e.sql import ask

pytestmark = pytest.mark.nightly

ROW_BYTES = 2048
ROWS = BUFFER_BYTES_MAX // ROW_BYTES * 5 // 4


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Two nodes with two empty databases of a PostgreSQL server attached."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with engine_in(tmp_path_factory.mktemp("engine")) as engine, cluster(folder) as made:
            made.start(2)
            for name in ("small", "large"):
                url = f"{engine.create(name)}?sslmode=require"
                attached = made.nodes[0].run("db", "attach", name, "--database", stdin=url)
                assert attached.status == 0, attached.err
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def move(node: Daemon, source: str, target: str, path: Path, *flags: str) -> str:
    """Back up one database, restore it into another, and return what the restore has printed."""
    for words in (("backup", *flags, "--database", source), ("restore", "--database", target)):
        done = node.run("db", *words, str(path))
        assert done.status == 0, done.err
    return done.err


def test_sharded_tables_move_to_an_attached_database_and_back(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.nodes
    ask(first, SHARDED)
    ask(first, "CREATE DATABASE back")
    assert "restored 92 rows in 3 tables" in move(second, "freecloud", "small", tmp_path / "there.sql")
    assert "restored 92 rows in 3 tables" in move(first, "small", "back", tmp_path / "back", "--csv")
    for text in ("SELECT * FROM spent ORDER BY name", "SELECT nextval('tickets')"):
        assert len({ask(second, text, "--csv", "--database", name) for name in ("freecloud", "small", "back")}) == 1
    refused = first.run("db", "backup", "--local", "--database", "small", str(tmp_path / "local.sql"))
    assert refused.status == 2 and "--local cannot save small" in refused.err


def test_a_sharded_table_larger_than_the_buffer_is_restored(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.nodes
    rows = f"SELECT i, repeat(md5(i::text), {ROW_BYTES // 32}) FROM generate_series(1, {ROWS}) i"  # noqa: S608
    ask(first, f"CREATE TABLE pages (id int PRIMARY KEY, body text); INSERT INTO pages {rows}", "--database", "large")
    links = "CREATE TABLE links AS SELECT id FROM pages; ALTER TABLE links ADD FOREIGN KEY (id) REFERENCES pages"
    ask(first, links, "--database", "large")
    ask(first, "CREATE DATABASE filled")
    ask(first, "ALTER ROLE freecloud SET freecloud.default_sharding = hash")
    try:
        assert "not atomic" in move(second, "large", "filled", tmp_path / "large.sql")
    finally:
        ask(first, "ALTER ROLE freecloud RESET ALL")
    assert "sharded table" in first.run("db", "tables", "--database", "filled").out
    totals = "SELECT count(*), sum(id), sum(length(body)), max(md5(body)) FROM pages"
    assert ask(first, totals, "--database", "filled") == ask(first, totals, "--database", "large")
