"""The messages between the daemon and the worker.

The daemon writes a request to standard input as one JSON line. The worker answers with JSON lines on standard error,
the last of which is {"result": ...} or {"error": ...}. An archive follows the request, or goes to standard output.
"""

from __future__ import annotations

import json
import sys
from typing import Any

NAME_CHARACTERS_MAX = 200

USAGE, DISK, FAILED = "usage", "disk", "failed"


class WorkerError(Exception):
    """A failure with a cause that the user can act on. The daemon adds the name of the operation."""

    def __init__(self, why: str, *, hint: str = "", kind: str = FAILED) -> None:
        super().__init__(why)
        self.why, self.hint, self.kind = why, hint, kind


def send(**message: Any) -> None:
    sys.stderr.write(json.dumps(message) + "\n")
    sys.stderr.flush()


def receive() -> Any:
    line = sys.stdin.buffer.readline()
    if not line:
        raise WorkerError("the node stopped")
    return json.loads(line)


def quoted(name: str) -> str:
    """Quote a file name for a message, with control characters and invalid bytes escaped."""
    half = NAME_CHARACTERS_MAX // 2
    return repr(name if len(name) <= NAME_CHARACTERS_MAX else f"{name[:half]}...{name[-half:]}")


def mebibytes(size: int) -> str:
    return f"{size / 2**20:,.1f} MiB"
