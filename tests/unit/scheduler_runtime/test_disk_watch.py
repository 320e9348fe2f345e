"""What a replica keeps on the disk, measured as rarely as it can be."""

from __future__ import annotations

import contextlib
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from scheduler.agent.disk_watch import DiskWatch
from scheduler.agent.tree_size import measure
from tests.unit.scheduler_runtime.users import closed_to_its_user


def test_folders_are_walked_only_when_something_may_have_been_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "scheduler.agent.disk_watch.os.statvfs", lambda _: SimpleNamespace(f_bavail=1 << 20, f_frsize=4096)
    )
    watch = DiskWatch((tmp_path,), limit_bytes=1 << 20)
    assert watch.is_due()
    assert watch.look() is None
    assert not watch.is_due()


def test_too_much_is_told_in_figures(tmp_path: Path) -> None:
    (tmp_path / "flood").write_bytes(bytes(4 << 20))
    assert (
        DiskWatch((tmp_path,), limit_bytes=1 << 20).look() == "disk limit exceeded: 4 MiB of disk used, 1 MiB allowed"
    )


def test_what_an_app_has_closed_counts_as_well(open_home: Path) -> None:
    hidden = open_home / "work" / "hidden"
    hidden.mkdir(parents=True)
    (hidden / "flood").write_bytes(bytes(4 << 20))
    with closed_to_its_user(open_home / "work", hidden):
        assert (
            DiskWatch((open_home / "work",), limit_bytes=1 << 20).look()
            == "disk limit exceeded: 4 MiB of disk used, 1 MiB allowed"
        )


def test_a_file_that_goes_while_it_is_counted_hides_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else an app that makes and removes files all the time would be measured by chance."""
    (tmp_path / "flood").write_bytes(bytes(4 << 20))
    (tmp_path / "brief").touch()
    scan = os.scandir

    def brief_first(folder: str) -> Any:
        found = sorted(scan(folder), key=lambda entry: entry.name)
        (tmp_path / "brief").unlink()
        return contextlib.nullcontext(found)

    monkeypatch.setattr("scheduler.agent.tree_size.os.scandir", brief_first)
    assert (
        DiskWatch((tmp_path,), limit_bytes=1 << 20).look() == "disk limit exceeded: 4 MiB of disk used, 1 MiB allowed"
    )


def test_what_was_removed_and_is_still_open_counts_as_well(tmp_path: Path) -> None:
    with (tmp_path / "flood").open("wb") as flood, (tmp_path / "flood").open("rb") as again:
        flood.write(bytes(4 << 20))
        flood.flush()
        (tmp_path / "flood").unlink()
        # Not this process: it has such files of other tests.
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=flood, stderr=again) as app:
            watch = DiskWatch((tmp_path,), limit_bytes=1 << 20, processes=lambda: [app.pid])
            assert watch.look() == "disk limit exceeded: 4 MiB of disk used, 1 MiB allowed"
    assert watch.look() is None


def test_a_deleted_file_of_a_volume_counts_only_while_the_disk_is_nearly_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SimpleNamespace(f_frsize=4096, f_blocks=1 << 20, f_bavail=1 << 19, f_files=1000, f_favail=900)
    monkeypatch.setattr("scheduler.agent.disk_watch.os.statvfs", lambda _: disk)
    (work := tmp_path / "work").mkdir()
    (video := tmp_path / "video").write_bytes(bytes(4 << 20))
    with video.open("rb") as download, subprocess.Popen(["cat"], stdin=subprocess.PIPE, stderr=download) as app:
        video.unlink()
        watch = DiskWatch((work,), limit_bytes=1 << 20, processes=lambda: [app.pid], has_volumes=True)
        assert watch.look() is None
        disk.f_bavail = 1000
        assert watch.look() == "disk limit exceeded: 4 MiB of disk used, 1 MiB allowed"


@pytest.mark.parametrize("shortage", [{"f_bavail": 1000}, {"f_favail": 10}], ids=["space", "inodes"])
def test_a_soft_limit_applies_only_while_the_disk_is_nearly_full(
    shortage: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SimpleNamespace(f_frsize=4096, f_blocks=1 << 20, f_bavail=1 << 19, f_files=1000, f_favail=900)
    monkeypatch.setattr("scheduler.agent.disk_watch.os.statvfs", lambda _: disk)
    (tmp_path / "large").write_bytes(bytes(4 << 20))
    large, modest = (DiskWatch((tmp_path,), limit, is_soft=True) for limit in (1 << 20, 8 << 20))
    assert (large.look(), large.used_bytes >> 20, large.is_due()) == (None, 4, False)
    vars(disk).update(shortage)
    assert large.is_due()
    assert large.look() == "disk limit exceeded: 4 MiB of disk used, 1 MiB allowed while the node's disk is nearly full"
    assert modest.look() is None


def test_a_file_that_is_linked_from_a_volume_does_not_count(tmp_path: Path) -> None:
    (tmp_path / "work").mkdir()
    for name, link in (("in-volume", "work/linked"), ("work/own", "work/own-again")):
        (tmp_path / name).write_bytes(bytes(1 << 20))
        (tmp_path / link).hardlink_to(tmp_path / name)
    used_bytes, entries = measure((tmp_path / "work",), skips_shared=True)
    assert (used_bytes >> 20, entries) == (1, 1)
