"""The child process of `calls.py`. It reads a function, calls it, and writes the result or the error."""

from __future__ import annotations

import _thread
import os
import pickle
import sys

from mesh.errors import FreecloudError


def main() -> None:
    work = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the daemon
    _thread.start_new_thread(_end_with_daemon, ())
    outcome: tuple[object, Exception | None]
    try:
        outcome = work(), None
    except (FreecloudError, OSError) as error:
        outcome = None, error
    sys.stdout.buffer.write(pickle.dumps(outcome))
    sys.stdout.buffer.flush()
    os._exit(0)


def _end_with_daemon() -> None:
    """Exit when the standard input closes, so that the next daemon has the folders to itself."""
    os.read(0, 1)
    os._exit(1)
