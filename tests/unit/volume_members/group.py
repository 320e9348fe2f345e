"""Runs real member processes. It stands in for their daemons and for the cluster state."""

from __future__ import annotations

import os
import stat
import subprocess
import sys
from contextlib import asynccontextmanager, closing, suppress
from math import inf
from pathlib import Path

import trio

from scheduler.volumes.member import control
from scheduler.volumes.member.client import PROGRAM, MemberError, MemberProcess, kill_holder
from scheduler.volumes.member.control import Duty, Mount, Options
from scheduler.volumes.store.changes import ROOT, Inode
from scheduler.volumes.store.store import Store

GROUP = "group"
WAIT_S = 60

ENTER = """
import os, sys
os.setns(os.open(f"/proc/{sys.argv[1]}/ns/mnt", os.O_RDONLY))
os.chdir(sys.argv[2])
del sys.argv[1:3]
"""


class Group:
    def __init__(self, folder: Path, nursery: trio.Nursery, **options):
        self.folder, self._nursery, self._options = folder, nursery, options
        self.point = folder / "mount"
        self.point.mkdir()
        self.processes: dict[str, MemberProcess] = {}
        self.epoch, self.primary_id = 1, "a"
        self.standbys: tuple[str, ...] = ()
        self.joiners: tuple[str, ...] = ()
        self.lease_until = inf
        self.program = PROGRAM
        Store.create(folder / "a", GROUP, Inode(ROOT, stat.S_IFDIR | 0o700, 0, 0, 2, 0, 0, 0, 0, 0, ROOT)).close()

    @property
    def primary(self) -> MemberProcess:
        return self.processes[self.primary_id]

    @property
    def root(self) -> Path:
        return Path(f"/proc/{self.primary.pid}/root{self.point}")

    def duty(self, *, is_cut_off=False) -> Duty:
        return Duty(self.epoch, self.standbys, self.joiners, not self.standbys, is_cut_off, self.lease_until)

    async def start(self, name: str) -> MemberProcess:
        role = control.PRIMARY if name == self.primary_id else control.FOLLOWER
        mount = Mount(str(self.point), 0, 65536, 0)
        options = Options(str(self.folder / name), GROUP, name, role, mount, name in self.joiners, **self._options)
        self.processes[name] = await MemberProcess.start(options, self.duty(), os.environ, self.program)
        return self.processes[name]

    async def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        await process.kill()
        process.close()

    async def connect(self, name: str) -> None:
        ours = await self.primary.open_stream(name, self.epoch)
        theirs = await self.processes[name].open_stream(self.primary_id, self.epoch)
        self._nursery.start_soon(_relay, ours, theirs)
        self._nursery.start_soon(_relay, theirs, ours)

    async def next_epoch(self) -> None:
        """Give all members their duty in a new epoch, start those that do not run, and wait for the barrier."""
        self.epoch += 1
        async with trio.open_nursery() as nursery:
            for name in (self.primary_id, *self.standbys, *self.joiners):
                if name in self.processes:
                    await self.processes[name].set_duty(self.duty())
                else:
                    nursery.start_soon(self.start, name)
        for name in (*self.standbys, *self.joiners):
            await self.connect(name)
        await wait_for(self.primary, lambda status: status.is_mounted and status.barrier_epoch == self.epoch)

    async def admit(self, *names: str) -> None:
        """Let members join, and make them standbys when they have caught up."""
        self.joiners = names
        await self.next_epoch()
        await wait_for(self.primary, lambda status: all(each.is_caught_up for each in status.followers))
        self.standbys, self.joiners = (*self.standbys, *names), ()
        await self.next_epoch()

    async def fail_over(self) -> str:
        """Promote the furthest standby, and return the old primary, which no longer runs."""
        self.epoch += 1
        ends = {}
        for name in self.standbys:
            if name not in self.processes:
                await self.start(name)
            status = await self.processes[name].set_duty(self.duty(is_cut_off=True))
            assert status.is_cut_off and status.is_complete
            ends[name] = status.last
        old, self.primary_id = self.primary_id, max(ends, key=ends.get)
        self.standbys = tuple(name for name in self.standbys if name != self.primary_id)
        for name in {old, self.primary_id} & self.processes.keys():
            await self.kill(name)
        await self.next_epoch()
        return old

    def command(self, program: str, *arguments: object) -> list[str]:
        """Return a command that runs Python in the mount. SQLite cannot use `root`, because it resolves links."""
        return [sys.executable, "-c", ENTER + program, str(self.primary.pid), str(self.point), *map(str, arguments)]

    async def run(self, program: str, *arguments: object) -> str:
        done = await trio.run_process(self.command(program, *arguments), stdin=subprocess.DEVNULL, capture_stdout=True)
        return done.stdout.decode()

    async def stop_all(self) -> None:
        """Stop cleanly, and check that all members end at the same frame."""
        ends = set()
        for name in (self.primary_id, *self.standbys):
            process = self.processes[name]
            final = await process.stop(WAIT_S)
            assert await process.wait_exit() is None
            assert final.committed == final.last[1]
            ends.add(final.last)
            self.processes.pop(name).close()
        assert len(ends) == 1


async def _relay(source: trio.SocketStream, target: trio.SocketStream) -> None:
    with closing(source.socket), closing(target.socket), suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        while data := await source.receive_some(256 * 1024):
            await target.send_all(data)


async def wait_for(process: MemberProcess, condition) -> control.Status:
    status = None
    with trio.move_on_after(WAIT_S):
        try:
            async with process.watch() as next_status:
                while not condition(status := await next_status()):
                    pass
                return status
        except MemberError as error:
            raise AssertionError(f"{error}\n{(process.store / control.LOG_NAME).read_text()}") from error
    raise AssertionError(f"{status}\n{(process.store / control.LOG_NAME).read_text()}")


@asynccontextmanager
async def running_group(folder: Path, **options):
    """Yield a group whose first primary `a` has a store, and kill all its processes afterwards."""
    async with trio.open_nursery() as nursery:
        group = Group(folder, nursery, **options)
        try:
            yield group
        finally:
            with trio.CancelScope(shield=True):
                for name in "abc":
                    await kill_holder(folder / name)
            for process in group.processes.values():
                process.close()
            nursery.cancel_scope.cancel()
