"""The demo, apps that outlive their daemon, and failover."""

from __future__ import annotations

import gzip
import json
import shlex
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.leftovers import processes_of
from tests.tools.schema_check import misfits_printed

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "whereami" / "app.yaml"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A folder that an app's own user can pass through, with a path short enough for a socket."""
    made = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made.chmod(0o711)
    return made


@pytest.fixture
def mesh(folder: Path) -> Iterator[Cluster]:
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def test_demo_kills_the_leader_and_the_app_answers_throughout(uplink: None, folder: Path) -> None:
    assert "cannot read a data set" in freecloud("demo", "--data", str(folder)).err
    (folder / "schema.sql").write_text("CREATE TABLE words (word text)")
    (folder / "words.csv.gz").write_bytes(gzip.compress(b'word\none\n"two\nlines"\n'))
    homes = folder / "demo"
    try:
        done = freecloud("demo", "--json", "--keep", "--folder", str(homes), "--data", str(folder), timeout=400)
        assert done.status == 0, done.err
        *_, for_new_link, last_line = done.err.splitlines()
        origin, _, code = last_line.removeprefix("dashboard: ").partition("/#code=")
        assert code, done.err
        assert freecloud(*shlex.split(for_new_link)[1:], "--print").out.startswith(f"{origin}/#code=")
    finally:
        for home in homes.glob("*"):
            Daemon(home.name, home).destroy()
        shutil.rmtree(folder, ignore_errors=True)
    assert "loaded 2 rows of words" in done.err
    told = done.json
    assert not misfits_printed("demo", done.out)
    living = [node for node in told["nodes"] if node["name"] != told["killed"]]
    assert sum(len(node["runs"]) for node in living) == 3
    assert [node["role"] for node in living].count("leader") == 1
    assert told["failures"] == 0, done.err
    assert told["requests"] > 20
    assert told["rows"] > 10_000
    assert told["inserted"] > 100
    assert 0 < told["sharded_rows_on_killed"] <= told["sharded_rows"]
    assert f"read all {told['sharded_rows']} rows of characters" in done.err


@pytest.mark.nightly
def test_apps_outlive_the_daemon_and_a_dead_node_is_replaced(mesh: Cluster) -> None:
    nodes = mesh.start(3)
    done = nodes[0].run("deploy", "--manifest", str(EXAMPLE))
    assert done.status == 0, done.err
    for node in nodes:
        status, headers, body = node.get("whereami", "/where")
        assert status == 200
        assert json.loads(body)["replica"] == headers["x-replica"]
    victim = nodes[1]
    before = app_pids(victim)
    assert before
    victim.kill_daemon()
    assert app_pids(victim) == before
    assert victim.up().status == 0
    wait_until("the restarted daemon reports its replica", lambda: healthy(nodes[0]) == 3)
    assert app_pids(victim) == before
    leader = mesh.leader()
    leader.destroy()
    rest = [node for node in nodes if node is not leader]
    wait_until("a new leader", lambda: rest[0].status()["quorum"]["leader"] not in (None, leader.name))
    wait_until("healthy elsewhere", lambda: healthy(rest[0]) >= 2)
    for node in rest:
        assert node.get("whereami", "/where")[0] == 200


def app_pids(node: Daemon) -> set[int]:
    """The pids of the example's processes that run out of this node's home."""
    found = set()
    for pid in processes_of(node.home):
        try:
            words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        if any(word.endswith(b"app.py") for word in words):
            found.add(pid)
    return found


def healthy(node: Daemon) -> int:
    return int(node.client.get("/v1/apps/whereami")["healthy"])
