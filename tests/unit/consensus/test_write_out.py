"""A file goes to the disk in slices; a slice that fails is never passed over, a system without the call is."""

from __future__ import annotations

import ctypes
import errno
from pathlib import Path

import pytest

from consensus.fsm import write_out
from consensus.fsm.encrypted_sqlite import sync
from consensus.fsm.write_out import SLICE_BYTES
from mesh.errors import DiskError


@pytest.fixture
def file(tmp_path: Path) -> str:
    (tmp_path / "state").write_bytes(bytes(2 * SLICE_BYTES + 1))
    return str(tmp_path / "state")


def answering(monkeypatch: pytest.MonkeyPatch, number: int) -> list[int]:
    """The system says so of each slice; returns where those begin that it was asked for."""
    offsets: list[int] = []

    def write_range(descriptor: int, offset: ctypes.c_int64, size_bytes: ctypes.c_int64, flags: int) -> int:
        offsets.append(offset.value)
        ctypes.set_errno(number)
        return -1 if number else 0

    monkeypatch.setattr(write_out, "_write_range", lambda: write_range)
    return offsets


def test_every_slice_is_written_the_last_and_short_one_too(file: str, monkeypatch: pytest.MonkeyPatch) -> None:
    offsets = answering(monkeypatch, 0)
    sync(file)
    assert offsets == [0, SLICE_BYTES, 2 * SLICE_BYTES]


def test_a_slice_that_fails_is_told_though_the_sync_would_say_nothing(
    file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    answering(monkeypatch, errno.EIO)
    with pytest.raises(DiskError, match="cannot sync"):
        sync(file)


def test_a_sandbox_without_the_call_is_asked_once(file: str, monkeypatch: pytest.MonkeyPatch) -> None:
    offsets = answering(monkeypatch, errno.ENOSYS)
    sync(file)
    assert offsets == [0]


def test_the_system_is_really_asked() -> None:
    with Path("/proc/self/exe").open("rb") as regular:
        write_out.write_out(regular.fileno())
        write_range = write_out._write_range()
        assert write_range is not None
        assert write_range(-1, ctypes.c_int64(0), ctypes.c_int64(0), 0) == -1
        assert ctypes.get_errno() == errno.EBADF
