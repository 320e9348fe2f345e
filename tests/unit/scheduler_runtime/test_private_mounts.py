"""Launches and calls that join a mount. The primary's double is a process with a tmpfs in its own namespace."""

from __future__ import annotations

import os
import subprocess
import time
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from mesh.errors import FailedError
from scheduler.runtimes import procfs
from scheduler.runtimes.logs import read_tail
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.volumes import place_checks
from scheduler.volumes.calls import NotMountedError, call
from scheduler.volumes.folders import AppFolders, MountedStore, Pending, Place
from tests.e2e.mounts import can_mount
from tests.unit.scheduler_runtime.launching import bare_sandbox, launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS, give, rung

pytestmark = pytest.mark.slow

ID = "0123456789abcdef"
HOLD = 'mount -t tmpfs -o mode=711 none "$0"; echo; read line; umount "$0"; echo; read line'


@asynccontextmanager
async def primary_double(home):
    """Yield a folder in the double's store, and the process. That unmounts when it is sent a line."""
    folders = AppFolders(home / "volumes", "web")
    folders.prepare_stores()
    if not can_mount(home):
        pytest.skip("needs root that may mount")
    command = ["unshare", "--mount", "--propagation", "slave", "sh", "-ec", HOLD, str(folders.mount_point)]
    process = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        assert await process.stdout.receive_some()
        mount = PrivateMount(process.pid, procfs.start_time_of(process.pid), str(folders.mount_point))
        place = Place(replace(folders, store=MountedStore(mount, ID, has_owners=False)), "data", ID)
        await call(mount, place.create, None, has_owners=False)
        yield place, process
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            await process.stdin.aclose()
            await process.stdout.aclose()


async def unmount(process):
    await process.stdin.send_all(b"\n")
    assert await process.stdout.receive_some()


async def write_in(place, home, sandbox, mount):
    """Run an app that writes to the folder, and return its exit status with its log."""
    code = f"import os; os.makedirs({str(place.content)!r}, exist_ok=True); open({str(place.content / 'a')!r}, 'w')"
    launch = give(sandbox, launch_python(home / "apps" / "web-1", code), "web-1")
    launch = replace(launch, writable=(*launch.writable, place.content), joins=mount)
    run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
    return (await run.wait_exit()).status, str(read_tail(launch.log, 20, 4096))


@pytest.mark.parametrize("level", SandboxLevel)
async def test_an_app_writes_into_the_mount_and_nothing_to_the_machine(home, level):
    sandbox = bare_sandbox() if level is SandboxLevel.NONE else await rung(level, home)
    async with primary_double(home) as (place, _):
        owner = sandbox.owner_of("web-1") or 0
        await call(place.mount, os.chown, place.content, owner, owner)
        status, log = await write_in(place, home, sandbox, place.mount)
        assert status == 0, log
        assert await call(place.mount, os.listdir, place.content) == ["a"]
        assert not any(place.folders.mount_point.iterdir())


@pytest.mark.parametrize("loss", ["unmounted", "ended", "another process"])
async def test_nothing_starts_without_the_mount(home, loss):
    async with primary_double(home) as (place, process):
        mount = place.mount
        if loss == "unmounted":
            await unmount(process)
        elif loss == "ended":
            process.kill()
            await process.wait()
        else:
            mount = replace(mount, start_time=mount.start_time + 1)
        status, log = await write_in(place, home, bare_sandbox(), mount)
        assert status != 0
        assert "cannot use the replicated volumes" in log
        with pytest.raises(NotMountedError):
            await call(mount, os.mkdir, place.content)
        assert not any(place.folders.mount_point.iterdir())


async def test_a_call_returns_results_and_errors_and_can_be_cancelled(home):
    async with primary_double(home) as (place, _):
        await call(place.mount, place.set_pending, Pending(is_foreign=True))
        assert await call(place.mount, place.pending) == Pending(is_foreign=True)
        await call(place.mount, place_checks.delete_in_store, place)
        assert await call(place.mount, os.listdir, place.folders.mount_point) == []
        with pytest.raises(FailedError) as caught:
            await call(place.mount, place_checks.require, [place])
        assert caught.value.stable_code == "volume.missing"
        with pytest.raises(FileNotFoundError):
            await call(place.mount, os.listdir, place.content)
        with trio.fail_after(60), trio.move_on_after(0.3) as scope:
            await call(place.mount, time.sleep, 3600)
        assert scope.cancelled_caught
