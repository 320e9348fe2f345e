"""The files of a replicated volume can be taken from any of its stores when no node runs."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from tests.e2e.cluster import cluster
from tests.e2e.notes_app import Writer
from tests.e2e.replicated_volumes import APP, deploy, logs_on_failure, require_mounts, wait_for_copies

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(600)]


def test_each_store_has_every_synced_write_after_all_nodes_are_killed():
    require_mounts()
    with scratch() as folder, cluster(folder) as mesh, logs_on_failure(mesh):
        deploy(mesh.start(2)[0], mesh.folder)
        nodes = wait_for_copies(mesh, 2)
        stores = [next(Home(node.home).volumes.glob(f"{APP}/stores/*/log")).parent for node in nodes]
        refused = nodes[0].run("volumes", "extract", str(stores[0]), str(folder / "early"))
        assert refused.status == 1 and "a process is using it" in refused.err
        with Writer(mesh, APP, per_node=True) as writer:
            for _ in range(3):
                writer.wait_for_more()
            acknowledged = set(writer.acknowledged.copy())
            for node in nodes:
                node.destroy()
        for node, store in zip(nodes, stores, strict=True):
            target = folder / f"of-{node.name}"
            done = node.run("volumes", "extract", str(store), str(target))
            assert done.status == 0, done.err
            (volume,) = (each.parent for each in target.glob("*/files"))
            assert all((volume / "files" / str(number)).read_text() == f"{number}\n" for number in acknowledged)
            for name in ("WAL.db", "DELETE.db"):
                with closing(sqlite3.connect(volume / name)) as database:
                    assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
                    assert acknowledged <= {number for (number,) in database.execute("SELECT number FROM notes")}
