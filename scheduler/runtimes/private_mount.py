"""A mount that exists only in the namespaces of one process, such as the store of an app's replicated volumes."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Sequence
from dataclasses import astuple
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.runtimes import procfs

JOINER = str(Path(__file__).with_name("joiner.py"))
JOINED_RECORD = "joined.json"


@dataclass(frozen=True, slots=True)
class PrivateMount:
    """Identifies the process by its pid and start time, so a later one with that pid is never taken for it."""

    pid: int
    start_time: int
    path: str  # on the machine, this is an empty folder
    cover: tuple[str, ...] = ()  # a folder in the mount, a folder of the machine that it hides, and what stays of that

    @property
    def stored_work(self) -> Path | None:
        return Path(self.cover[0]) if self.cover else None

    def is_alive(self) -> bool:
        return procfs.is_running(self.pid, self.start_time)

    def joined(self, command: Sequence[str]) -> list[str]:
        """Return a command that runs this one where it sees the mount, or fails. The program's path is absolute."""
        python = os.path.realpath(sys.executable)
        mount = (str(self.pid), str(self.start_time), self.path, str(len(self.cover)), *self.cover)
        return [python, "-I", "-S", JOINER, *mount, *command]


def note_mount(work: Path, mount: PrivateMount | None) -> None:
    """Record the mount that the runs in a replica's folder join. Blocks."""
    record = work.with_name(JOINED_RECORD)
    if mount is None:
        record.unlink(missing_ok=True)
    else:
        fresh = record.with_suffix(".new")
        fresh.touch(mode=0o600)
        fresh.write_text(json.dumps(astuple(mount)))
        fresh.rename(record)


def noted_mount(work: Path) -> PrivateMount | None:
    try:
        pid, start_time, path, cover = json.loads(work.with_name(JOINED_RECORD).read_bytes())
    except FileNotFoundError, ValueError:  # a power cut may truncate it
        return None
    return PrivateMount(pid, start_time, path, tuple(cover))
