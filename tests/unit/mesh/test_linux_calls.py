"""What a Python without names for them can do all the same."""

from __future__ import annotations

import errno
import os
import select
import signal
import subprocess
import sys

import pytest

from mesh.loop.linux_calls import copy_range, memory_file, process_descriptor, signal_process
from scheduler.builds.trees import copy_tree

NAMES = ("os.copy_file_range", "os.memfd_create", "os.pidfd_open", "signal.pidfd_send_signal")


@pytest.fixture(params=["this Python", "one made for old systems"], autouse=True)
def calls(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "this Python":
        for name in NAMES:
            monkeypatch.delattr(name, raising=False)


def test_a_file_in_memory_keeps_what_is_written_and_is_not_inherited() -> None:
    descriptor = memory_file("notes")
    try:
        os.write(descriptor, b"kept")
        assert os.pread(descriptor, 10, 0) == b"kept"
        assert not os.get_inheritable(descriptor)
    finally:
        os.close(descriptor)


def test_a_descriptor_tells_that_its_process_has_ended() -> None:
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        descriptor = process_descriptor(process.pid)
        try:
            assert not select.select([descriptor], [], [], 0)[0]
            process.communicate(b"\n")
            assert select.select([descriptor], [], [], 60)[0]
        finally:
            os.close(descriptor)


def test_a_signal_reaches_the_process_of_a_descriptor_until_it_has_ended() -> None:
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        descriptor = process_descriptor(process.pid)
        try:
            signal_process(descriptor, signal.SIGTERM)
            assert process.wait(60) == -signal.SIGTERM
            with pytest.raises(ProcessLookupError):
                signal_process(descriptor, signal.SIGTERM)
        finally:
            os.close(descriptor)


def test_a_range_is_copied_from_the_offsets_of_both_files(tmp_path) -> None:
    (tmp_path / "source").write_bytes(b"grey heron")
    with (tmp_path / "source").open("rb") as source, (tmp_path / "target").open("wb") as target:
        assert [copy_range(source.fileno(), target.fileno(), 6) for _ in range(3)] == [6, 4, 0]
        with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
            copy_range(target.fileno(), source.fileno(), 6)
    assert (tmp_path / "target").read_bytes() == b"grey heron"


def test_the_result_of_a_build_is_copied(tmp_path) -> None:
    (tmp_path / "built").mkdir()
    (tmp_path / "built/module.py").write_bytes(content := os.urandom(300_000))
    copy_tree(tmp_path / "built", tmp_path / "replica", None)
    assert (tmp_path / "replica/module.py").read_bytes() == content


def test_what_the_kernel_refuses_is_an_error() -> None:
    with pytest.raises(OSError, match="process"):
        process_descriptor(2**22 + 1)
