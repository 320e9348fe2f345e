"""Starts the driver, and reaches its mount through /proc."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

import pytest

ROOT = Path(__file__).resolve().parents[3]
NEEDS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="creating a FUSE device needs root")


class Mounted:
    """A store in `folder`, served by root, or by the ordinary user `user`, whose group is `user + 1`.

    With both `user` and `first_id`, the server is root of a user namespace like that of the user's containers.
    """

    def __init__(
        self, folder: Path, *, user: int = 0, first_id: int = 0, count: int = 65536, disk_bytes: int = 0
    ) -> None:
        self.folder = folder
        self._arguments = [str(folder), str(user), str(first_id), str(count), str(disk_bytes)]
        if user:
            os.chown(folder, user, user + 1)
        self._start()

    def _start(self) -> None:
        command = [sys.executable, "-m", "tests.unit.volume_filesystem.driver", *self._arguments]
        self.process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.path = Path(f"/proc/{self.process.pid}/root{self._state()['mount_point']}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def _state(self) -> dict[str, Any]:
        line = self.process.stdout.readline()
        assert line, "the driver has exited"
        return json.loads(line)

    def send(self, command: str = "cut") -> dict[str, Any]:
        """Send a command of the driver or the name of a method of the server, cut a frame, and return the state."""
        os.write(self.process.stdin.fileno(), command.encode())
        return self._state()

    def wait_for(self, **expected: object) -> None:
        wait_until(lambda: expected.items() <= self.send().items())

    def kill(self) -> None:
        if self.process.returncode is None:
            self.process.kill()
            self.process.communicate(timeout=10)

    def crash_and_restart(self) -> None:
        """Lose what is not committed and all that the kernel has cached. `path` changes."""
        self.kill()
        self._start()


def wait_until(condition: Callable[[], object], seconds: float = 10) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.005)
