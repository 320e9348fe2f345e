"""What waits for a commit, what goes on meanwhile, and what a crash leaves."""

from __future__ import annotations

import errno
import mmap
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from scheduler.volumes.filesystem.requests import BACKGROUND_REQUESTS_MAX
from scheduler.volumes.store.data_files import path_of
from tests.tiers import sized
from tests.unit.volume_filesystem.driver import open_store
from tests.unit.volume_filesystem.mounts import NEEDS_ROOT, Mounted, wait_until
from tests.unit.volume_store.model import commit, flip, new_file

pytestmark = [pytest.mark.integration, NEEDS_ROOT]

MIB = 1 << 20
CHANGE_MAPPING = "import mmap, sys; f = open(sys.argv[1], 'r+b'); m = mmap.mmap(f.fileno(), 0); m[0] = 1"


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(32) as threads:
        yield threads


@pytest.fixture
def mounted(tmp_path: Path, pool: ThreadPoolExecutor) -> Iterator[Mounted]:
    """A mount that ends before the pool does, which frees the threads that wait for it."""
    with Mounted(tmp_path) as mount:
        yield mount


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def read_uncached(path: Path) -> bytes:
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read()


def write_synchronously(path: Path) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_DSYNC), "wb") as file:
        file.write(b"x")


def sync_mapping(path: Path) -> None:
    """Use another process, because `mmap.flush` holds the interpreter's lock."""
    subprocess.run([sys.executable, "-S", "-c", f"{CHANGE_MAPPING}; m.flush()", path], check=True)


def replace(path: Path) -> None:
    path.with_name("new").write_bytes(b"new")
    path.with_name("new").replace(path)


WAITING_CALLS: tuple[Callable[[Path], object], ...] = (
    sync,
    lambda path: sync(path.parent),
    write_synchronously,
    sync_mapping,
    Path.unlink,
    lambda path: path.rename(path.with_name("renamed")),
    replace,
)


def test_syncs_and_the_removal_of_a_synced_file_wait_for_all_earlier_changes(
    mounted: Mounted, pool: ThreadPoolExecutor
) -> None:
    (mounted.path / "folder").mkdir()
    synced, other = mounted.path / "folder/synced", mounted.path / "other"
    for call in WAITING_CALLS:
        synced.write_bytes(b"synced")
        sync(synced)
        mounted.send("hold")
        other.write_bytes(b"earlier")
        waiting = pool.submit(call, synced)
        mounted.wait_for(waiters=1)
        assert read_uncached(other) == b"earlier"
        other.unlink()  # was never synced, so it does not wait
        assert not waiting.done()
        mounted.send("release")
        waiting.result(10)


def test_a_synced_file_is_remembered_after_many_others_and_after_a_restart(
    mounted: Mounted, pool: ThreadPoolExecutor
) -> None:
    for name in ("journal", "temporary"):
        (mounted.path / name).write_bytes(b"synced")
        sync(mounted.path / name)
    others = [mounted.path / str(index) for index in range(sized(50, full=5000))]
    for action in (Path.touch, sync):
        for other in others:
            action(other)

    def assert_waits(call: Callable[..., object], *arguments: object) -> None:
        mounted.send("hold")
        waiting = pool.submit(call, *arguments)
        mounted.wait_for(waiters=1)
        mounted.send("release")
        waiting.result(10)

    assert_waits(os.unlink, mounted.path / "journal")
    mounted.crash_and_restart()
    assert_waits(os.rename, mounted.path / "temporary", mounted.path / "final")


def test_a_sync_of_an_old_file_does_not_make_its_deletion_wait(tmp_path: Path, pool: ThreadPoolExecutor) -> None:
    with closing(open_store(tmp_path / "store")) as store:
        commit(store, new_file(2, b"old", b"from 1970"))
    with Mounted(tmp_path) as mounted:
        sync(mounted.path / "old")
        mounted.send("hold")
        pool.submit(os.unlink, mounted.path / "old").result(10)
        assert mounted.send()["held_frames"]


def test_a_crash_keeps_committed_changes_and_drops_the_others_and_open_orphans(mounted: Mounted) -> None:
    (mounted.path / "kept").write_bytes(b"committed")
    orphan = os.open(mounted.path / "orphan", os.O_RDWR | os.O_CREAT)
    os.write(orphan, b"still readable")
    (mounted.path / "orphan").unlink()
    assert mounted.send()["inodes"] == 3
    os.posix_fadvise(orphan, 0, 0, os.POSIX_FADV_DONTNEED)
    assert os.pread(orphan, 100, 0) == b"still readable"
    mounted.send("hold")
    (mounted.path / "kept").write_bytes(b"lost")
    (mounted.path / "kept").rename(mounted.path / "renamed")
    assert mounted.send()["held_frames"]
    mounted.crash_and_restart()
    with pytest.raises(OSError, match="not connected"):
        os.fsync(orphan)
    os.closerange(orphan, orphan + 1)
    assert {path.name: path.read_bytes() for path in mounted.path.iterdir()} == {"kept": b"committed"}
    mounted.wait_for(inodes=2)


def test_a_pause_parks_a_bounded_amount_of_writes_while_reads_go_on(mounted: Mounted, pool: ThreadPoolExecutor) -> None:
    paths = [mounted.path / str(index) for index in range(20)]
    files = [path.open("wb", buffering=0) for path in paths]
    (mounted.path / "read").write_bytes(b"content")
    with (mounted.path / "orphan").open("wb"):
        (mounted.path / "orphan").unlink()
        position = mounted.send("pause")["position"]
    writes = [pool.submit(files[0].write, bytes(MIB))]
    mounted.wait_for(parked=1)
    assert read_uncached(mounted.path / "read") == b"content"
    writes += [pool.submit(file.write, bytes([index]) * MIB) for index, file in enumerate(files) if index]
    mounted.wait_for(is_reading=False, position=position)
    mounted.send("resume")
    assert [write.result(10) for write in writes] == [MIB] * 20
    assert mounted.send()["largest_frame"] < 3 * MIB
    for index, file in enumerate(files):
        file.close()
        assert read_uncached(paths[index]) == bytes([index]) * MIB


def test_mapped_pages_are_committed_without_a_sync_and_at_a_stop(mounted: Mounted) -> None:
    path = mounted.path / "mapped"
    path.write_bytes(b"..")
    stored = Path(path_of(str(mounted.folder / "store/data"), path.stat().st_ino))
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        changed = path.stat().st_ctime_ns
        mapped[0:1] = b"a"
        wait_until(lambda: stored.exists() and stored.read_bytes() == b"a.")
        assert path.stat().st_ctime_ns > changed
        mapped[1:2] = b"b"
        mounted.send("begin_stop")
        mounted.wait_for(is_stopped=True)
        assert stored.read_bytes() == b"ab"
    with pytest.raises(OSError, match="Read-only"):
        path.unlink()
    assert read_uncached(path) == b"ab"


def test_parked_pages_block_neither_reads_nor_the_end_of_the_server(mounted: Mounted, pool: ThreadPoolExecutor) -> None:
    path = mounted.path / "mapped"
    path.write_bytes(bytes(4 * MIB))
    (mounted.path / "read").write_bytes(b"x" * MIB)
    mounted.send("pause")
    program = f"{CHANGE_MAPPING}; m[::1 << 17] = bytes(32); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-S", "-c", program, path], stdin=subprocess.PIPE):
        try:
            mounted.wait_for(parked=BACKGROUND_REQUESTS_MAX)
            assert pool.submit(read_uncached, mounted.path / "read").result(5) == b"x" * MIB
        finally:
            mounted.kill()
    assert mounted.process.returncode == -9


def test_a_lost_data_file_gives_an_error_and_no_zeros(mounted: Mounted) -> None:
    for name in ("lost", "whole"):
        (mounted.path / name).write_bytes(b"content")
    number = (mounted.path / "lost").stat().st_ino
    mounted.send("checkpoint")
    Path(path_of(str(mounted.folder / "store/data"), number)).unlink()
    mounted.crash_and_restart()
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        (mounted.path / "lost").read_bytes()
    assert "missing" in mounted.send()["damage"]
    assert (mounted.path / "whole").read_bytes() == b"content"


def test_a_damaged_block_is_neither_read_nor_changed_in_part(mounted: Mounted) -> None:
    (mounted.path / "file").write_bytes(b"x" * 3 * 4096)
    number = (mounted.path / "file").stat().st_ino
    mounted.send("checkpoint")
    flip(path_of(str(mounted.folder / "store/data"), number), 5000)
    mounted.crash_and_restart()
    with (mounted.path / "file").open("r+b", buffering=0) as file:
        for call, *arguments in ((os.pread, 1, 4096), (os.pwrite, b"y", 4096), (os.ftruncate, 6000)):
            with pytest.raises(OSError, match=os.strerror(errno.EIO)):
                call(file.fileno(), *arguments)
        assert os.pread(file.fileno(), 1, 8192) == b"x"
        os.pwrite(file.fileno(), b"y" * 4096, 4096)
        os.fsync(file.fileno())
    assert read_uncached(mounted.path / "file") == b"x" * 4096 + b"y" * 4096 + b"x" * 4096


def test_a_full_disk_refuses_writes_and_allows_deletions(tmp_path: Path) -> None:
    with Mounted(tmp_path, disk_bytes=96 * MIB) as mounted:
        (mounted.path / "kept").write_bytes(b"kept")
        available = os.statvfs(mounted.path).f_bavail * os.statvfs(mounted.path).f_frsize
        with (mounted.path / "large").open("wb", buffering=0) as file:
            with pytest.raises(OSError, match="No space"):
                os.posix_fallocate(file.fileno(), 0, 32 * MIB)
            with pytest.raises(OSError, match="No space"):
                for _ in range(96):
                    file.write(b"x" * MIB)
            assert available - 4 * MIB < file.tell() <= available
            os.fsync(file.fileno())
        assert mounted.send()["is_full"]
        (mounted.path / "kept").rename(mounted.path / "renamed")
        (mounted.path / "large").unlink()
        mounted.wait_for(is_full=False)
        assert (mounted.path / "again").write_bytes(b"x" * 4 * MIB) == 4 * MIB
