"""Real member processes with FUSE, connected by socket pairs."""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import pytest
import trio

from scheduler.runtimes.procfs import boottime
from scheduler.volumes.member import control, messages
from scheduler.volumes.member.client import MemberError, MemberProcess
from scheduler.volumes.member.output import LOG_BYTES_MAX
from scheduler.volumes.store import tables
from scheduler.volumes.store.changes import ROOT, SetName
from scheduler.volumes.store.data_files import path_of
from scheduler.volumes.store.store import DATA, Store
from tests.tiers import sized
from tests.unit.volume_members.group import GROUP, WAIT_S, running_group, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.root]

MODES = ("wal", "delete")

WRITER = """
import sqlite3
database = sqlite3.connect(sys.argv[1], isolation_level=None)
database.execute(f"PRAGMA journal_mode = {sys.argv[1]}")
database.execute("PRAGMA synchronous = FULL")
database.execute("CREATE TABLE IF NOT EXISTS rows (number INTEGER PRIMARY KEY, data)")
while True:
    number = database.execute("INSERT INTO rows (data) VALUES (randomblob(abs(random() % 9000)))").lastrowid
    os.write(1, b"%d\\n" % number)
"""

CHECKER = """
import sqlite3
for name in sys.argv[1:]:
    database = sqlite3.connect(name)
    assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    count, last = database.execute("SELECT count(*), max(number) FROM rows").fetchone()
    assert count == last
    print(count)
"""

BULK = """
with open(sys.argv[1], "wb") as file:
    for _ in range(int(sys.argv[2])):
        file.write(os.urandom(1 << 20))
    file.flush()
    os.fsync(file.fileno())
"""


class Writers:
    """One SQLite program in each journal mode, and the last commit that each has reported."""

    def __init__(self):
        self.committed = dict.fromkeys(MODES, 0)
        self._changed = trio.Event()

    async def _write(self, group, mode, task_status):
        command = group.command(WRITER, mode)
        process = await trio.lowlevel.open_process(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        task_status.started(process)
        async with process.stdout:
            try:
                async for lines in process.stdout:
                    self.committed[mode] = int(lines.split()[-1])
                    self._changed.set()
            finally:
                process.kill()
        await process.wait()

    @asynccontextmanager
    async def running(self, group):
        async with trio.open_nursery() as nursery:
            processes = [await nursery.start(self._write, group, mode) for mode in MODES]
            await self.wait_for_commits(3)
            yield
            for process in processes:
                process.kill()

    async def wait_for_commits(self, count):
        goals = {mode: number + count for mode, number in self.committed.items()}
        with trio.fail_after(WAIT_S):
            while any(self.committed[mode] < goals[mode] for mode in MODES):
                await self._changed.wait()
                self._changed = trio.Event()

    async def check(self, group):
        found = dict(zip(MODES, map(int, (await group.run(CHECKER, *MODES)).split()), strict=True))
        assert all(found[mode] >= self.committed[mode] for mode in MODES), (found, self.committed)


def contents(path):
    """Return the rows that must be equal on all members, and the data of each chunk."""
    with closing(Store.open(path, GROUP)) as store:
        assert store.is_exact
        rows = [
            row[: len(table.key) + len(table.shared)]
            for table in (tables.INODES, tables.NAMES, tables.CHUNKS, tables.HISTORY)
            for row in store.meta.rows(table, (), 1 << 30)
        ]
        chunks = store.meta.rows(tables.CHUNKS, (), 1 << 30)
        return rows, [hash(store.content.read_chunk(*row[:2]).rstrip(b"\0")) for row in chunks]


async def assert_equal_stores(group):
    await group.stop_all()
    first, *others = (contents(group.folder / name) for name in (group.primary_id, *group.standbys))
    assert first[1] and all(each == first for each in others)


async def run_round(group, writers, fault, chance):
    standby = chance.choice(group.standbys)
    async with writers.running(group):
        await trio.sleep(chance.random() / 20)
        if fault == "standby":
            await group.kill(standby)
            await writers.wait_for_commits(5)
            await group.start(standby)
            await group.connect(standby)
        elif fault == "paused standby":
            os.kill(group.processes[standby].pid, signal.SIGSTOP)
            await writers.wait_for_commits(20)
            await group.kill(group.primary_id)
            os.kill(group.processes[standby].pid, signal.SIGCONT)
        elif fault == "deposed":
            old = await group.fail_over()
        elif fault.startswith("all"):
            for name in chance.sample("abc", 3):
                await group.kill(name)
        else:
            await group.kill(group.primary_id)
    if fault in ("failover", "paused standby", "all, failover"):
        old = await group.fail_over()
    elif fault in ("restart", "all"):
        await group.next_epoch()
    await writers.check(group)
    if len(group.standbys) == 1:
        await group.admit(old)


FAULTS = ("standby", "failover", "restart", "paused standby", "deposed", "all", "all, failover")


@pytest.mark.nightly_except("few")
@pytest.mark.deadline(sized(900, full=3600))
@pytest.mark.parametrize("faults", [FAULTS[:3], FAULTS * sized(4, full=30)], ids=["few", "many"])
async def test_sqlite_keeps_every_commit_while_members_are_killed(tmp_path, faults):
    chance, writers = random.Random(), Writers()
    async with running_group(tmp_path) as group:
        await group.admit("b", "c")
        for fault in faults:
            await run_round(group, writers, fault, chance)
        await assert_equal_stores(group)


@pytest.mark.nightly
async def test_a_standby_that_the_ring_has_left_behind_copies_only_the_changes(tmp_path):
    writers = Writers()
    async with running_group(tmp_path) as group:
        await group.next_epoch()
        await group.run(BULK, "old", 100)
        async with writers.running(group):
            await group.admit("b", "c")
            await group.kill("c")
            for _ in range(8):
                await group.run(BULK, "new", 10)
            await group.start("c")
            await group.connect("c")
            copied = []

            def has_caught_up(status):
                copied.append(status.followers[1].copied_bytes)
                return status.followers[1].is_caught_up

            await wait_for(group.primary, has_caught_up)
        assert 0 < max(copied) < 60 << 20
        await assert_equal_stores(group)


@pytest.mark.nightly
async def test_a_primary_outlives_its_daemon_until_the_lease_ends(tmp_path):
    async with running_group(tmp_path) as group:
        await group.admit("b")
        pid = group.primary.pid
        for name in "ab":
            group.processes.pop(name).close()
        assert await MemberProcess.adopt(tmp_path / "b") is None
        group.processes["a"] = primary = await MemberProcess.adopt(tmp_path / "a")
        assert primary.pid == pid and primary.first_status.is_mounted
        with pytest.raises(MemberError, match="no answer"):
            await primary.barrier(0.3)
        await group.start("b")
        await group.connect("b")
        await primary.barrier(WAIT_S)
        directory = os.open(group.root, os.O_RDONLY)
        await primary.renew(boottime() + 0.1)
        assert (await primary.wait_exit()).cause == control.LEASE_ENDED
        with pytest.raises(OSError, match="not connected"):
            os.mkdir("late", dir_fd=directory)
        os.close(directory)


@pytest.mark.nightly
async def test_a_start_is_refused_with_its_cause(tmp_path):
    async def cause_of_start(name):
        with pytest.raises(MemberError) as refusal:
            await group.start(name)
        return refusal.value.cause

    async with running_group(tmp_path) as group:
        await group.next_epoch()
        assert await cause_of_start("a") == control.LOCKED
        assert await cause_of_start("b") == control.MISSING
        await group.kill("a")
        assert await cause_of_start("a") == control.STALE_EPOCH
        group.epoch += 1
        group.point.rmdir()
        assert (await (await group.start("a")).wait_exit()).cause == control.NO_MOUNT


@pytest.mark.nightly
async def test_sigterm_commits_the_unsynced_writes(tmp_path):
    async with running_group(tmp_path) as group:
        await group.admit("b")
        (group.root / "note").write_text("unsynced")
        os.kill(group.primary.pid, signal.SIGTERM)
        assert await group.primary.wait_exit() is None
        await group.fail_over()
        assert (group.root / "note").read_text() == "unsynced"


def damage(store, inode, offset):
    with Path(path_of(store / DATA, inode)).open("r+b") as file:
        file.seek(offset)
        file.write(b"rot")


@pytest.mark.nightly
async def test_members_repair_each_other_and_report_what_they_cannot(tmp_path):
    async with running_group(tmp_path, scrub_delay_s=0.0) as group:
        await group.admit("b")
        await group.run(BULK, "file", 1)
        content, inode = (group.root / "file").read_bytes(), (group.root / "file").stat().st_ino
        await group.stop_all()
        damage(tmp_path / "a", inode, 100)
        damage(tmp_path / "b", inode, 5000)
        damage(tmp_path / "b", inode, 500_000)
        await group.next_epoch()
        for name in "ab":
            stored = trio.Path(path_of(tmp_path / name / DATA, inode))
            with trio.fail_after(WAIT_S):
                while await stored.read_bytes() != content:
                    assert not (await group.processes[name].status()).damage
                    await trio.sleep(0.05)
        await assert_equal_stores(group)
        for name in "ab":
            damage(tmp_path / name, inode, 100)
        await group.next_epoch()
        for process in group.processes.values():
            await wait_for(process, lambda status: f"inode {inode} is damaged" in status.damage)


@pytest.mark.nightly
async def test_a_failed_read_starts_a_repair(tmp_path):
    async with running_group(tmp_path) as group:
        await group.admit("b")
        await group.run(BULK, "file", 1)
        content, inode = (group.root / "file").read_bytes(), (group.root / "file").stat().st_ino
        await group.stop_all()
        damage(tmp_path / "a", inode, 100)
        await group.next_epoch()
        found = None
        with trio.fail_after(WAIT_S):
            while found is None:
                with suppress(OSError):
                    found = await trio.Path(group.root / "file").read_bytes()
        assert found == content
        assert not (await group.primary.status()).damage


@pytest.mark.nightly
async def test_deleting_a_damaged_file_ends_the_report(tmp_path):
    async with running_group(tmp_path) as group:
        await group.next_epoch()
        await group.run(BULK, "file", 1)
        inode = (group.root / "file").stat().st_ino
        await group.stop_all()
        damage(tmp_path / "a", inode, 100)
        await group.next_epoch()
        with pytest.raises(OSError, match="Input/output"):
            (group.root / "file").read_bytes()
        await wait_for(group.primary, lambda status: status.damage)
        (group.root / "file").unlink()
        await wait_for(group.primary, lambda status: not status.damage)


@pytest.mark.nightly
async def test_the_comparison_finds_a_follower_that_differs_with_valid_checksums(tmp_path):
    async with running_group(tmp_path, scrub_delay_s=0.0) as group:
        await group.admit("b", "c")
        await group.run(BULK, "file", 1)
        await group.stop_all()
        with closing(Store.open(tmp_path / "b", GROUP)) as store:
            store.meta.apply(SetName(ROOT, b"stray", ROOT))
            store.checkpoint()
        await group.next_epoch()
        await wait_for(group.processes["b"], lambda status: "names differs" in status.damage)
        assert not (await group.processes["c"].status()).damage


@pytest.mark.nightly
async def test_a_primary_stays_small_and_its_log_is_bounded(tmp_path):
    async with running_group(tmp_path) as group:
        await group.admit("b")
        await group.run(BULK, "file", 30)
        for number in range(100):
            await group.primary.set_duty(group.duty()._replace(joiners=(f"{number:04000}",)))
        assert (tmp_path / "a" / control.LOG_NAME).stat().st_size < LOG_BYTES_MAX + 5000
        with trio.fail_after(WAIT_S):
            pages = trio.Path(f"/proc/{group.primary.pid}/statm")
            while int((await pages.read_text()).split()[1]) * os.sysconf("SC_PAGE_SIZE") > 25 << 20:  # noqa: ASYNC110
                await trio.sleep(0.2)


FAULTY_DISK = """
import errno, os, sys, time
from scheduler.volumes.member.main import main

def has_fault(name):
    return os.path.exists(f"{sys.argv[1]}.{name}")

def fdatasync(descriptor, real=os.fdatasync):
    if has_fault("fails"):
        os.unlink(f"{sys.argv[1]}.fails")
        raise OSError(errno.EIO, os.strerror(errno.EIO))
    if has_fault("slow"):
        time.sleep(0.05)
    while has_fault("hangs"):
        time.sleep(0.01)
    real(descriptor)

def statvfs(path, real=os.statvfs):
    return os.statvfs_result((4096, 4096, *[0] * 8)) if has_fault("full") else real(path)

os.fdatasync, os.statvfs = fdatasync, statvfs
main()
"""
"""The member's program with a double of a disk, whose faults are switched by files beside the store."""

SYNCERS = """
import threading

def write(name):
    descriptor = os.open(name, os.O_WRONLY | os.O_CREAT)
    for _ in range(10):
        os.write(descriptor, b"x")
        os.fsync(descriptor)

threads = [threading.Thread(target=write, args=(str(number),)) for number in range(10)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
"""


@asynccontextmanager
async def pair_on_faulty_disks(folder):
    async with running_group(folder) as group:
        group.program = (sys.executable, "-c", FAULTY_DISK)
        await group.admit("b")
        await group.primary.barrier(WAIT_S)
        yield group


@pytest.mark.nightly
@pytest.mark.parametrize("name", ["a", "b"])
async def test_one_failed_sync_ends_the_member_and_commits_nothing(tmp_path, name):
    async with pair_on_faulty_disks(tmp_path) as group:
        (tmp_path / f"{name}.fails").touch()
        with pytest.raises(MemberError):
            await group.primary.barrier(2)
        failure = await group.processes[name].wait_exit()
        assert failure.cause == control.DISK_ERROR and "Input/output error" in failure.why


@pytest.mark.nightly
async def test_on_a_slow_disk_syncs_share_frames_and_reads_go_on(tmp_path):
    async with pair_on_faulty_disks(tmp_path) as group:
        (tmp_path / "a.slow").touch()
        before = await group.primary.barrier(WAIT_S)
        await group.run(SYNCERS)
        assert (await group.primary.barrier(WAIT_S)).committed - before.committed < 60
        await group.stop_all()
        await group.next_epoch()  # no checkpoint is due now, whose last step would wait in the loop
        (tmp_path / "a.hangs").touch()
        (group.root / "new").write_text("uncommitted")
        await wait_for(group.primary, lambda status: status.stalled_s > 0.5)
        assert (group.root / "3").read_bytes() == b"x" * 10
        (tmp_path / "a.hangs").unlink()
        await assert_equal_stores(group)


@pytest.mark.nightly
async def test_a_full_standby_acknowledges_nothing_until_it_has_room(tmp_path):
    async with pair_on_faulty_disks(tmp_path) as group:
        await group.run(BULK, "file", 1)
        (tmp_path / "b.full").touch()
        await wait_for(group.processes["b"], lambda status: status.is_full)
        await wait_for(group.primary, lambda status: not status.followers[0].is_streaming)
        with pytest.raises(MemberError, match="no answer"):
            await group.primary.barrier(0.5)
        (tmp_path / "b.full").unlink()
        await group.primary.barrier(WAIT_S)
        await assert_equal_stores(group)


@pytest.mark.nightly
async def test_a_garbled_or_silent_stream_is_closed_and_the_members_go_on(tmp_path):
    async with running_group(tmp_path, silence_s=2.0) as group:
        await group.admit("b")
        for name, peer in ("ab", "ba"):
            for data in (b"\xc1", messages.encode(messages.Start(0)), b""):
                async with await group.processes[name].open_stream(peer, group.epoch) as stream:
                    await stream.send_all(data)
                    with trio.fail_after(WAIT_S):
                        while await stream.receive_some():
                            pass
        with pytest.raises(MemberError, match="not a follower"):
            await group.primary.open_stream("c", group.epoch)
        await group.connect("b")
        await group.primary.barrier(WAIT_S)
