"""The `freecloud` commands that the demo runs, each as a child process."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from cli.demo.failure import quote
from mesh.errors import FailedError


def freecloud(home: Path, *words: str, timeout_s: float, stdin: str = "") -> str:
    """Run a command for the demo node with this state directory and return its stdout.

    Raises:
        FailedError: The command failed or timed out.
    """
    command = [sys.executable, "-P", "-m", "cli.main", *words, "--home", str(home)]
    # FREECLOUD_NODE overrides --home, and would send the demo's app and files to the user's own mesh.
    environment = {name: value for name, value in os.environ.items() if name != "FREECLOUD_NODE"}
    what = f"`freecloud {words[0]}` failed on node {home.name}"
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, env=environment, timeout=timeout_s)
    except subprocess.TimeoutExpired as error:
        _show(words[0], (error.stderr or b"").decode(errors="replace"))
        raise FailedError(what, why=f"timed out after {timeout_s:.0f} s") from error
    if done.returncode != 0:
        _show(words[0], done.stderr)
        raise FailedError(what, why=f"it exited with status {done.returncode}; its output is above")
    return done.stdout


def _show(command: str, printed: str) -> None:
    if lines := printed.strip().splitlines():
        quote(f"`freecloud {command}` printed:", lines)
