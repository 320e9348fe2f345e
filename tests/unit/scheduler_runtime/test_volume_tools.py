"""The volume tools with real restic, in each sandbox."""

from __future__ import annotations

import io
import mmap
import os
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
import tarfile
from contextlib import asynccontextmanager, closing
from dataclasses import replace

import pytest
import trio

from mesh.errors import FailedError, FreecloudError, UsageError
from scheduler.runtimes import procfs
from scheduler.runtimes.process import read_record
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.volumes.tools.changes import has_changed
from scheduler.volumes.tools.tools import Saved
from scheduler.volumes.tools.worker.restic import EMPTY
from scheduler.volumes.tools.worker.restoring import VERIFIED_BYTES_MAX
from scheduler.volumes.tools.worker.settling import RECENT_NS
from tests.unit.scheduler_runtime.rungs import rung
from tests.unit.volume_tools.rig import Rig, change_at_random, contents, overwrite, stream

LEVELS = [SandboxLevel.BUBBLEWRAP, SandboxLevel.UID, SandboxLevel.LANDLOCK]
ODD_NAME = os.fsdecode(b"caf\xe9 [*]\n.txt")


async def make_rig(home, level=SandboxLevel.BUBBLEWRAP, **options):
    (home / "apps").mkdir(exist_ok=True)
    return Rig(home, await rung(level, home), **options)


async def let_files_age():
    await trio.sleep(RECENT_NS / 1e9 + 0.1)


def fill(folder):
    (folder / "sub/deep").mkdir(parents=True)
    (folder / "sub/deep/file").write_text("one")
    (folder / "database").write_bytes(os.urandom(3 << 20))
    (folder / ODD_NAME).write_text("odd")
    (folder / "twin").hardlink_to(folder / "database")
    (folder / "python").symlink_to("/usr/bin/python3")
    (folder / "closed").mkdir()
    (folder / "closed/read-only").write_text("fixed")
    os.setxattr(folder / "closed/read-only", "user.checksum", b"\x00\xff\n")
    os.setxattr(folder / "closed", "user.tag", "é".encode())
    (folder / "closed/read-only").chmod(0o444)
    (folder / "closed").chmod(0o555)
    os.mkfifo(folder / "pipe")


@pytest.mark.nightly_except("bubblewrap")
@pytest.mark.parametrize("level", LEVELS, ids=lambda level: level.value)
async def test_a_volume_moves_to_another_user_with_the_writes_before_the_pause(open_home, level):
    rig = await make_rig(open_home, level)
    target = await make_rig(open_home, level, store=rig.store, user="other.volumes")
    fill(data := rig.volume("data"))
    first = (await rig.save("data"))["data"]
    assert first.size_bytes == (3 << 20) + 11
    moved = await target.restore(first.snapshot)
    assert contents(moved) == contents(data)
    assert os.getxattr(moved / "closed/read-only", "user.checksum") == b"\x00\xff\n"
    assert (moved.stat().st_uid, moved.stat().st_mode & 0o777) == (target.owner or os.getuid(), 0o700)
    expected = {}

    @asynccontextmanager
    async def paused():
        overwrite(data / "database", b"the last write")
        shutil.rmtree(data / "sub")
        (data / "sub").symlink_to("closed")
        os.removexattr(data / "closed", "user.tag")
        rig.give(data)
        expected.update(contents(data))
        yield
        (data / "later").write_text("after the pause")

    second = (await rig.save("data", paused=paused))["data"]
    await target.restore(second.snapshot, base=first.snapshot)
    assert contents(moved) == expected
    with tarfile.open(fileobj=io.BytesIO(await rig.dump(second.snapshot))) as archive:
        assert archive.extractfile("database").read() == (data / "database").read_bytes()
        assert "SCHILY.xattr.user.checksum" in archive.getmember("closed/read-only").pax_headers
    assert [path.name for path in rig.job.folder.iterdir()] == ["scratch"]


@pytest.mark.nightly_except("bubblewrap")
@pytest.mark.parametrize("level", LEVELS, ids=lambda level: level.value)
async def test_an_export_imports_as_the_same_files(open_home, level):
    rig = await make_rig(open_home, level)
    fill(data := rig.volume("data"))
    rig.give(data)
    async with rig.tools.pack(rig.job, data) as chunks:
        await rig.tools.unpack(rig.job, chunks, open_home / "imported", 4 << 20)
    assert contents(open_home / "imported", exact_times=False) == contents(data, exact_times=False)
    with pytest.raises(UsageError, match="cannot import the archive: the file is not a tar archive"):
        await rig.tools.unpack(rig.job, stream(b"text" * 1_000_000), open_home / "refused", 1 << 20)


@pytest.mark.nightly
async def test_a_check_finds_one_damaged_byte(open_home):
    rig = await make_rig(open_home)
    fill(rig.volume("data"))
    await rig.save("data")
    async with rig.repository() as repository:
        await rig.tools.check(rig.job, repository)
    path = max((each for each in rig.store.files if each.startswith("data/")), key=lambda p: len(rig.store.files[p]))
    pack = rig.store.files[path]
    rig.store.files[path] = pack[:100] + bytes([pack[100] ^ 1]) + pack[101:]
    with pytest.raises(FailedError, match="cannot read the snapshots back"):
        async with rig.repository() as repository:
            await rig.tools.check(rig.job, repository)


@pytest.mark.nightly
async def test_an_empty_volume_has_a_snapshot(open_home):
    rig = await make_rig(open_home)
    rig.volume("data"), rig.volume("media")
    assert await rig.save("data", live=["media"]) == {"data": Saved(EMPTY, 0), "media": Saved(EMPTY, 0)}
    assert not has_changed(rig.source("data"))
    fill(old := rig.volume("restored"))
    rig.give(old)
    assert contents(await rig.restore(EMPTY)) == {}
    with tarfile.open(fileobj=io.BytesIO(await rig.dump(EMPTY))) as archive:
        assert archive.getnames() == []
    (open_home / "data/file").write_text("first")
    assert contents(await rig.restore((await rig.save("data"))["data"].snapshot)) == contents(open_home / "data")


@pytest.mark.nightly
async def test_unchanged_volumes_keep_their_snapshots_and_need_no_pause(open_home):
    rig = await make_rig(open_home)
    for name in ("data", "index", "media"):
        fill(rig.volume(name))
    first = await rig.save("data", "index", live=["media"])
    await let_files_age()
    assert await rig.save("data", "index", live=["media"]) == first
    assert not any(has_changed(rig.source(name)) for name in first)
    assert has_changed(replace(rig.source("data"), parent="1" * 64))
    shutil.rmtree(rig.job.folder)
    assert await rig.save("data", "index", live=["media"]) == first
    assert (rig.pauses, rig.job.folder.exists()) == (2, False)

    @asynccontextmanager
    async def paused():
        overwrite(open_home / "index/database", b"belongs to the change in data")
        yield

    overwrite(open_home / "data/database", b"new")
    saved = await rig.save("data", "index", live=["media"], paused=paused)
    assert saved["media"] == first["media"]
    assert contents(await rig.restore(saved["index"].snapshot)) == contents(open_home / "index")


@pytest.mark.nightly
@pytest.mark.parametrize("size", [4096, 300 << 20])
async def test_a_volume_without_a_pause_keeps_a_write_to_a_dirty_mapped_page(open_home, size):
    rig = await make_rig(open_home)
    path = rig.volume("media") / ODD_NAME
    (open_home / "media/large").touch()
    os.truncate(open_home / "media/large", size)
    path.write_bytes(bytes(4096))
    await rig.save(live=["media"])
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
        pages[0] = 1
        await rig.save(live=["media"])
        pages[0] = 2
        saved = await rig.save(live=["media"])
    assert contents(await rig.restore(saved["media"].snapshot)) == contents(open_home / "media")
    assert not (open_home / "media.state/work/mirror").exists()


@pytest.mark.nightly
async def test_a_restore_from_a_base_finds_changes_that_kept_the_size_and_mtime(open_home):
    rig = await make_rig(open_home)
    fill(data := rig.volume("data"))
    (data / "sparse").touch()
    os.truncate(data / "sparse", VERIFIED_BYTES_MAX + 1)
    first = (await rig.save("data"))["data"].snapshot
    moved = await rig.restore(first)
    assert (moved / "sparse").stat().st_blocks < 4096
    for name in ("database", "sub/deep/file", ODD_NAME):
        overwrite(data / name, b"new")
    second = (await rig.save("data"))["data"].snapshot
    assert contents(await rig.restore(second, base=first)) == contents(data)

    async with rig.repository() as repository:
        await rig.tools.prune(rig.job, repository, {second, EMPTY})
        await rig.tools.prune(rig.job, repository, {second})
    assert [path for path in rig.store.files if path.startswith("snapshots/")] == [f"snapshots/{second}"]
    overwrite(moved / "sub/deep/file", b"old")
    assert contents(await rig.restore(second, base=first)) == contents(data)
    for fail in (rig.restore, rig.dump):
        with pytest.raises(FailedError, match=r"restic: .*snapshot") as caught:
            await fail(first)
        assert "127.0.0.1" not in str(caught.value)
    rig.latest["data"] = first
    assert contents(await rig.restore((await rig.save("data"))["data"].snapshot)) == contents(data)


@pytest.mark.nightly
async def test_a_restore_replaces_files_of_every_type(open_home):
    rig = await make_rig(open_home)
    fill(data := rig.volume("data"))
    snapshot = (await rig.save("data"))["data"].snapshot
    old, outside = rig.volume("restored"), rig.volume("outside")
    for name in ("python", "database", "extra"):
        (old / name / "inner").mkdir(parents=True)
        (old / name).chmod(0o500)
    os.mkfifo(old / ODD_NAME)
    (old / "sub").symlink_to(outside)
    (old / "closed").write_text("a file")
    rig.give(old)
    assert contents(await rig.restore(snapshot)) == contents(data)
    assert contents(outside) == {}


@pytest.mark.parametrize(
    ("level", "live"),
    [
        pytest.param(SandboxLevel.BUBBLEWRAP, (), marks=pytest.mark.integration),
        pytest.param(SandboxLevel.BUBBLEWRAP, ("data",), marks=pytest.mark.nightly),
        pytest.param(SandboxLevel.UID, (), marks=pytest.mark.nightly),
    ],
)
async def test_files_and_folders_of_mode_000_are_saved_and_come_back_with_their_mode(open_home, level, live):
    rig = await make_rig(open_home, level)
    fill(data := rig.volume("data"))
    closed = ("sub/deep/file", "sub/deep", "sub")
    for name in closed:
        (data / name).chmod(0)
    for content in (b"two", b"six"):
        overwrite(data / "sub/deep/file", content)
        snapshot = (await rig.save(*(() if live else ["data"]), live=live))["data"].snapshot
        assert contents(await rig.restore(snapshot)) == contents(data)
    async with rig.tools.pack(rig.job, data) as chunks:
        packed = b"".join([chunk async for chunk in chunks])
    for name, exported in (("packed", packed), ("dumped", await rig.dump(snapshot))):
        await rig.tools.unpack(rig.job, stream(exported), imported := open_home / name, 1 << 30)
        assert [(imported / each).stat().st_mode & 0o777 for each in closed] == [0, 0, 0]
        assert (imported / "sub/deep/file").read_bytes() == b"six"


@pytest.mark.nightly
@pytest.mark.parametrize("live", [(), ("data",)], ids=["mirror", "live"])
async def test_another_users_closed_file_fails_the_snapshot_with_its_name(open_home, live):
    rig = await make_rig(open_home)
    if rig.owner is None:
        pytest.skip("only root can give a file to another user")
    fill(data := rig.volume("data"))
    rig.give(data)
    rig.give = lambda folder: None
    os.chown(data / "sub/deep/file", 0, 0)
    (data / "sub/deep/file").chmod(0o600)
    with pytest.raises(FailedError, match=r"snapshot of volume data: .*deep/file.*[Pp]ermission denied"):
        await rig.save(*(() if live else ["data"]), live=live)


@pytest.mark.nightly
@pytest.mark.parametrize("ending", ["early", "cancelled", "killed"])
async def test_the_snapshot_after_an_interrupted_one_is_right(open_home, ending):
    rig = await make_rig(open_home)
    fill(data := rig.volume("data"))
    rig.give(data)
    await let_files_age()
    await rig.save("data")
    overwrite(data / "database", b"new")
    workers = []

    @asynccontextmanager
    async def paused():
        workers.extend(map(read_record, rig.job.folder.glob("run-" + "?" * 16)))
        if ending == "killed":
            os.kill(workers[0].shim_pid, signal.SIGKILL)
        yield
        if ending == "early":
            raise FailedError("the pause ended early")
        scope.cancel()

    with trio.CancelScope() as scope, pytest.raises(FreecloudError):
        await rig.save("data", paused=paused)
    assert not procfs.is_running(workers[0].pid, workers[0].start_time)
    assert has_changed(rig.source("data"))
    assert contents(await rig.restore((await rig.save("data"))["data"].snapshot)) == contents(data)


@pytest.mark.nightly
@pytest.mark.parametrize("live", [(), ("data",)], ids=["mirror", "live"])
async def test_restores_in_place_follow_random_changes(open_home, live):
    rig, rng = await make_rig(open_home), random.Random(len(live))
    data = rig.volume("data")
    for _ in range(12):
        for _ in range(80):
            change_at_random(data, rng)
        saved = await rig.save(*(() if live else ["data"]), live=live)
        assert contents(await rig.restore(saved["data"].snapshot)) == contents(data)


@pytest.mark.nightly
async def test_files_may_vanish_from_a_volume_without_a_pause(open_home):
    rig = await make_rig(open_home)
    (media := rig.volume("media")).joinpath("kept").write_text("kept")
    rig.give(media)
    rig.give = lambda folder: None  # the new files are readable by all

    def churn():
        while True:
            trio.from_thread.check_cancelled()
            (media / "uploads").mkdir()
            for path in (media / folder / str(number) for folder in (".", "uploads") for number in range(20)):
                path.touch()
            shutil.rmtree(media / "uploads")
            for number in range(20):
                (media / str(number)).unlink()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, churn)
        for _ in range(4):
            saved = await rig.save(live=["media"])
        nursery.cancel_scope.cancel()
    assert (await rig.restore(saved["media"].snapshot)).joinpath("kept").read_text() == "kept"


@pytest.mark.nightly
async def test_a_worker_of_an_earlier_daemon_is_killed(open_home):
    earlier, later = await make_rig(open_home), await make_rig(open_home)
    fill(data := earlier.volume("data"))
    earlier.give(data)
    async with earlier.tools.pack(earlier.job, data) as chunks:
        await anext(chunks)
        await later.restore(EMPTY)
        with pytest.raises(FailedError, match="cannot export the volume"):
            [chunk async for chunk in chunks]


WRITER = """
import mmap, os, random, sqlite3, sys
os.chdir(sys.argv[1])
databases = []
for mode in ("wal", "delete"):
    database = sqlite3.connect(f"{mode}.db", isolation_level=None)
    database.executescript(f'''
        pragma journal_mode={mode}; pragma synchronous=off; pragma cache_size=8; pragma wal_autocheckpoint=200;
        create table rows (id integer primary key, amount, padding); create index by_padding on rows (padding);
        with recursive n(i) as (select 1 union all select i + 1 from n where i < 5000)
        insert into rows select i, 0, randomblob(300) from n''')
    databases.append(database)
file = open("counters", "w+b")
file.truncate(1 << 20)
pages, count = mmap.mmap(file.fileno(), 0), 0
print(flush=True)
while True:
    for database in databases:
        database.execute("begin")
        for amount in (1, -1) * 10:
            change = "update rows set amount = amount + ?, padding = randomblob(300) where id = ?"
            database.execute(change, (amount, random.randint(1, 5000)))
        database.execute("commit")
    count += 1
    pages[:8] = pages[-8:] = count.to_bytes(8, "big")
"""


@pytest.mark.nightly
@pytest.mark.deadline(900)
async def test_fifty_snapshots_of_busy_databases_are_consistent(open_home):
    rig = await make_rig(open_home)
    data, counters = rig.volume("data"), []
    rig.give(data)
    rig.give = lambda folder: None  # the writer has the app's user
    python = str(getattr(sys, "_base_executable", sys.executable))
    user = {"user": rig.owner, "group": rig.owner} if rig.owner else {}
    with subprocess.Popen([python, "-c", WRITER, data], stdout=subprocess.PIPE, **user) as writer:

        @asynccontextmanager
        async def paused():
            writer.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, writer.pid, os.WSTOPPED)
            counters.append((data / "counters").read_bytes())
            yield
            writer.send_signal(signal.SIGCONT)

        try:
            assert writer.stdout.readline()
            for _ in range(50):
                restored = await rig.restore((await rig.save("data", paused=paused))["data"].snapshot)
                assert (restored / "counters").read_bytes() == counters[-1]
                copy = shutil.copytree(restored, open_home / "opened")
                for name in ("wal.db", "delete.db"):
                    with closing(sqlite3.connect(copy / name)) as database:
                        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
                        assert database.execute("select count(*), sum(amount) from rows").fetchone() == (5000, 0)
                shutil.rmtree(copy)
        finally:
            writer.kill()
    assert len(set(counters)) == 50
