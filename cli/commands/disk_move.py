"""`freecloud disk move`: have the running node move its data, or move that of a stopped node in this process."""

from __future__ import annotations

import argparse
import os
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.commands.up import absolute_path
from cli.options import client_of, home_of, node_of, require_linux
from mesh.errors import FailedError, FreecloudError, MissingError, RefusedError, UnreachableError, UsageError

if TYPE_CHECKING:
    from cli.documents import DiskMoved
    from daemon.client import Client
    from daemon.config.home import Home

SILENCE_S = 3600.0
"""The longest silence of the daemon. It reports nothing while it deletes a copy."""

POLL_S = 0.2


def configure(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "directory",
        metavar="DIR",
        nargs="?",
        type=absolute_path,
        help="new or empty directory on the disk; the state directory moves the data back",
    )
    parser.add_argument("--cancel", action="store_true", help="delete the partial copy of an interrupted move")
    parser.add_argument(
        "--accept", action="store_true", help="use this node's data in DIR although it is from another time"
    )


def run(options: argparse.Namespace) -> int:
    require_linux("freecloud disk move")
    from daemon.config.data_record import read_record, shown_path
    from daemon.config.home import Home, daemon_pid

    if bool(options.directory) == options.cancel or (options.cancel and options.accept):
        raise UsageError("give either a directory or --cancel", hint="example: freecloud disk move /mnt/data/freecloud")
    if node_of(options) is not None or options.only:
        raise UsageError("cannot move the data of another node", hint="run the command on that node's machine")
    home, progress = Home(home_of(options)), output.Progress()
    try:
        if daemon_pid(home) is None:
            warnings = _move_stopped(home, options, progress)
        else:
            warnings = _move_running(home, options, progress)
    except KeyboardInterrupt:
        progress.end()
        output.note("interrupted: the data is safe; repeat the command to continue")
        raise
    finally:
        progress.end()
    moved: DiskMoved = {"directory": str(shown_path(home, read_record(home).current)), "warnings": warnings}
    if options.json:
        output.result(moved)
        return 0
    for warning in warnings:
        output.warn(warning)
    output.note(f"the node's data is in {moved['directory']}")
    return 0


def _move_running(home: Home, options: argparse.Namespace, progress: output.Progress) -> list[str]:
    from cli.service.installation import other_service_of
    from cli.service.processes import Daemon

    client = client_of(options, tell_age=False)  # the node briefly has no leader while it restarts
    stop_first = "stop it with `freecloud down`, and repeat the command"
    if options.accept:
        raise RefusedError("cannot use --accept while the node is running", hint=stop_first)
    try:
        if not client.get("/v1/status")["node"]["trusted"]:
            raise RefusedError("an untrusted node cannot move its data while it runs", hint=stop_first)
    except FreecloudError as error:
        if error.stable_code != "daemon.no-data-disk":
            raise
        hint = f"mount the disk; if it has a new path, {stop_first}"
        raise RefusedError(error.what, why=error.why, hint=hint, code="disk.absent") from error
    if options.cancel:
        return list(client.call("DELETE", "/v1/disk/move", timeout=SILENCE_S)["warnings"])
    restarts, body = False, {"directory": options.directory}
    with closing(client.lines("POST", "/v1/disk/move", body=body, timeout=SILENCE_S)) as lines:
        for line in lines:
            progress.show(line["text"])
            if restarts := line["restarts"]:
                break
    if not restarts:
        return []
    _follow_restart(home, client, progress)
    with suppress(FailedError):  # the daemon runs in a container
        if (daemon := Daemon.find(home)) is not None and other_service_of(daemon) and os.geteuid() == 0:
            return [
                "run `freecloud service install` again, so that a shutdown stops the node before it unmounts a disk"
            ]
    return []


def _follow_restart(home: Home, client: Client, progress: output.Progress) -> None:
    """Wait until the node serves again, and has deleted the old copy."""
    from daemon.config.data_record import Phase, read_record
    from daemon.config.home import daemon_pid

    while True:
        record = read_record(home)
        try:
            client.get("/v1/status")
        except FreecloudError as error:
            if error.stable_code == "daemon.no-data-disk":
                raise
            if daemon_pid(home) is None:
                hint = "start it with `freecloud up`; it then continues the move"
                raise UnreachableError("the daemon has stopped", hint=hint, code="daemon.absent") from error
            if error.stable_code == "daemon.moving-data":
                progress.show(error.why)
        else:
            if record.problem:
                what = "the data was not moved" if record.target else "the data has moved, but its old copy remains"
                raise FailedError(what, why=record.problem, code="disk.move-failed")
            if record.phase is Phase.NONE:
                return
            if record.phase is Phase.DELETING:
                progress.show("the node is running again; deleting the old copy")
        time.sleep(POLL_S)


def _move_stopped(home: Home, options: argparse.Namespace, progress: output.Progress) -> list[str]:
    import trio

    from daemon.config.home import HomeLock
    from daemon.config.ownership import check_owner
    from daemon.disk import move
    from daemon.disk.directory import adopt
    from daemon.local.disk_reserve import DiskReserve

    async def report(text: str) -> None:
        progress.show(text)

    async def work() -> str:
        if options.cancel:
            return await move.cancel(home)
        path = Path(options.directory).resolve()  # noqa: ASYNC240 (nothing else runs in this loop)
        if not adopt(home, path, accepts_loss=options.accept) and options.accept:
            raise RefusedError(f"{path} does not hold this node's data", code="disk.foreign")
        if await move.move_stopped(home, path, report):
            progress.show("deleting the old copy")
        return await move.delete_old(home)

    check_owner(home.root)
    if not os.access(home.lock, os.W_OK):
        hint = "check --home, and run this as the node's user; for a new node, use `freecloud up --data-dir DIR`"
        raise MissingError(f"you have no node in {home.root}", hint=hint)
    os.umask(0o077)
    DiskReserve(home).make_room_to_start()
    home.prepare()
    lock = HomeLock.take(home)
    try:
        with move.one_at_a_time(home):
            warning = trio.run(work)
    finally:
        lock.release()
    return [warning] if warning else []
