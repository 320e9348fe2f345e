"""A store on a real file system that loses power or fills up, with real syncs and SQLite's own recovery."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from mesh.errors import DamagedError
from scheduler.volumes.store import data_files
from scheduler.volumes.store.extraction import extract
from scheduler.volumes.store.failures import DiskFullError
from scheduler.volumes.store.importing import link_into_store
from scheduler.volumes.store.store import Store
from tests.e2e.mounts import PowerDisk, fill
from tests.unit.volume_store.model import GROUP, RING_BYTES, Model, append, copy, new_store, replay

pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.skipif(not PowerDisk.works(), reason="it needs root, loop devices and mkfs.ext4"),
]


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[PowerDisk]:
    made = PowerDisk(tmp_path / "disk")
    made.make(32 << 20)
    yield made
    made.remove()


class Writer:
    """Commits random changes, and remembers the model at each position."""

    def __init__(self) -> None:
        self.rng = random.Random(1)
        self.models = {0: Model()}

    def write(self, store: Store) -> None:
        model = self.models[store.ring.last.position]
        changes = model.random_changes(self.rng)
        self.models[store.ring.last.position + 1] = model.after(changes)
        append(store, changes)
        replay(store)

    def check(self, store: Store, synced: int) -> None:
        assert store.ring.last.position >= synced
        replay(store)
        self.models[store.applied.position].check(store)


def cut_power_repeatedly(disk: PowerDisk, patch: pytest.MonkeyPatch) -> None:
    writer, synced = Writer(), 0
    new_store(disk.folder / "store").close()
    for _ in range(40):
        patch.setattr(data_files, "SINGLE_SYNCS_MAX", writer.rng.choice((2, 64)))
        with closing(Store.open(disk.folder / "store", GROUP)) as store:
            writer.check(store, synced)
            for _ in range(writer.rng.randrange(1, 80)):
                writer.write(store)
                if writer.rng.random() < 0.05:
                    store.begin_checkpoint()
                if writer.rng.random() < 0.1:  # commits ext4's journal: truncations and deletions, but no new data
                    (disk.folder / "other").write_bytes(b"x")
                    data_files.sync_path(disk.folder / "other")
            synced = store.ring.synced
            disk.cut()
        disk.restore()


def test_a_store_survives_power_cuts(disk: PowerDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    cut_power_repeatedly(disk, monkeypatch)


def test_without_flushes_it_does_not(disk: PowerDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data_files.Unsynced, "flush", lambda unsynced: None)
    with pytest.raises((AssertionError, DamagedError), match=r"the content of inode|wrong checksum"):
        cut_power_repeatedly(disk, monkeypatch)


def test_a_finished_conversion_copy_and_extraction_are_durable(disk: PowerDisk) -> None:
    folder, data = disk.folder, os.urandom(300_000)
    (folder / "plain").mkdir()
    (folder / "plain/file").write_bytes(data)
    link_into_store(folder / "first", GROUP, {"data": folder / "plain"}, 0, 1, 0, ring_bytes=RING_BYTES)
    disk.cut()
    disk.restore()
    with closing(Store.open(folder / "first", GROUP)) as first, closing(new_store(folder / "b", is_empty=True)) as b:
        copy(first, b)
        disk.cut()
    disk.restore()
    assert not extract(folder / "b", folder / "out").problems
    disk.cut()
    disk.restore()
    assert (folder / "out/data/file").read_bytes() == data


def test_a_store_survives_a_full_disk(disk: PowerDisk) -> None:
    """Its blocks are smaller than a page, so a file that SQLite maps would have holes, and raise SIGBUS."""
    writer, synced, folder = Writer(), 0, disk.folder
    assert os.statvfs(folder).f_frsize == 1024
    new_store(folder / "store").close()
    for _ in range(30):
        with closing(Store.open(folder / "store", GROUP)) as store:
            writer.check(store, synced)
            assert str(folder) not in Path("/proc/self/maps").read_text()
            filler = fill(folder)
            os.truncate(filler, filler.stat().st_size - writer.rng.randrange(100_000))
            with pytest.raises(DiskFullError):
                for _ in range(5000):
                    writer.write(store)
            synced = store.ring.synced
        filler.unlink()
