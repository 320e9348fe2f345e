"""Runs commands on a machine that is added over SSH, and defines the error that is sent back to the CLI."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

COMMAND_S = 1200.0


class Failure(Exception):
    """The error of a failed installation step on the SSH target, sent to the CLI with `FreecloudError`'s fields."""

    def __init__(self, what: str, *, why: str = "", hint: str = "", code: str = "ssh.failed") -> None:
        super().__init__(what)
        self.fields = {"what": what, "why": why, "hint": hint, "code": code}


def run(
    command: Sequence[str | Path],
    *,
    stdin: str = "",
    limit_s: float = COMMAND_S,
    extra: Mapping[str, str] | None = None,
    inherit: bool = True,
) -> subprocess.CompletedProcess[str]:
    """Run a command apart from the session's streams, and without the login's Python settings.

    Without `inherit`, its only variables are those in `extra`.
    """
    environment = {name: value for name, value in os.environ.items() if inherit and not name.startswith("PYTHON")}
    try:
        return subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=limit_s,
            env={**environment, **(extra or {})},
        )
    except subprocess.TimeoutExpired as error:
        raise Failure(f"{Path(command[0]).name} did not finish within {limit_s:.0f} s") from error


def cause(done: subprocess.CompletedProcess[str]) -> str:
    """Return the last line of a failed command's output, apart from pip's closing pointer to its manual."""
    lines = (done.stderr.strip() or done.stdout.strip()).splitlines()
    last = next((line.strip() for line in reversed(lines) if "ResolutionImpossible" not in line), "")
    return last.removeprefix("freecloud: ").removeprefix("ERROR: ") or f"it exited with status {done.returncode}"
