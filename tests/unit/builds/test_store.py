"""Pruning builds, and reading what an older version left on disk."""

from __future__ import annotations

import hashlib
import os
import time
from pathlib import Path

import msgpack
import pytest

from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import Built, ReplicaFolder, RunnerFolders, write_built
from scheduler.agent.runner import folders_under
from scheduler.builds import store
from scheduler.builds.store import MARK, AppBuilds, discard_unused, older_venv
from scheduler.runtimes.messages import RUNTIME, ReplicaRecord


@pytest.fixture
def folders(tmp_path: Path) -> RunnerFolders:
    made = folders_under(tmp_path)
    for folder in (made.apps, made.venvs, made.builds):
        folder.mkdir()
    return made


def add_result(folders: RunnerFolders, key: str, *, age_s: float, used_by: str = "") -> None:
    builds, built = AppBuilds(folders, "web"), Built("web", key, venv=f"web.{key}")
    builds.source(key).mkdir(parents=True)
    builds.venv(key).mkdir()
    (builds.venv(key) / MARK).touch()
    write_built(builds.results / key, built)
    for path in (builds.results / key, builds.venv(key)):
        os.utime(path, (time.time() - age_s,) * 2)
    if used_by:
        (folders.apps / used_by).mkdir(parents=True)
        write_built(folders.apps / used_by, built)


def expire(path: Path) -> None:
    os.utime(path, (time.time() - store.UNUSED_S_MAX - 1,) * 2)


def kept(folders: RunnerFolders) -> set[str]:
    results = {path.name for path in folders.builds.glob("web/results/*")}
    assert {path.name for path in folders.venvs.iterdir()} == {f"web.{key}" for key in results}
    return results


def test_the_newest_results_and_those_in_use_are_kept(folders: RunnerFolders) -> None:
    for minutes, (key, user) in enumerate({"a": "", "b": "", "c": "", "d": "web-1", "e": ".runs/web.mail.1"}.items()):
        add_result(folders, key, age_s=minutes * 60, used_by=user)
    discard_unused(folders, {"web"}, busy={"web"})
    assert kept(folders) == set("abcde")
    discard_unused(folders, {"web"}, busy=())
    assert kept(folders) == set("abde")


def test_a_removed_app_keeps_its_builds_only_while_a_replica_runs(folders: RunnerFolders) -> None:
    add_result(folders, "a", age_s=0, used_by="web-1")
    discard_unused(folders, (), busy=())
    assert kept(folders) == {"a"}
    remove_tree(folders.apps / "web-1")
    discard_unused(folders, (), busy=())
    assert not kept(folders)


def test_a_result_expires_when_it_is_not_used(folders: RunnerFolders) -> None:
    add_result(folders, "a", age_s=store.UNUSED_S_MAX + 1)
    discard_unused(folders, {"web"}, busy=())
    assert not kept(folders)


def test_caches_are_bounded_for_each_app_and_for_the_node(folders: RunnerFolders) -> None:
    fitting = store.ALL_CACHES_BYTES_MAX // store.CACHE_BYTES_MAX
    sizes = {"large": store.CACHE_BYTES_MAX + 1} | {f"app{age}": store.CACHE_BYTES_MAX for age in range(fitting + 1)}
    for minutes, (app, size) in enumerate(sizes.items()):
        builds = AppBuilds(folders, app)
        builds.cache.mkdir(parents=True)
        builds.cache_size.write_text(str(size))
        os.utime(builds.cache_size, (time.time() - minutes * 60,) * 2)
    discard_unused(folders, sizes, busy=())
    assert {path.parent.name for path in folders.builds.glob("*/cache")} == {f"app{age}" for age in range(fitting)}


def test_an_older_versions_environment_stays_until_it_has_been_unused_for_long(folders: RunnerFolders) -> None:
    replica = ReplicaFolder(folders.apps / "web-1")
    replica.path.mkdir()
    replica.requirements.write_text("flask\n")
    venv = folders.venvs / hashlib.blake2b(b"flask\n\0/usr/bin/python3\0", digest_size=16).hexdigest()
    venv.mkdir()
    venv.chmod(0o755)
    (venv / MARK).touch()
    discard_unused(folders, {"web"}, busy=())
    assert older_venv(replica.requirements, "bundle", folders, Path("/usr/bin/python3")) == venv
    expire(venv)
    discard_unused(folders, {"web"}, busy=())
    remove_tree(replica.path)
    discard_unused(folders, {"web"}, busy=())
    assert venv.exists()
    expire(venv)
    discard_unused(folders, {"web"}, busy=())
    assert not venv.exists()


def test_a_result_that_a_replica_used_for_long_outlasts_a_shutdown(folders: RunnerFolders) -> None:
    add_result(folders, "a", age_s=store.UNUSED_S_MAX + 1, used_by="web-1")
    discard_unused(folders, {"web"}, busy=())
    remove_tree(folders.apps / "web-1")
    discard_unused(folders, {"web"}, busy=())
    assert kept(folders) == {"a"}


def test_an_older_versions_replica_record_opens() -> None:
    plan = ["web-1", "web", 1, 4, "b", "process", "run", "", [], [], 1.0, 1, 1, ["", 1.0, 1.0, 1, 1], [1.0, 1.0, 0]]
    stored = msgpack.packb(["runner.record", 2, [[*plan, False, 60.0], "run-id", 8000, 3]])
    record = RUNTIME.decode(stored, ReplicaRecord)
    assert (record.port, record.plan.command, record.plan.worker, record.plan.build) == (8000, "run", False, "")


def test_a_deeply_nested_tree_is_removed(tmp_path: Path) -> None:
    (tmp_path / "tree").mkdir()
    for _ in range(1200):
        (tmp_path / "outer").mkdir()
        (tmp_path / "tree").rename(tmp_path / "outer" / "d")
        (tmp_path / "outer").rename(tmp_path / "tree")
    remove_tree(tmp_path / "tree")
    assert not list(tmp_path.iterdir())
