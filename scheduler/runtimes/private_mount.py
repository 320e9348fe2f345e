"""A mount that exists only in the namespaces of one process, such as the store of an app's replicated volumes."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.runtimes import procfs

JOINER = str(Path(__file__).with_name("joiner.py"))


@dataclass(frozen=True, slots=True)
class PrivateMount:
    """Identifies the process by its pid and start time, so a later one with that pid is never taken for it."""

    pid: int
    start_time: int
    path: str  # on the machine, this is an empty folder

    def is_alive(self) -> bool:
        return procfs.is_running(self.pid, self.start_time)

    def joined(self, command: Sequence[str]) -> list[str]:
        """Return a command that runs this one where it sees the mount, or fails. The program's path is absolute."""
        python = os.path.realpath(sys.executable)
        return [python, "-I", "-S", JOINER, str(self.pid), str(self.start_time), self.path, *command]
