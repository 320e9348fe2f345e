"""The walk of a state directory: its labels, links, mounts and limits, and what a prune lists."""

from __future__ import annotations

import errno
import os
import subprocess
from pathlib import Path

import pytest

from daemon.apps.volumes import repositories
from daemon.deploys.checkpoints import history
from daemon.disk import walk
from daemon.disk.kinds import BUCKETS, PATHS
from daemon.disk.local import SPARE, labels_with
from daemon.postgres import archive_store
from scheduler.agent.runner import folders_under
from scheduler.builds import store

KIB = 1024


def write(root: Path, path: str, kib: int) -> Path:
    (file := root / path).parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(os.urandom(kib * KIB))
    return file


def walked(root: Path, labels=PATHS, last=(), mounts=(), limit_s: float = 60) -> walk.Walk:
    done = walk.Walk(labels, last, mounts, limit_s)
    done.run(str(root))
    return done


def hundreds(done: walk.Walk) -> dict[str, int]:
    return {label: count for label, size_bytes in done.sizes.items() if (count := size_bytes // (100 * KIB))}


def test_the_kinds_add_up_to_the_total_of_du(tmp_path: Path) -> None:
    home = tmp_path / "home"
    os.link(write(home, "volumes/web/data.1/photo", 100), home / "volumes/web/data.1" / os.fsdecode(b"a\n\xff"))
    write(home, "volumes/web/.state/data.1/photo", 200)
    write(home, "parts/sql-wal", 300)
    write(home, "daemon.log.1", 400)
    write(home, "unknown/cache", 500)
    os.truncate(write(home, "logs/sparse", 0), 1 << 30)
    (home / "apps").symlink_to(write(tmp_path, "shared/film", 900).parent)
    done = walked(home)
    assert hundreds(done) == {"volumes": 1, "volume-mirrors": 2, "sql": 3, "logs": 4, "other": 5}
    assert (done.sizes.total(), done.problem) == (int(subprocess.check_output(["du", "-sB1", home]).split()[0]), "")


def test_a_mount_point_is_entered_only_at_the_top(tmp_path: Path) -> None:
    write(tmp_path, "volumes/web/data.1/photo", 100)
    write(tmp_path, "apps/web-1/work/shared/film", 200)
    assert hundreds(walked(tmp_path, mounts={"volumes", "apps/web-1/work/shared"})) == {"volumes": 1}
    assert "proc" in walk.mounts_below("/")


@pytest.mark.parametrize(("cached", "kept"), [("a", "b"), ("b", "a")])
def test_a_file_with_a_link_that_stays_is_not_prunable(tmp_path: Path, cached: str, kept: str) -> None:
    write(tmp_path, "builds/a/cache/note", 1)
    write(tmp_path, "builds/b/cache/note", 1)
    os.link(write(tmp_path, f"builds/{cached}/cache/linked", 100), tmp_path / f"builds/{kept}/cache/linked")
    write(tmp_path, f"builds/{cached}/cache/alone", 200)
    write(tmp_path, f"builds/{cached}/results/key/source", 300)
    done = walked(tmp_path, labels_with({f"builds/{cached}": SPARE}), ("caches" + SPARE, "builds" + SPARE))
    assert hundreds(done) == {"caches": 1, "caches" + SPARE: 2, "builds" + SPARE: 3}


def test_a_walk_that_reaches_a_limit_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, "apps/a/b/c/file", 100)
    write(tmp_path, "logs/file", 100)
    assert "stopped after" in walked(tmp_path, limit_s=-1).problem
    monkeypatch.setattr(walk, "DEPTH_MAX", 2)
    done = walked(tmp_path)
    assert (hundreds(done), done.problem) == ({"logs": 1}, "cannot read 'apps/a/b': it is more than 2 levels deep")


def test_the_system_buckets_have_kinds() -> None:
    assert {repositories.BUCKET, archive_store.BUCKET, history.BUCKET} < BUCKETS.keys()


def test_a_prune_works_on_a_full_disk_and_spares_a_running_build(tmp_path: Path, monkeypatch) -> None:
    def no_space(*arguments, **options):
        raise OSError(errno.ENOSPC, "No space left on device")

    for app in ("idle", "busy", "kept"):
        write(tmp_path, f"builds/{app}/cache/download", 1)
        (tmp_path / f"builds/{app}/cache.size").write_text("1024")
    monkeypatch.setattr(Path, "mkdir", no_space)
    store.discard_unused(folders_under(tmp_path), {"idle", "busy", "kept"}, {"busy"}, {"idle", "busy"})
    assert sorted(path.parent.name for path in tmp_path.glob("builds/*/cache")) == ["busy", "kept"]
