"""The main function of a child process that does one job. `daemon.base.children` is the daemon's side.

The child's argument is the descriptor of a pipe that closes when the daemon ends. Each message is one line of JSON:

    daemon   the job
    child    {"progress": TEXT}
             {"result": {...}} | {"error": {"code", "kind", "what", "why", "hint"}}     last
"""

from __future__ import annotations

import ctypes
import json
import os
import resource
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mesh.errors import FailedError, FreecloudError
from query.channel.lifeline import die_with

PR_SET_DUMPABLE = 4
TEXT_CHARS_MAX = 2000


def send(**message: Any) -> None:
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


def progress(text: str) -> None:
    send(progress=text[:TEXT_CHARS_MAX])


def unexpected(error: Exception, name: str) -> FreecloudError:
    """Describe a bug by its type and place. Its message may quote a token."""
    import traceback

    frame = traceback.extract_tb(error.__traceback__)[-1]
    why = f"{type(error).__name__} in {Path(frame.filename).name}, line {frame.lineno}"
    hint = "restart the node if freecloud was upgraded; otherwise report this bug"
    return FailedError(f"{name} failed", why=why, hint=hint, code="keeper.crashed")


def run_job(work: Callable[[dict[str, Any]], dict[str, Any]], name: str) -> None:
    """Read the job, send what `work` returns or raises, and exit. `name` describes the process in an error."""
    die_with(int(sys.argv[1]))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    # The limit does not apply if the system pipes core dumps to a program. This also keeps debuggers out.
    if ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:
        sys.exit("cannot disable core dumps")
    try:
        last = work(json.loads(sys.stdin.readline()))
    except Exception as caught:
        error = caught if isinstance(caught, FreecloudError) else unexpected(caught, name)
        texts = {key: getattr(error, key)[:TEXT_CHARS_MAX] for key in ("what", "why", "hint")}
        last = {"error": {"code": error.stable_code, "kind": error.kind.value, **texts}}
    send(**last)
    os._exit(0)  # a thread may be blocked on standard input
