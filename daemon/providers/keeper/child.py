"""The child process that opens the vault and calls providers for the daemon.

Its argument is the descriptor of a pipe that closes when the daemon ends. Each message is one line of JSON:

    daemon   {"job": "task" | "rotate" | "watch", "socket": PATH, "vault_key" | "node_key": HEX, ...}
             {"nodes": [...]}                           for "watch", whenever the list changes
    child    {"progress": TEXT}
             {"node": NAME, "trouble": TEXT}            for "watch"; the text is empty after a recovery
             {"result": {...}} | {"question": TEXT} | {"error": {"code", "kind", "what", "why", "hint"}}     last

The job "remote" changes to binary frames after its first message; see `daemon.files.remotes.child`.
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

NAME = "the process that calls the provider"
PR_SET_DUMPABLE = 4
TEXT_CHARS_MAX = 2000


def send(**message: Any) -> None:
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


def progress(text: str) -> None:
    send(progress=text[:TEXT_CHARS_MAX])


def run(job: dict[str, Any]) -> dict[str, Any]:
    """Do a job, and return the last message."""
    if job["job"] == "remote":
        from daemon.files.remotes.child import serve

        serve(job, send, _unexpected)
        return {"result": {}}
    from daemon.client import Client
    from daemon.providers.vault import open_as_keeper, open_with_key
    from scheduler.providers.api import on_wait

    if job["job"] == "watch":
        from daemon.providers.keeper.log_watch import watch

        watch(Path(job["socket"]), bytes.fromhex(job["node_key"]), sys.stdin, send)
    on_wait.set(progress)
    client = Client(Path(job["socket"]))
    if "vault_key" in job:
        vault = open_with_key(client, bytes.fromhex(job["vault_key"]))
    else:
        vault = open_as_keeper(client, bytes.fromhex(job["node_key"]))
    if job["job"] == "rotate":
        from daemon.providers.rotation import rotate

        done = rotate(vault, job["provider"], progress=progress, if_issued_ms=job["issued_ms"], is_attended=False)
        return {"result": done}
    from daemon.providers.keeper.actions import perform

    return perform(client, vault, job["request"], progress)


def _unexpected(error: Exception, name: str = NAME) -> FreecloudError:
    """Describe a bug by its type and place. Its message may quote a token."""
    import traceback

    frame = traceback.extract_tb(error.__traceback__)[-1]
    why = f"{type(error).__name__} in {Path(frame.filename).name}, line {frame.lineno}"
    hint = "restart the node if freecloud was upgraded; otherwise report this bug"
    return FailedError(f"{name} failed", why=why, hint=hint, code="keeper.crashed")


def main(work: Callable[[dict[str, Any]], dict[str, Any]] = run, name: str = NAME) -> None:
    die_with(int(sys.argv[1]))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    # The limit does not apply if the system pipes core dumps to a program. This also keeps debuggers out.
    if ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:
        sys.exit("cannot disable core dumps")
    try:
        last = work(json.loads(sys.stdin.readline()))
    except Exception as caught:
        error = caught if isinstance(caught, FreecloudError) else _unexpected(caught, name)
        texts = {key: getattr(error, key)[:TEXT_CHARS_MAX] for key in ("what", "why", "hint")}
        last = {"error": {"code": error.stable_code, "kind": error.kind.value, **texts}}
    send(**last)
    os._exit(0)  # a thread may be blocked on standard input


if __name__ == "__main__":
    main()
