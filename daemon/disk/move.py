"""Moves a node's data folders to another directory. The process that calls this holds the state directory's lock.

Each step is recorded before the next begins (see `Phase`), so a crash at any moment leaves one valid copy:

1. `begin` claims the new directory, and `copy` fills and checks it while the node runs.
2. `finish` stops the apps, copies and checks the rest, and makes the new copy the valid one with one write.
3. `delete_old` deletes the old copy while the node runs again.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import shlex
import shutil
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import trio

from daemon.base.children import spawn
from daemon.cluster.level_hold import read_hold
from daemon.cluster.set_aside import SUFFIX
from daemon.config.data_record import (
    INCOMING,
    MARKER,
    MOVED,
    Directory,
    Marker,
    Phase,
    read_marker,
    read_record,
    shown_path,
    write_marker,
    write_record,
)
from daemon.config.home import DATA_FOLDERS, Home, sync_folder
from daemon.disk import target as checks
from daemon.disk.directory import data_in_use, locked, make_data_folder, why_absent
from daemon.local.app_processes import stop_shims
from mesh.errors import ConflictError, DiskError, ExhaustedError, FailedError, FreecloudError
from scheduler.containers import requirements
from scheduler.containers.wrapping import in_user_namespace

PROGRAM = (sys.executable, "-P", "-m", "daemon.disk.move_child")
REPEAT_S = 15.0
"""The last progress is repeated at this interval, so that a client can tell a slow disk from a dead daemon."""

Report = Callable[[str], Awaitable[None]]


@contextmanager
def one_at_a_time(home: Home) -> Iterator[None]:
    """Raise ConflictError if a step of a move is running. An OSError of the block becomes a DiskError."""
    try:
        with (home.root / "run" / "move.lock").open("wb") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise ConflictError("the node is already moving its data", code="disk.moving") from error
            yield
    except OSError as error:
        raise DiskError("cannot move the node's data", why=str(error)) from error


def is_running(home: Home) -> bool:
    try:
        with one_at_a_time(home):
            return False
    except ConflictError:
        return True


def warnings(home: Home) -> list[str]:
    """Describe an unfinished move, for `status`."""
    record = read_record(home)
    if record.phase is Phase.NONE:
        return []
    path = shown_path(home, record.target or record.current)
    repeat = shlex.join(["freecloud", "disk", "move", str(path)])
    why = record.problem or "it was interrupted"
    if record.target is None:
        return [f"the old copy of this node's data remains: {why}; run `{repeat}` again"] if record.problem else []
    if record.phase is Phase.FINISHING or is_running(home):
        return [f"this node is moving its data to {path}"]
    return [
        f"the move of this node's data to {path} has stopped: {why}; continue it with `{repeat}`, or delete the "
        "partial copy with `freecloud disk move --cancel`"
    ]


def begin(home: Home, path: Path) -> bool:
    """Claim a directory as the target, or resume a move to it. Return False if the data is there already. Blocks.

    Args:
        path: Has no links. That of the state directory moves the data back.
    """
    record, is_back = read_record(home), path == home.root.resolve()
    if path == shown_path(home, record.current).resolve():
        return False
    if read_hold(home.root) is not None:
        checks.refuse(path, "an upgrade of this node is unfinished", "finish or undo it; see `freecloud status`")
    name = INCOMING if is_back else str(path)
    if record.target is not None and record.target.path != name:
        why = f"a move to {shown_path(home, record.target)} is unfinished"
        checks.refuse(path, why, "run `freecloud disk move --cancel` first")
    checks.check_source(home, path)
    target, folder = record.target or Directory(name, secrets.token_hex(16)), home.root / name
    if not is_back:
        checks.check_place(home, path)
    is_claimed = _is_intact(home, target)
    if is_back:
        folder.mkdir(mode=0o700, exist_ok=True)
    elif not is_claimed:
        if record.current is not None and not why_absent(path) and _is_intact(home, replace(record.current, path=name)):
            checks.refuse(
                path, "it holds a copy of this node's data", "stop the node, and repeat this to use that copy"
            )
        checks.prepare_directory(path)
    write_record(home, replace(record, phase=Phase.COPYING, target=target, problem=""))
    if not is_back and not is_claimed:
        write_marker(folder, Marker(target.id, str(home.root)))
    for each in DATA_FOLDERS:
        make_data_folder(home.root / each)
    return True


def _is_intact(home: Home, directory: Directory) -> bool:
    """Check that a directory is present, and that no node has used it since the record was written."""
    if directory.is_in_home:
        return (home.root / directory.path).is_dir()
    path = Path(directory.path)
    marker = None if why_absent(path) else read_marker(path)
    return marker is not None and directory.matches(marker)


async def copy(home: Home, report: Report) -> None:
    """Copy and check the data, which may be in use. A copy that does not fit is deleted."""
    try:
        await _copy(home, "copy", report)
    except ExhaustedError:
        await cancel(home)
        raise
    except FreecloudError as error:
        write_record(home, replace(read_record(home), problem=str(error)))
        raise
    write_record(home, replace(read_record(home), phase=Phase.FINISHING))


async def finish(home: Home, report: Report) -> None:
    """Stop the apps, complete the copy and switch to it. The node must be stopped. A failure keeps the old copy."""
    with data_in_use(home):
        try:
            await report("stopping the apps")
            if not await trio.to_thread.run_sync(stop_shims, home):
                raise FailedError("cannot copy the last changes", why="an app has not stopped")
            await _copy(home, "finish", report)
        except (FreecloudError, OSError) as error:
            write_record(home, replace(read_record(home), phase=Phase.COPYING, problem=str(error)))
            raise
        record = read_record(home)
        assert record.target is not None
        current = None if record.target.is_in_home else record.target
        old = record.current or Directory(MOVED)
        write_record(home, replace(record, current=current, phase=Phase.SWITCHING, target=None, old=old))
    with data_in_use(home):  # replaces the links
        await report("the data has moved")


async def _copy(home: Home, task: str, report: Report) -> None:
    record = read_record(home)
    assert record.target is not None
    source, target = shown_path(home, record.current), home.root / record.target.path
    gone = DiskError(f"the new copy in {target} is not available", hint="mount its disk, and repeat the move")
    if not await trio.to_thread.run_sync(_is_intact, home, record.target):
        raise gone
    await trio.to_thread.run_sync(checks.check_source, home, target)
    with locked(target):
        await _run_child(home, {"task": task, "source": str(source), "target": str(target)}, report)
    if not await trio.to_thread.run_sync(_is_intact, home, record.target):
        raise gone


async def cancel(home: Home) -> str:
    """Delete the partial copy of a move that has not switched. Return a warning if it is out of reach."""
    record = read_record(home)
    if record.target is None:
        raise ConflictError("no move of this node's data is unfinished", code="disk.not-moving")
    write_record(home, replace(record, phase=Phase.COPYING))
    warning = await _delete(home, record.target)
    write_record(home, replace(record, phase=Phase.NONE, target=None, problem=""))
    return warning


async def delete_old(home: Home) -> str:
    """Delete the old copy, if a move has left one. Return a warning if it is out of reach."""
    record = read_record(home)
    if record.phase is not Phase.DELETING or record.old is None:
        return ""
    try:
        warning = await _delete(home, record.old)
    except FreecloudError as error:
        write_record(home, replace(record, problem=str(error)))
        raise
    if record.current is None:
        shutil.rmtree(home.root / INCOMING, ignore_errors=True)  # the switch has emptied it
    write_record(home, replace(record, phase=Phase.NONE, old=None, problem=""))
    return warning


async def _delete(home: Home, directory: Directory) -> str:
    folder = home.root / directory.path
    if not await trio.to_thread.run_sync(_is_intact, home, directory):
        if directory.is_in_home:
            return ""
        return f"nothing was deleted in {folder}, because it is not mounted or no longer holds this node's copy"
    with locked(folder):
        await _run_child(home, {"task": "delete", "target": str(folder)}, None)
        if directory.is_in_home:
            folder.rmdir()
        else:
            Home(folder).reserve.unlink(missing_ok=True)
            (folder / MARKER).unlink()
            sync_folder(folder)
    if kept := ", ".join(sorted(map(str, folder.glob(f"*{SUFFIX}")))):
        return f"the files that were set aside after a takeover were not moved, and are still in {kept}"
    return ""


async def _run_child(home: Home, job: dict[str, str], report: Report | None) -> None:
    async with spawn(_program(home), "the process that moves the data", stderr=None) as child:
        await child.send(job)
        message = {"progress": "preparing"}
        while "result" not in message:
            if report is not None:
                await report(message["progress"])
            with trio.move_on_after(REPEAT_S):
                message = await child.receive()


def _program(home: Home) -> list[str]:
    """Return the child's command. An ordinary user can read containers' files only in their user namespace."""
    has_containers = (home.containers / "storage").exists() or any(home.volumes.glob("*/containers"))
    if os.geteuid() == 0 or not has_containers:
        return list(PROGRAM)
    return in_user_namespace(requirements.own_id_maps(), list(PROGRAM))


async def move_stopped(home: Home, path: Path, report: Report) -> bool:
    """Move the data of a node that is not running, apart from deleting the old copy. Return False if it is there."""
    with data_in_use(home):
        await delete_old(home)
        if not await trio.to_thread.run_sync(begin, home, path):
            return False
        await copy(home, report)
    await finish(home, report)
    return True
