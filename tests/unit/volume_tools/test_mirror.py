"""The mirror of a volume and the detection of changes, on real files without a sandbox."""

from __future__ import annotations

import mmap
import os
import random
import socket
import tempfile
import time
from contextlib import chdir
from pathlib import Path
from types import SimpleNamespace

import pytest

from scheduler.volumes.tools import changes
from scheduler.volumes.tools.model import Source
from scheduler.volumes.tools.worker import copying, mirror, settling, tree
from scheduler.volumes.tools.worker.mirror import Mirror
from scheduler.volumes.tools.worker.protocol import WorkerError
from tests.tiers import missing_in_kernel, sized
from tests.unit.scheduler_runtime.users import closed_to_its_user
from tests.unit.volume_tools.rig import change_at_random, contents, overwrite

SNAPSHOT = "a" * 64


class Volume:
    def __init__(self, root):
        self.root, self.folder, self.state = root, root / "data", root / "state"
        self.copy = self.state / "mirror"
        self.folder.mkdir()
        self.state.mkdir()

    def open(self, boot="boot"):
        return Mirror(str(self.folder), str(self.state), boot)

    def save(self, before_pause=lambda: None, boot="boot"):
        copy = self.open(boot)
        copy.update(is_paused=False)
        before_pause()
        copy.update(is_paused=True)
        copy.save_notes()
        changes.write_record(
            Source("data", self.folder, self.state, True, SNAPSHOT), changes.Record(SNAPSHOT, 0, copy.fingerprint)
        )
        assert contents(self.copy) == contents(self.folder)
        return copy

    def has_changed(self):
        return changes.has_changed(Source("data", self.folder, self.state, True, SNAPSHOT))


@pytest.fixture
def volume(monkeypatch):
    """A volume whose files settle after `age`, and not after two seconds."""
    monkeypatch.setattr(settling, "RECENT_NS", 11_000_000)
    with tempfile.TemporaryDirectory(dir=None if settling.tracks_mmap(tempfile.gettempdir()) else "/var/tmp") as root:
        if not settling.tracks_mmap(root):
            missing_in_kernel("the temporary directory is on a file system whose files never settle")
        yield Volume(Path(root))


def age():
    """Wait for more than a tick of the kernel's coarse clock."""
    time.sleep(0.012)


def test_a_settled_volume_is_neither_read_nor_written(volume, monkeypatch):
    (volume.folder / "file").write_text("one")
    age()
    assert volume.save().is_modified
    monkeypatch.delattr(copying, "update")
    assert not volume.has_changed()
    assert not volume.save().is_modified


def test_an_equal_copy_stays_untouched_after_a_reboot(volume):
    (volume.folder / "file").write_text("one")
    (volume.folder / "file").chmod(0o444)
    (volume.folder / "link").symlink_to("file")
    (volume.folder / "twin").hardlink_to(volume.folder / "file")
    volume.save()
    before = tree.fingerprint(tree.walk(str(volume.copy)))
    age()
    volume.save(boot="another")
    assert tree.fingerprint(tree.walk(str(volume.copy))) == before


def test_a_copy_that_a_power_cut_damaged_is_repaired(volume):
    (volume.folder / "file").write_text("one")
    age()
    volume.save()
    overwrite(volume.copy / "file", bytes(3))
    assert volume.save(boot="another").is_modified


@pytest.mark.parametrize("place", ["disk", "tmpfs"])
def test_writes_to_a_mapped_page_that_is_already_dirty_are_copied(volume, place):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        volume = volume if place == "disk" else Volume(Path(memory))
        (path := volume.folder / "file").write_bytes(bytes(4096))
        with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
            pages[0] = 1
            age()
            volume.save(lambda: pages.write_byte(2))
            pages[1] = 3
            age()
            assert volume.has_changed()
            volume.save()
            pages[1] = 4
            assert volume.has_changed()
            volume.save()


def test_a_clock_that_stepped_back_hides_no_change(volume, monkeypatch):
    (path := volume.folder / "file").write_text("one")
    age()
    volume.save()
    monkeypatch.setattr(settling, "RECENT_NS", 0)
    monkeypatch.setattr(mirror, "time", SimpleNamespace(time_ns=lambda: time.time_ns() - 3600 * 10**9))
    overwrite(path, b"two")
    assert volume.has_changed()
    assert volume.save(lambda: overwrite(path, b"six")).fingerprint == ""


def test_directories_that_swap_back_after_a_killed_pass_are_copied(volume):
    def swap():
        for old, new in ("ac", "ba", "cb"):
            (volume.folder / old).rename(volume.folder / new)

    for name in "ab":
        (volume.folder / name).mkdir()
        (volume.folder / name / "file").write_text(name)
        os.utime(volume.folder / name / "file", (1, 1))
    age()
    volume.save()
    swap()
    assert volume.has_changed()
    volume.open().update(is_paused=False)
    swap()
    volume.save()


@pytest.mark.parametrize("seed", range(sized(2, full=100)))
def test_the_copy_follows_random_changes_as_an_ordinary_user(volume, seed):
    rng = random.Random(seed)

    def change():
        for _ in range(rng.randrange(25)):
            change_at_random(volume.folder, rng)

    with closed_to_its_user(volume.root):
        for _ in range(15):
            before = contents(volume.folder)
            change()
            assert volume.has_changed() or contents(volume.folder) == before
            age()
            if is_killed := rng.random() < 0.2:
                volume.open().update(is_paused=False)
            copy = volume.save(change)
            assert copy.is_modified or (contents(volume.folder) == before and not is_killed)


def test_a_large_file_gets_only_its_changed_blocks_and_keeps_its_holes(volume, monkeypatch):
    monkeypatch.setattr(copying, "clone", lambda source, target: False)
    monkeypatch.setattr(copying, "SEGMENT_BYTES", 1 << 20)
    with (path := volume.folder / "file").open("wb") as file:
        file.write(os.urandom(3 << 20))
        file.seek(20 << 20)
        file.write(b"end")
    volume.save()
    assert (volume.copy / "file").stat().st_blocks * 512 < 4 << 20
    overwrite(path, b"changed", 2 << 20)
    assert volume.open().update(is_paused=True) == copying.BLOCK_BYTES
    os.truncate(path, 5)
    os.truncate(path, 21 << 20)
    volume.save()


def test_a_socket_is_left_out(volume):
    with socket.socket(socket.AF_UNIX) as listener, chdir(volume.folder):
        listener.bind("app.sock")
        assert volume.save().entries == {}
    assert not volume.has_changed()


def test_a_change_behind_a_link_is_no_change(volume):
    (volume.root / "outside").mkdir()
    (volume.folder / "link").symlink_to(volume.root / "outside")
    age()
    volume.save()
    (volume.root / "outside/file").touch()
    assert not volume.has_changed()


@pytest.mark.parametrize("name", ["sub", "sub/file"])
def test_an_unreadable_path_is_named(volume, name):
    (volume.folder / "sub").mkdir()
    (volume.folder / "sub/file").touch()
    with closed_to_its_user(volume.root, volume.folder / name), pytest.raises(PermissionError) as caught:
        volume.save()
    assert caught.value.filename.rstrip("/") == name


def test_a_copy_that_would_fill_the_disk_is_not_begun(volume, monkeypatch):
    (volume.folder / "file").write_bytes(os.urandom(2 << 20))
    monkeypatch.setattr(copying, "clone", lambda source, target: False)
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_frsize=1 << 20, f_blocks=100, f_bavail=6))
    with pytest.raises(WorkerError, match=r"needs 2\.0 MiB more, .* has 6\.0 MiB free, of which 5\.0 MiB must stay"):
        volume.save()
    assert (volume.copy / "file").stat().st_size == 0
