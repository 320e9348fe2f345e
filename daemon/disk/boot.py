"""Runs a node only while its data disk is there, and completes a move of its data between two runs."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import trio

from daemon.config.data_record import Phase, read_record, shown_path, write_record
from daemon.config.home import Home
from daemon.disk.directory import adopt, data_in_use, why_absent
from daemon.disk.restarts import DataDiskGone, DataMoveDue
from daemon.local.disk_reserve import DiskReserve
from daemon.local.ready import Ready, say
from daemon.web.problems import problem
from mesh.errors import FreecloudError, UnavailableError
from mesh.loop.sleep import sleep_on_grid

LOOK_EVERY_S = 1.0
WAITING, MOVING = "daemon.no-data-disk", "daemon.moving-data"


async def run_with_data(home: Home, setting: Path | None, ready: Ready, run: Callable[[], Awaitable[None]]) -> None:
    """Call `run`, once the data disk is there, and again after a move of the data.

    Args:
        setting: The value of `data_dir`.

    Raises:
        DataDiskGone: The disk has gone under the running node. Its apps are stopped.
    """
    if setting is not None and _is_new(home, setting):
        adopt(home, await _resolved(setting))
    while await _wait_for_disk(home, ready):
        await _move_if_due(home, setting, ready)
        setting, current = None, read_record(home).current
        directory = None if current is None else Path(current.path)
        try:
            with data_in_use(home):
                if directory is not None:  # which may be new, or have just been mounted
                    DiskReserve(home).make_room_to_start()
                    DiskReserve(home).refill()
                why = await _run_watched(home, directory, run)
        except DataMoveDue:
            continue
        except Exception:
            if directory is None or not (why := why_absent(directory)):
                raise
        if not why:
            return
        from daemon.local.app_processes import stop_shims

        say(f"the data disk has gone: {why}; stopping the apps")
        await trio.to_thread.run_sync(stop_shims, home)
        raise DataDiskGone("the data disk has gone", why=why)


async def _run_watched(home: Home, directory: Path | None, run: Callable[[], Awaitable[None]]) -> str:
    """Run the node. If its data disk goes away, cancel it and return the reason."""
    why, failure = "", None

    async def watch(directory: Path) -> None:
        nonlocal why
        opened = await trio.Path(directory).stat()
        while not why:
            await sleep_on_grid(LOOK_EVERY_S)
            why = await trio.to_thread.run_sync(why_absent, directory, opened, abandon_on_cancel=True)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        if directory is not None:
            nursery.start_soon(watch, directory)
        if read_record(home).phase is Phase.DELETING:
            nursery.start_soon(_delete_old, home)
        try:
            await run()
        except Exception as error:  # raised below, outside an exception group
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None and not why:
        raise failure
    return why


async def _delete_old(home: Home) -> None:
    from daemon.disk import move

    try:
        with move.one_at_a_time(home):
            say(await move.delete_old(home) or "deleted the old copy of the node's data")
    except FreecloudError as error:
        say(f"cannot delete the old copy of the node's data: {error}")


async def _wait_for_disk(home: Home, ready: Ready) -> bool:
    """Wait until the data directory is there. Return False if the owner has stopped the daemon meanwhile."""
    current = read_record(home).current
    if current is None or not (why := why_absent(Path(current.path))):
        return True
    from daemon.cluster.placeholder_api import placeholder_api

    def error() -> UnavailableError:
        hint = "mount the disk; the node then starts by itself"
        return UnavailableError("the node is waiting for its data disk", why=why, hint=hint, code=WAITING)

    async with placeholder_api(home, error) as stop:
        ready.stays_waiting(str(error()), problem(error()))
        while why and not stop.is_set():
            await trio.sleep(LOOK_EVERY_S)
            why = await trio.to_thread.run_sync(why_absent, Path(current.path))
    if not why:
        say(f"the data disk is available at {current.path}")
    return not stop.is_set()


async def _resolved(path: Path) -> Path:
    return await trio.to_thread.run_sync(path.resolve)


def _is_new(home: Home, setting: Path) -> bool:
    """Check that the setting has not been carried out. A unit file keeps naming it after a later `disk move`."""
    return str(setting) != read_record(home).setting


async def _move_if_due(home: Home, setting: Path | None, ready: Ready) -> None:
    if read_record(home).phase is Phase.FINISHING:
        try:
            await _move(home, None, ready)
        except FreecloudError as error:
            ready.add_notice(f"the node's data was not moved: {error}")
    if setting is not None and _is_new(home, setting):
        await _move(home, await _resolved(setting), ready)
        write_record(home, replace(read_record(home), setting=str(setting)))
    path = shown_path(home, read_record(home).current)
    if setting is not None and await _resolved(path) != await _resolved(setting):
        command = shlex.join(["freecloud", "disk", "move", str(setting)])
        ready.add_notice(f"data_dir is ignored, because the data was since moved to {path}; `{command}` moves it back")


async def _move(home: Home, path: Path | None, ready: Ready) -> None:
    """Move the data to a path, or without one finish the recorded move. Local requests get the progress meanwhile."""
    from daemon.cluster.placeholder_api import placeholder_api
    from daemon.disk import move

    last, failure = "starting", None

    async def report(text: str) -> None:
        nonlocal last
        ready.waits(f"moving the data: {(last := text)}")

    def error() -> UnavailableError:
        return UnavailableError("the node is moving its data", why=last, hint="wait until it has finished", code=MOVING)

    async with placeholder_api(home, error, can_stop=False):
        try:
            with move.one_at_a_time(home):
                await (move.finish(home, report) if path is None else move.move_stopped(home, path, report))
        except FreecloudError as caught:  # raised below, outside an exception group
            failure = caught
    if failure is not None:
        raise failure
