"""Downloads under the rules of Windows and macOS: file names, letter case and locks."""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli.main import main
from cli.storage import file_names
from tests.unit.cli.memory_bucket import Bucket, put_in_place

DOWN = [["storage", "download", "mine"], ["storage", "sync", "mine", "--down"]]


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    monkeypatch.chdir(tmp_path)
    return put_in_place(monkeypatch, tmp_path)


@pytest.fixture
def windows(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lock with msvcrt, and refuse to rename or delete a file that is open."""

    def locking(descriptor: int, mode: int, size_bytes: int) -> None:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise PermissionError(errno.EACCES, "Permission denied") from None

    def unless_open(act: Any) -> Any:
        def guarded(path: Path, *others: Any, **flags: Any) -> Any:
            for link in list(Path("/proc/self/fd").iterdir()):
                is_open = False
                with suppress(OSError):
                    is_open = link.samefile(path)
                if is_open:
                    raise PermissionError(errno.EACCES, "the file is being used by another process")
            return act(path, *others, **flags)

        return guarded

    monkeypatch.setattr(file_names, "SYSTEM", "win32")
    monkeypatch.setitem(sys.modules, "fcntl", None)
    monkeypatch.setitem(sys.modules, "msvcrt", SimpleNamespace(locking=locking, LK_NBLCK=2))
    for name in ("O_NOFOLLOW", "O_NONBLOCK", "geteuid", "fchmod"):
        monkeypatch.delattr(os, name)
    for name in ("replace", "unlink"):
        monkeypatch.setattr(Path, name, unless_open(getattr(Path, name)))


@pytest.mark.parametrize("down", DOWN)
@pytest.mark.parametrize("name", ["..\\..\\a", "C:/a", "C:a", "\\a", "a:stream", ".. /a", "a.", "NUL", "com1.c", "a?"])
def test_windows_refuses_a_key_that_is_no_plain_path(windows: None, bucket: Bucket, down: list[str], name: str) -> None:
    bucket.objects = {f"mine/{name}": b"x"}
    assert main(down) == 2
    assert not list(Path().iterdir())


@pytest.mark.parametrize("down", DOWN)
def test_windows_resumes_replaces_and_cleans_up(windows: None, bucket: Bucket, down: list[str]) -> None:
    for content, breaks_off_at in ((b"empty partial", 0), (b"abandoned", 3), (b"0123456789", 4)):
        bucket.objects["mine/console.txt"], bucket.breaks_off_at = content, breaks_off_at
        assert main(down) == 5
    Path("mine/console.txt").write_bytes(b"old")
    assert main([*down, "--yes"]) == 0
    assert bucket.fetched[-1] == ("mine/console.txt", 4)
    assert {path.name: path.read_bytes() for path in Path("mine").iterdir()} == {"console.txt": b"0123456789"}


@pytest.mark.parametrize("down", DOWN)
@pytest.mark.parametrize(("system", "name", "status"), [("win32", "É", 2), ("darwin", "e\u0301", 2), ("linux", "É", 0)])
def test_keys_that_would_share_a_file_are_refused(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, down: list[str], system: str, name: str, status: int
) -> None:
    monkeypatch.setattr(file_names, "SYSTEM", system)
    bucket.objects = {"mine/é": b"1", f"mine/{name}": b"2"}
    assert main(down) == status


def test_sync_does_not_delete_a_file_for_its_letter_case(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """A hard link stands in for the second spelling of one name."""
    monkeypatch.setattr(file_names, "SYSTEM", "darwin")
    bucket.objects = {"mine/readme": b"1"}
    Path("mine").mkdir()
    Path("mine/README").write_bytes(b"1")
    Path("mine/readme").hardlink_to("mine/README")
    assert main(["storage", "sync", "mine", "--down", "--delete"]) == 0
    assert Path("mine/README").exists()
