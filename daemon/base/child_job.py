"""The main function of a child process of the daemon. `daemon.base.children` is the daemon's side.

The child's argument is the descriptor of a pipe that closes when the daemon ends. Each message is one line of JSON:

    daemon   the job, and any further messages that the job defines
    child    {"progress": TEXT}, or other messages that the job defines
             {"bytes": LENGTH}, followed by that many bytes
             {"result": {...}} | {"error": {"code", "kind", "what", "why", "hint"}}     last
"""

from __future__ import annotations

import ctypes
import json
import os
import resource
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NoReturn

from mesh.errors import FailedError, FreecloudError
from query.channel.lifeline import die_with

PR_SET_DUMPABLE = 4
TEXT_CHARS_MAX = 2000

_writing = threading.Lock()


def send(**message: Any) -> None:
    """Send a message to the daemon, from any thread."""
    _write(message, b"")


def send_bytes(content: bytes) -> None:
    _write({"bytes": len(content)}, content)


def _write(message: dict[str, Any], content: bytes) -> None:
    with _writing:
        sys.stdout.buffer.write(json.dumps(message).encode() + b"\n")
        sys.stdout.buffer.write(content)
        sys.stdout.buffer.flush()


def messages() -> Iterator[Any]:
    """Yield the daemon's messages that follow the job."""
    return map(json.loads, sys.stdin)


def progress(text: str) -> None:
    send(progress=text[:TEXT_CHARS_MAX])


def unexpected(error: BaseException, name: str) -> FreecloudError:
    """Describe a bug by its type and place. Its message may quote a token."""
    import traceback

    frame = traceback.extract_tb(error.__traceback__)[-1]
    why = f"{type(error).__name__} in {Path(frame.filename).name}, line {frame.lineno}"
    hint = "restart the node if freecloud was upgraded; otherwise report this bug"
    return FailedError(f"{name} failed", why=why, hint=hint, code="keeper.crashed")


def exit_with_error(caught: BaseException, name: str) -> NoReturn:
    """Send an error as the last message, and exit. Any thread may call this."""
    error = caught if isinstance(caught, FreecloudError) else unexpected(caught, name)
    texts = {key: getattr(error, key)[:TEXT_CHARS_MAX] for key in ("what", "why", "hint")}
    send(error={"code": error.stable_code, "kind": error.kind.value, **texts})
    os._exit(0)


def run_job(work: Callable[[dict[str, Any]], dict[str, Any]], name: str) -> NoReturn:
    """Read the job, send what `work` returns or raises, and exit. `name` describes the process in an error."""
    die_with(int(sys.argv[1]))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    # The limit does not apply if the system pipes core dumps to a program. This also keeps debuggers out.
    if ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:
        sys.exit("cannot disable core dumps")
    try:
        last = work(json.loads(sys.stdin.readline()))
    except Exception as error:
        exit_with_error(error, name)
    send(**last)
    os._exit(0)  # a thread may be blocked on standard input
