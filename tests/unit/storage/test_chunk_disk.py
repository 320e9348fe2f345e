"""The chunk store on real file systems: one whose power is cut, and one that is full."""

from __future__ import annotations

import random
import subprocess
import sys
from pathlib import Path

import pytest

from consensus.log.disk import NoSpace
from storage.chunks.chunk_store import PACKED_BYTES_MAX, ChunkStore
from storage.chunks.chunks import name_of
from tests.e2e.mounts import PowerDisk, can_mount, fill, small_disk

pytestmark = pytest.mark.integration

PUTTING = """
import random, sys, threading
from pathlib import Path
from storage.chunks.chunk_store import ChunkStore
from storage.chunks.chunks import name_of

store = ChunkStore.open(Path(sys.argv[1]), reserve_bytes=0)

def put(seed):
    rng = random.Random(seed)
    while True:
        content = rng.randbytes(rng.choice((100, 5_000, 70_000, 200_000)))
        store.put(name_of(content), content)
        sys.stdout.write(name_of(content).hex() + "\\n")
        sys.stdout.flush()

for seed in range(4):
    threading.Thread(target=put, args=(seed + int(sys.argv[2]),)).start()
"""


@pytest.mark.root
def test_what_was_acknowledged_survives_a_power_cut(tmp_path: Path) -> None:
    if not PowerDisk.works():
        pytest.skip("needs root, loop devices and mkfs.ext4")
    disk = PowerDisk(tmp_path / "disk")
    disk.make(64 * 1024 * 1024)
    acknowledged: list[bytes] = []
    try:
        for count in (1, 7, 40, 90):
            command = [sys.executable, "-c", PUTTING, str(disk.folder / "chunks"), str(len(acknowledged))]
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as putting:
                assert putting.stdout is not None
                acknowledged += [bytes.fromhex(putting.stdout.readline()) for _ in range(count)]
                disk.cut()
                putting.kill()
            disk.restore()
            store = ChunkStore.open(disk.folder / "chunks", reserve_bytes=0)
            assert all(name_of(store.get(name)) == name for name in acknowledged)
            assert set(store.has(acknowledged)) == set(acknowledged)
            assert all(store.get(name) for name in store.names())  # also what nobody was told of
            assert not list(disk.folder.glob("chunks/??/*.new"))
            store.close()
    finally:
        disk.remove()


@pytest.mark.root
@pytest.mark.parametrize("size_bytes", [50_000, PACKED_BYTES_MAX + 1])
def test_a_full_file_system_keeps_what_it_has_and_takes_chunks_again_later(tmp_path: Path, size_bytes: int) -> None:
    if not can_mount(tmp_path / "probe"):
        pytest.skip("needs to mount a tmpfs")
    rng = random.Random(1)
    kept, late = rng.randbytes(size_bytes), rng.randbytes(size_bytes)
    with small_disk(tmp_path / "small", 4 * 1024 * 1024) as folder:
        store = ChunkStore.open(folder / "chunks", reserve_bytes=-(1 << 40))  # no reserve: the worst case
        store.put(name_of(kept), kept)
        filler = fill(folder)
        for _ in range(3):
            with pytest.raises(NoSpace):
                store.put(name_of(late), late)
        assert store.get(name_of(kept)) == kept
        assert list(store.names()) == [name_of(kept)]
        assert not list(folder.glob("chunks/??/*.new"))
        if size_bytes > PACKED_BYTES_MAX:
            assert store.delete(name_of(kept))
            filler.unlink()
        else:  # what is packed gives no room back at once, and the index needs some
            with pytest.raises(NoSpace):
                store.delete(name_of(kept))
            assert store.get(name_of(kept)) == kept
            filler.unlink()
            assert store.delete(name_of(kept))
        store.put(name_of(late), late)
        assert store.get(name_of(late)) == late
        assert store.statistics().chunks == 1
        store.close()
