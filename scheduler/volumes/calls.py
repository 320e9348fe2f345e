"""Calls a blocking function that uses the files of volumes: in a thread, or in a child process for a mounted store.

The daemon itself never opens a store's mount. A thread that waited there for a standby could not be cancelled, and
would keep a stopped daemon's lock and ports. An ordinary daemon also has no access to a store of containers.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import cast

import trio

from mesh.errors import FailedError, UnavailableError
from scheduler.runtimes.abandoning import run_abandoning
from scheduler.runtimes.joiner import NOT_MOUNTED
from scheduler.runtimes.private_mount import PrivateMount

ENVIRONMENT = {"PATH": os.defpath, "LC_ALL": "C.UTF-8"}

_SCRIPT = "import sys; sys.path.insert(0, sys.argv[1]); from scheduler.volumes.called import main; main()"
CHILD = (sys.executable, "-I", "-X", "utf8", "-c", _SCRIPT, str(Path(__file__).parents[2]))


class NotMountedError(UnavailableError):
    """This node has no running primary for an app's replicated volumes."""

    def __init__(self, app: str) -> None:
        super().__init__(f"the replicated volumes of {app} are not mounted on this node", hint="try again")


async def call[**P, R](mount: PrivateMount | None, function: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
    """Call a function where it sees the mount, and the machine's files too. Its own exceptions pass through.

    Raises:
        NotMountedError: The mount's process has ended.
    """
    work = partial(function, *args, **kwargs)
    if mount is None:
        return await trio.to_thread.run_sync(work)
    app = Path(mount.path).parent.name
    try:
        result = await call_in_child(replace(mount, cover=()).joined(CHILD), work, app)
    except (FailedError, OSError) as error:
        if mount.is_alive():
            raise
        raise NotMountedError(app) from error
    if not mount.is_alive():  # a function may have taken the errors of a dead mount for missing files
        raise NotMountedError(app)
    return result


async def call_in_child[R](command: Sequence[str], work: Callable[[], R], app: str) -> R:
    """Call a function that `pickle` can name in a child process, which is killed if this is cancelled.

    Args:
        command: Ends with `CHILD`.
    """
    import pickle  # a node with only plain folders does not load it

    done = await run_abandoning(command, ENVIRONMENT, pickle.dumps(work))
    if done.returncode == NOT_MOUNTED:
        raise NotMountedError(app)
    if done.returncode:
        why = done.stderr[-300:].decode(errors="replace").strip() or f"exit status {done.returncode}"
        raise FailedError(f"cannot use the files of the volumes of {app}", why=why)
    result, error = pickle.loads(done.stdout)  # noqa: S301 - from this program's own unconfined child
    if error is not None:
        raise error
    return cast("R", result)
