"""`freecloud db shards` and its subcommands on real nodes."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesh.errors import UsageError
from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.shards import wait_placed
from tests.tools.schema_check import misfits_printed

TABLES = """
CREATE TABLE whole (id int);
CREATE TABLE "It's" (id int NOT NULL) WITH (shard_key = id);
CREATE TABLE users (id int, land text NOT NULL)
    WITH (shard_by = directory, shard_key = land, shard_map = '{"de": "eu"}');
INSERT INTO "It's" SELECT generate_series(1, 7);
INSERT INTO users SELECT n, CASE WHEN n <= 30 THEN 'de' ELSE n::text END FROM generate_series(1, 100) n"""


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _db(node: Daemon, *words: str) -> str:
    done = node.run("db", *words)
    assert done.status == 0, done.err
    return done.out


def _refused(node: Daemon, *words: str) -> str:
    done = node.run("db", "shards", *words)
    assert done.status != 0, done.out
    return done.err


def _named(node: Daemon) -> Any:
    return node.client.get("/v1/db/shards")["shards"][-1]


def test_shards_are_listed_and_pinned(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    nothing = {"holders": [], "shards": [], "buffer": None, "warnings": [], "extra_copies": []}
    assert node.client.get("/v1/db/shards") == nothing
    _db(node, "query", TABLES)
    wait_placed(node, [node])

    lines = [line.split() for line in _db(node, "shards").splitlines()]
    assert lines[1][:5] == ["n1", "ok", "-", "1025", "107"]
    assert lines[4][:3] == ["eu", "ok", "30"]
    one_table = _db(node, "shards", "--all", "--table", '"It\'s"')
    assert "stored  7 rows" in one_table and one_table.count("\n") > 1025
    assert not misfits_printed("db shards", _db(node, "shards", "--json"))
    assert "not a sharded table" in _refused(node, "--table", "whole")
    with pytest.raises(UsageError, match="oid"):
        node.client.get("/v1/db/shards?table=users")

    pinned = freecloud("db", "shards", "--home", str(node.home), "--json", "pin", "eu", "--on", "n1, n1")
    assert pinned.json == {"name": "eu", "pinned": ["n1"]} and "one copy" in pinned.err
    assert _named(node)["pinned"] == ["n1"]
    _db(node, "shards", "unpin", "eu")
    assert _named(node)["pinned"] == []

    assert "needs confirmation" in _refused(node, "forget", "eu")
    assert "valid copy on n1" in _refused(node, "forget", "eu", "--yes")
    with pytest.raises(UsageError, match="either"):
        node.client.post("/v1/db/shards/forget", {"shards": []})


@pytest.mark.nightly
def test_forgetting_a_lost_shard_makes_its_table_usable(mesh: Cluster) -> None:
    nodes = mesh.start(3)
    node = nodes[0]
    _db(node, "query", TABLES)
    wait_placed(node, nodes)
    _db(node, "shards", "pin", "eu", "--on", "n3")
    wait_until("the shard is on n3 alone", lambda: _named(node)["holders"] == ["n3"])
    nodes[2].destroy()
    wait_until("the shard is unavailable", lambda: _named(node)["state"] == "unavailable")
    shown = node.run("db", "shards")
    assert "at least 77 rows" in shown.out and "n3 is unreachable" in shown.err

    _db(node, "shards", "unpin", "eu")
    assert _db(node, "shards", "forget", "--lost", "--yes") == "forgot 1 shard\n"
    assert _db(node, "query", "SELECT count(*) FROM users", "--csv").split() == ["count", "70"]
