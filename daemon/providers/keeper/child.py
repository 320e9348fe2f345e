"""The child process that opens the vault and calls providers for the daemon.

It uses the messages of `daemon.base.child_job`:

    daemon   {"job": "task" | "rotate" | "watch", "socket": PATH, "vault_key" | "node_key": HEX, ...}
             {"nodes": [...]}                           for "watch", whenever the list changes
    child    {"progress": TEXT}
             {"node": NAME, "trouble": TEXT}            for "watch"; the text is empty after a recovery
             {"result": {...}} | {"question": TEXT} | {"error": {...}}     last

The job "remote" changes to binary frames after its first message; see `daemon.files.remotes.child`.
"""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Any

from daemon.base.child_job import progress, run_job, send, unexpected

NAME = "the process that calls the provider"


def run(job: dict[str, Any]) -> dict[str, Any]:
    """Do a job, and return the last message."""
    if job["job"] == "remote":
        from daemon.files.remotes.child import serve

        serve(job, send, partial(unexpected, name=NAME))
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


def main() -> None:
    run_job(run, NAME)


if __name__ == "__main__":
    main()
