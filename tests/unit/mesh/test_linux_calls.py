"""What a Python without names for them can do all the same."""

from __future__ import annotations

import os
import select
import subprocess
import sys

import pytest

from mesh.loop.linux_calls import memory_file, process_descriptor

NAMES = ("memfd_create", "pidfd_open")


@pytest.fixture(params=["this Python", "one made for old systems"], autouse=True)
def calls(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "this Python":
        for name in NAMES:
            monkeypatch.delattr(os, name, raising=False)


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


def test_what_the_kernel_refuses_is_an_error() -> None:
    with pytest.raises(OSError, match="process"):
        process_descriptor(2**22 + 1)
