"""Earlier versions from the project's history, unpacked into a folder."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

RELEASED = "9701af0df39049877ba4f365546af05105291bdc"
"""The first release, at feature level 12."""

SECOND_RELEASE = "a037972864d20ee45ed888a8648d00dddac160d7"
"""The second release, at feature level 21."""

THIRD_RELEASE = "354acc73ade5f16da3532b186a085c57570ffb23"
"""Version 0.2.0, at feature level 29."""

FOURTH_RELEASE = "aafe687d86652969dd06d27042c6ba6c3a92bcc6"
"""The commit of version 0.3.0, at feature level 30, that wrote its fixtures."""

LAST_RELEASE, LAST_VERSION = "ec103fb00599d83b9f6d8a3ff98d31f6761317c9", "0.3.0"
"""The only release that runs in one mesh with the current version."""

ROOT = Path(__file__).parents[1]


class NoHistory(Exception):
    """This checkout is a shallow one, or none of git's."""


MISSING_CALLS = """import ctypes, signal


def pidfd_send_signal(descriptor, number):
    if ctypes.CDLL(None, use_errno=True).syscall(424, descriptor, number, 0, 0) < 0:
        raise OSError(ctypes.get_errno(), "cannot send the signal")


signal.pidfd_send_signal = pidfd_send_signal
"""
"""Old releases need this call, which portable builds of Python omit."""


def unpack(folder: Path, commit: str) -> dict[str, str]:
    """Put that program into a new folder; returns what makes a command, and the daemon that it starts, that one."""
    folder.mkdir()
    packed = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True)
    if packed.returncode:
        raise NoHistory(f"the project's history does not reach back to {commit[:10]}: {packed.stderr.decode()}")
    subprocess.run(["tar", "x", "-C", folder], input=packed.stdout, check=True)
    if not hasattr(signal, "pidfd_send_signal"):
        (folder / "sitecustomize.py").write_text(MISSING_CALLS)
    return {"PYTHONPATH": str(folder), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}
