"""Starts and ends a member process.

Standard input is the owner's control connection, whose first message has the options and the duty. The only argument is
the store's path, for those who read a list of processes.
"""

from __future__ import annotations

import _socket
import errno
import fcntl
import gc
import os
import time
from pathlib import Path

from mesh.errors import ConflictError, DamagedError, DiskError, FreecloudError, MissingError, UpgradeNeeded
from mesh.loop.allocator import use_one_arena
from scheduler.runtimes.procfs import start_time_of
from scheduler.volumes.member import control, output
from scheduler.volumes.member.control import Failure, Options
from scheduler.volumes.member.control_socket import Connection
from scheduler.volumes.member.process import Process
from scheduler.volumes.store.failures import DiskFullError
from scheduler.volumes.store.store import Store

LOCK_ATTEMPTS = 20
LOCK_PAUSE_S = 0.05
"""The daemon takes the lock for a moment to see whether it is free."""

CAUSES: tuple[tuple[type[FreecloudError], str], ...] = (
    (DiskFullError, control.DISK_FULL),
    (DiskError, control.DISK_ERROR),
    (DamagedError, control.DAMAGED),
    (MissingError, control.MISSING),
    (ConflictError, control.FOREIGN),
    (UpgradeNeeded, control.FOREIGN),
)


def main() -> None:
    if os.fork():
        os._exit(0)
    os.setsid()
    os.umask(0o077)
    use_one_arena()
    channel = _socket.socket(fileno=os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    process, owner = None, Connection(channel)
    try:
        process = _start(control.unpack(channel.recv(control.MESSAGE_BYTES_MAX)))
        process.control.owner = process.control.add(channel)
        owner.send(status=process.status())
        process.run()
        output.log("stopped")
        last_message = {}
    except BaseException as error:
        failure = _failure_of(error)
        output.log(f"exiting ({failure.cause}): {failure.why}")
        last_message = {"cause": failure.cause, "why": failure.why}
    listener = owner if process is None else process.control.owner
    if listener is not None:
        listener.send(**last_message)
    os._exit(1 if last_message else 0)  # nothing is flushed or closed, because the store may have failed


def _start(request: dict[str, dict[str, object]]) -> Process:
    options, duty = control.read_options(request["options"]), control.read_duty(request["duty"])
    path = Path(options.store)
    is_new = not Store.exists(path)
    if is_new and not (options.may_create and options.role == control.FOLLOWER):
        raise Failure(control.MISSING, f"there is no store in {path}")
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    _lock(path / control.LOCK_NAME)
    output.redirect(str(path / control.LOG_NAME))
    output.log(f"starting as {options.role}: {duty}")
    if options.role == control.PRIMARY:
        _enter_namespaces(options)
    store = Store.open(path, options.group_id) if Store.exists(path) else Store.create(path, options.group_id)
    process = Process(options, duty, store)
    gc.freeze()
    return process


def _lock(path: Path) -> None:
    """Take the store's lock for the life of the process, and write the pid and the start time into it."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    for _ in range(LOCK_ATTEMPTS):
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            time.sleep(LOCK_PAUSE_S)
        else:
            os.pwrite(descriptor, f"{os.getpid()} {start_time_of(os.getpid())}".ljust(40).encode(), 0)
            return
    raise Failure(control.LOCKED, f"another process has locked {path}")


def _enter_namespaces(options: Options) -> None:
    from scheduler.volumes.filesystem import mounting

    if options.mount is None:
        raise Failure(control.NO_MOUNT, "the options name no mount point")
    try:
        mounting.enter_namespaces()
    except mounting.MountError as error:
        raise Failure(control.NO_MOUNT, str(error)) from error


def _failure_of(error: BaseException) -> Failure:
    if isinstance(error, Failure):
        return error
    for kind, cause in CAUSES:
        if isinstance(error, kind):
            return Failure(cause, str(error))
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        return Failure(control.DISK_FULL, str(error))
    import traceback

    output.log("".join(traceback.format_exception(error)))
    return Failure(control.CRASHED, f"{type(error).__name__}: {error}"[:1000])


if __name__ == "__main__":
    main()
