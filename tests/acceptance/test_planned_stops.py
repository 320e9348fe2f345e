"""Planned stops, by the commands of the operations guide: apps, tables and files are intact and writable afterwards."""

# ruff: noqa: S608

from __future__ import annotations

import hashlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path

import psycopg
import pytest

from daemon.config.home import Home
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.groups import BUCKETS, get, groups_of, put
from tests.e2e.shards import wait_placed

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "whereami" / "app.yaml"
TABLES = {"whole": "", "sharded": "WITH (shard_key = id)"}
SOME_BUCKETS = list(BUCKETS.values())[:3]
ROWS = 300
NO_QUORUM = "warning: the mesh has no quorum without this node"

pytestmark = pytest.mark.deadline(900)


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as made:
        yield made


def ok(node: Daemon, *words: str) -> Done:
    done = node.run(*words)
    assert done.status == 0, f"{words}: {done.err}\n{Home(node.home).daemon_log.read_text()[-3000:]}"
    return done


def down_without_warning(node: Daemon) -> None:
    done = ok(node, "down", "--json")
    assert done.json == {"text": "stopping", "stopped": True}


def execute(node: Daemon, statement: str) -> tuple[int, ...] | None:
    """Run a statement and return its first row. It is repeated after the errors that an election causes."""

    def attempt() -> list[tuple[int, ...] | None]:
        try:
            with connect(node) as connection:
                cursor = connection.execute(statement.encode())
                return [cursor.fetchone() if cursor.description else None]
        except psycopg.Error as error:
            assert error.sqlstate not in ("40001", "57P03", "08007"), str(error)
            raise

    return wait_until(statement, attempt)[0]


def voters_of(node: Daemon) -> set[frozenset[str]]:
    """Return the distinct sets of voters, of the cluster state and of the index groups."""
    return {frozenset(each["voters"]) for each in (node.status()["quorum"], *groups_of(node))}


def wait_for_voters(nodes: Sequence[Daemon]) -> None:
    names = frozenset(node.name for node in nodes)
    wait_until(f"{sorted(names)} vote everywhere", lambda: all(voters_of(node) == {names} for node in nodes))


class Data:
    """An app, a whole and a sharded table, and small and large files in several index groups."""

    def __init__(self, nodes: Sequence[Daemon]) -> None:
        first = nodes[0]
        self._rows = 0
        self._files: dict[tuple[str, str], bytes] = {}
        self._rounds = count()
        ok(first, "deploy", "--manifest", str(EXAMPLE))
        for table, options in TABLES.items():
            execute(first, f"CREATE TABLE IF NOT EXISTS {table} (id int PRIMARY KEY) {options}")
        for bucket in SOME_BUCKETS:
            first.client.call("PUT", f"/v1/buckets/{bucket}")
        self.write(first)
        wait_placed(first, nodes)  # the rows are in the shards, and no longer in the replicated buffer

    def write(self, node: Daemon, *, files: bool = True) -> None:
        rows = f"SELECT generate_series({self._rows + 1}, {self._rows + ROWS})"
        for table in TABLES:
            execute(node, f"INSERT INTO {table} {rows} ON CONFLICT DO NOTHING")
        self._rows += ROWS
        number = next(self._rounds)
        for bucket in SOME_BUCKETS if files else ():
            for size in (10, 200_000):
                key = f"{number}-{size}"
                self._upload(node, bucket, key, hashlib.shake_128(f"{bucket}{key}".encode()).digest(size))

    def _upload(self, node: Daemon, bucket: str, key: str, content: bytes) -> None:
        def attempt() -> bool:
            put(node, bucket, key, content)
            return True

        self._files[bucket, key] = content
        wait_until(f"{key} is stored", attempt)

    def check(self, nodes: Sequence[Daemon]) -> None:
        """Write through each node, then read everything through each."""
        for node in nodes:
            self.write(node)
        for node in nodes:
            self.read(node)

    def read(self, node: Daemon) -> None:
        total = (self._rows, self._rows * (self._rows + 1) // 2)
        assert [execute(node, f"SELECT count(*), sum(id) FROM {table}") for table in TABLES] == [total, total]
        assert [place for place, content in self._files.items() if get(node, *place) != content] == []
        wait_until("the app answers", lambda: node.get("whereami")[0] == 200)


def filled(mesh: Cluster, size: int) -> Data:
    data = Data(mesh.start(size))
    wait_for_voters(mesh.nodes)
    return data


def start(nodes: Sequence[Daemon], *flags: str) -> None:
    for node in nodes:
        done = node.up(*flags)
        assert done.status == 0, done.err + Home(node.home).daemon_log.read_text()[-3000:]


@pytest.mark.nightly
@pytest.mark.parametrize("lost", ["n1", "n2", "n3"])
def test_any_two_of_three_stopped_nodes_serve_everything(mesh: Cluster, lost: str) -> None:
    data = filled(mesh, 3)
    first, second, third = mesh.nodes
    down_without_warning(first)
    data.write(second)
    assert NO_QUORUM in ok(second, "down").err
    down_without_warning(third)
    start(rest := [node for node in mesh.nodes if node.name != lost])
    data.check(rest)
    assert voters_of(rest[0]) == {frozenset({"n1", "n2", "n3"})}


@pytest.mark.nightly
def test_three_nodes_that_are_stopped_at_the_same_moment_keep_their_votes(mesh: Cluster) -> None:
    data = filled(mesh, 3)
    for stopping in [node.begin("down", "--now") for node in mesh.nodes]:
        _, said = stopping.communicate(timeout=60)
        assert stopping.returncode == 0, said
    start(mesh.nodes[1:])
    data.check(mesh.nodes[1:])


@pytest.mark.nightly
def test_five_stopped_nodes_restart_without_the_last_one(mesh: Cluster) -> None:
    data = filled(mesh, 5)
    for node in mesh.nodes[:2]:
        down_without_warning(node)
        data.write(mesh.nodes[4])
    down_without_warning(mesh.nodes[2])  # some shards have no holder now, but there is a quorum
    ok(mesh.nodes[4], "nodes", "label", "n5", "has=quorum")
    assert "2 of the voters n3, n4, n5" in ok(mesh.nodes[3], "down").err
    ok(mesh.nodes[4], "down")
    start(mesh.nodes[:4])
    data.check(mesh.nodes[:4])


@pytest.mark.nightly
def test_one_of_two_that_wait_for_both_works_only_if_the_other_was_drained_first(mesh: Cluster) -> None:
    data = filled(mesh, 2)
    first, second = mesh.nodes
    ok(first, "nodes", "main", "--wait-for-both")
    said = ok(second, "down").err
    assert NO_QUORUM in said and "`freecloud nodes drain NAME` for n2" in said
    wait_until("no quorum", lambda: not first.status()["quorum"]["has_quorum"])
    start([second])
    ok(first, "nodes", "drain", "n2")
    down_without_warning(second)
    data.write(first, files=False)  # an upload needs a second copy
    data.read(first)
    start([second])
    ok(first, "nodes", "drain", "n2", "--off")
    wait_for_voters(mesh.nodes)
    data.check(mesh.nodes)


@pytest.mark.nightly
@pytest.mark.parametrize("through", ["n1", "n2", "n3"])
def test_cold_copies_of_all_homes_come_back_at_new_addresses(mesh: Cluster, through: str) -> None:
    data = filled(mesh, 3)
    mesh_id = mesh.nodes[0].status()["mesh"]["id"]
    ok(mesh.nodes[0], "down")
    data.write(mesh.nodes[1])
    for node in mesh.nodes[1:]:
        ok(node, "down")
    for node in mesh.nodes:
        original, node.home = node.home, node.home.with_name(f"copy-{node.name}")
        subprocess.run(["cp", "-a", original, node.home], check=True)
        shutil.rmtree(original)
    start(mesh.nodes, "--listen", "127.0.0.1:0")
    (chosen,) = (node for node in mesh.nodes if node.name == through)
    for node in mesh.nodes:
        if node is not chosen:
            ok(chosen, "nodes", "reach", node.name, node.addresses["mesh"])
    assert not any(node.status()["quorum"]["has_quorum"] for node in mesh.nodes), "copies wait for the operator"
    status, _, body = chosen.get("web", timeout=60)
    assert status == 503 and b"readmitted" in body, body
    done = ok(chosen, "recover", "--yes", mesh_id)
    assert "recovered the mesh" in done.out and "not back" not in done.err and "LOST" not in done.out + done.err, done
    data.check(mesh.nodes)
    wait_for_voters(mesh.nodes)
    ok(chosen, "storage", "check", "--read")


@pytest.mark.nightly
def test_three_nodes_shrink_to_one_and_grow_again(mesh: Cluster) -> None:
    data = filled(mesh, 3)
    *leaving, last = mesh.nodes
    for node in leaving:
        ok(last, "nodes", "drain", node.name, "--wait")
        ok(last, "nodes", "remove", node.name)
        wait_until("the removed node has ended", lambda gone=node: gone.pid is None)  # type: ignore[misc]
        data.check([last])
    ok(last, "storage", "check", "--read")
    wait_for_voters([last])
    ok(last, "down")
    start([last])
    data.check([last])
    for name in ("n4", "n5"):
        mesh.nodes.append(Daemon(name, mesh.folder / name))
        joined = mesh.nodes[-1].join(ok(last, "invite").out.strip())
        assert joined.status == 0, joined.err
    wait_for_voters(mesh.nodes[2:])
    data.check(mesh.nodes[2:])
