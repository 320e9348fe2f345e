"""The disk seam: one suite for the real folder and the one in memory."""

from __future__ import annotations

import errno
import os
import subprocess
from pathlib import Path

import pytest

from consensus.log.disk import Disk, NoSpace, RealDisk, is_disk_failure, read_file, replace_file
from mesh.errors import DiskError, MissingError
from tests.tiers import missing_in_kernel
from tests.unit.consensus.memory_disk import MemoryDisk
from tests.unit.consensus.page_cache import share_in_memory


@pytest.fixture(params=["real", "memory"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Disk:
    return RealDisk(tmp_path / "folder") if request.param == "real" else MemoryDisk()


def test_bytes_written_somewhere_are_read_there(disk: Disk) -> None:
    file = disk.create("one")
    disk.preallocate(file, 10_000)
    disk.pwrite(file, 5_000, b"here")
    disk.fsync(file)
    assert disk.size(file) == 10_000
    assert disk.read(file, 4_999, 6) == b"\0here\0"
    assert disk.read(file, 9_998, 10) == b"\0\0"
    disk.close(file)


def test_a_file_is_replaced_as_a_whole(disk: Disk) -> None:
    replace_file(disk, "one", b"first")
    replace_file(disk, "one", b"second")
    assert read_file(disk, "one") == b"second"
    assert disk.list() == ("one",)


def test_what_was_replaced_takes_no_memory_of_the_system(tmp_path: Path) -> None:
    if "tmpfs" in subprocess.run(["stat", "-f", "-c", "%T", tmp_path], capture_output=True, text=True).stdout:
        missing_in_kernel("the temporary directory is a tmpfs")
    disk = RealDisk(tmp_path)
    replace_file(disk, "one", bytes(1024 * 1024))
    assert share_in_memory(tmp_path / "one") < 0.5
    assert (tmp_path / "one").read_bytes() == bytes(1024 * 1024)


def test_what_is_not_there_is_missing_and_may_be_removed(disk: Disk) -> None:
    with pytest.raises(MissingError):
        disk.open("none")
    disk.remove("none")
    assert disk.list() == ()


def test_there_is_some_room(disk: Disk) -> None:
    assert disk.free_bytes() > 0


def failing(number: int) -> object:
    def fail(*arguments: object) -> int:
        raise OSError(number, os.strerror(number))

    return fail


def test_a_full_disk_is_told_from_a_failing_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = RealDisk(tmp_path)
    file = disk.create("one")
    monkeypatch.setattr(os, "pwrite", failing(errno.ENOSPC))
    with pytest.raises(NoSpace):
        disk.pwrite(file, 0, b"x")
    monkeypatch.setattr(os, "pwrite", failing(errno.EIO))
    with pytest.raises(DiskError):
        disk.pwrite(file, 0, b"x")


def test_a_sync_that_finds_the_disk_full_has_failed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = RealDisk(tmp_path)
    file = disk.create("one")
    monkeypatch.setattr(os, "fdatasync", failing(errno.ENOSPC))
    with pytest.raises(DiskError):
        disk.fsync(file)


def test_only_the_owner_can_read_what_is_written(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path / "folder")
    disk.close(disk.create("one"))
    assert (tmp_path / "folder").stat().st_mode & 0o077 == 0
    assert (tmp_path / "folder" / "one").stat().st_mode & 0o077 == 0


def test_a_failure_of_the_disk_is_told_from_other_errors_of_the_host() -> None:
    for code in (errno.EIO, errno.ENOSPC, errno.EDQUOT, errno.EROFS):
        assert is_disk_failure(OSError(code, "x"))
    assert not is_disk_failure(OSError(errno.ECONNRESET, "x"))
    assert not is_disk_failure(OSError("no number"))
    assert not is_disk_failure(DiskError("told already"))


def test_where_a_write_and_its_sync_cannot_be_one_call_they_are_two(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> int:
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.setattr(os, "pwritev", refuse)
    synced: list[int] = []
    monkeypatch.setattr(os, "fdatasync", synced.append)
    disk = RealDisk(tmp_path)
    file = disk.create("log")
    for offset, payload in enumerate((b"a", b"b")):
        disk.pwrite_synced(file, offset, payload)
    assert disk.read(file, 0, 9) == b"ab"
    assert synced == [file, file]
