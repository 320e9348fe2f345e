"""A voter whose SQL file is gone, or older than its snapshot, with real daemons (docs/design/consensus.md)."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from daemon.config.home import Home
from query.store.entries import PART
from tests.acceptance.test_damaged_raft_log import folder as folder
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.sql import ask

ROOT = Path(__file__).parents[2]
SNAPSHOTS = """
import sys
if "daemon" in sys.orig_argv:
    from tests.e2e.frequent_snapshots import hurry
    hurry()
"""


def voters(mesh: Cluster, count: int = 2) -> list[Daemon]:
    (mesh.folder / "sitecustomize.py").write_text(SNAPSHOTS)
    mesh.environment = {"PYTHONPATH": f"{mesh.folder}:{ROOT}"}
    mesh.start(count)
    return mesh.nodes


def lose_tables(node: Daemon) -> None:
    """Behind a snapshot: its log does not bring them back."""
    ask(node, "CREATE TABLE t AS SELECT 'kept' AS word")
    snapshots = Home(node.home).snapshots
    seen = {path.name for path in snapshots.rglob("*")}
    enough = len(seen) + 4  # one may have been under way, and each has another name until it is whole

    def is_behind_one() -> bool:
        ask(node, "UPDATE t SET word = word")
        seen.update(path.name for path in snapshots.rglob("*"))
        return len(seen) >= enough

    wait_until("snapshots were taken", is_behind_one, limit_s=120)
    node.destroy()
    shutil.rmtree(Home(node.home).parts / PART)


@pytest.mark.nightly
def test_it_fetches_them_though_nothing_can_be_committed_without_it(folder: Path) -> None:
    with cluster(folder) as mesh:
        other, victim = voters(mesh)
        lose_tables(victim)
        other.kill_daemon()
        assert victim.up().status == 0
        assert "is fetching the SQL database" in " ".join(victim.status()["warnings"])
        assert other.up().status == 0
        assert "kept" in ask(victim, "UPDATE t SET word = word RETURNING word")


@pytest.mark.nightly
def test_recover_gives_them_up_only_when_told_to(folder: Path) -> None:
    with cluster(folder) as mesh:
        other, victim = voters(mesh)
        lose_tables(victim)
        other.destroy()
        assert victim.up().status == 0
        assert "COMMITTED DATA WOULD BE LOST" in victim.client.get("/v1/recover")["text"]
        recover = "recover", "--yes", victim.status()["mesh"]["id"]
        refused = victim.run(*recover)
        assert refused.status == 4 and "has not finished fetching the SQL database" in refused.err, refused
        assert "still fetching the SQL database, and has no copy of it" in refused.out, refused
        assert victim.run(*recover, "--accept-loss").status == 0
        ask(victim, "CREATE TABLE t AS SELECT 'anew' AS word")


@pytest.mark.nightly
def test_who_returns_with_them_sets_them_aside_and_gets_those_of_the_survivor(folder: Path) -> None:
    with cluster(folder) as mesh:
        other, victim = voters(mesh)
        lose_tables(victim)
        other.kill_daemon()
        (mesh.folder / "sitecustomize.py").write_text("")  # no more snapshots: each start comes by the gap
        assert victim.up().status == 0
        assert victim.run("recover", "--yes", victim.status()["mesh"]["id"], "--accept-loss").status == 0
        ask(victim, "CREATE TABLE t AS SELECT 'anew' AS word")
        victim.kill_daemon()
        assert victim.up().status == 0
        assert "anew" in ask(victim, "TABLE t")
        assert other.up().status == 0
        wait_until("it has the same rows", lambda: "anew" in other.run("db", "query", "TABLE t").out, limit_s=60)
        assert len(list(Home(other.home).lost_and_found.glob(f"*/parts/{PART}/*.state"))) == 1


@pytest.mark.nightly
def test_another_survivor_that_lacks_them_keeps_its_memory(folder: Path) -> None:
    with cluster(folder) as mesh:
        lost, first, second = voters(mesh, 3)
        lose_tables(first)
        second.destroy()
        lost.destroy()
        shutil.rmtree(Home(second.home).parts / PART)
        assert first.up().status == second.up().status == 0
        other = second if "this node" in first.run("recover").out.splitlines()[1] else first
        done = other.run("recover", "--yes", other.status()["mesh"]["id"])
        assert done.status == 0, done
        ask(first, "CREATE TABLE u AS SELECT 'anew' AS word")
        assert "anew" in ask(second, "TABLE u")
        assert not list(Home(other.home).lost_and_found.glob("*"))
