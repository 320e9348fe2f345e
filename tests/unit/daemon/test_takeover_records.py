"""What a node records for a takeover, and what it keeps when it returns after one."""

from __future__ import annotations

import errno
import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.features.replica_sets import Member
from daemon.cluster.fencing import move_aside
from daemon.cluster.set_aside import SUFFIX, keep_content, set_aside_folders
from daemon.cluster.sync_times import SyncTimes, copy_in_sync
from daemon.config.home import Home
from mesh.errors import NoQuorumError
from storage.chunks.chunk_store import PACKED_BYTES_MAX, ChunkStore
from storage.chunks.chunks import name_of

PRIMARY, STANDBY = Member("1" * 16, "main"), Member("2" * 16, "second")
SERVER = Server("0" * 16, "linux-64", (), (PRIMARY, STANDBY), in_sync=True, is_alone=False, origin=Origin.EXISTING)


@pytest.fixture
def home(tmp_path: Path) -> Home:
    made = Home(tmp_path / "home")
    made.prepare()
    return made


def test_only_the_primary_and_its_confirmed_standby_are_in_sync() -> None:
    assert (copy_in_sync(SERVER, "main"), copy_in_sync(SERVER, "second")) == (PRIMARY.id, STANDBY.id)
    assert not copy_in_sync(replace(SERVER, in_sync=False), "second")
    assert not copy_in_sync(replace(SERVER, chain=(PRIMARY,), joiner=STANDBY, is_alone=True), "second")
    assert not copy_in_sync(replace(SERVER, origin=Origin.ARCHIVE), "main")


class SecondNode:
    """A double of the ledger, the links and one index group, whose log on the main node ends with entry 7."""

    def __init__(self, home: Home) -> None:
        self.has_quorum, self.store_id = True, b"log"
        self.index = SimpleNamespace(is_complete=True, applied=7, name="files.1", required_entry=None)
        self._home = home

    def start(self) -> SyncTimes:
        async def read_barrier(deadline: float) -> None:
            if not self.has_quorum:
                raise NoQuorumError("no quorum")

        async def call(*arguments: object, deadline: float) -> SimpleNamespace:
            return SimpleNamespace(groups=(SimpleNamespace(group=1, epoch=1, index=7),))

        ledger = SimpleNamespace(
            statistics=lambda: SimpleNamespace(log=self),
            read_barrier=read_barrier,
            state=SimpleNamespace(stored_parts={}, postgres=SimpleNamespace(server=SERVER)),
        )
        identity, peers = SimpleNamespace(node_id="second"), SimpleNamespace(call=call)
        hosted = SimpleNamespace(number=1, state=self.index, part=self.index, group=SimpleNamespace(epoch=1))
        core = SimpleNamespace(home=self._home, ledger=ledger, identity=identity, peers=peers)
        return SyncTimes(core, SimpleNamespace(hosted={1: hosted}))


async def test_a_node_that_is_catching_up_is_not_in_sync(home: Home) -> None:
    node = SecondNode(home)
    times, node.has_quorum, node.index.applied = node.start(), False, 6
    assert not await times._check("main") and not times.synced.state_ms
    node.has_quorum = True
    assert await times._check("main") and times.synced.state_ms and not times.synced.index_ms
    checked_ms, node.has_quorum, node.index.applied = times.synced.state_ms, False, 7
    await times._check("main")
    assert times.synced.index_ms == times.synced.state_ms == times.synced.postgres_ms == checked_ms


async def test_the_times_outlive_a_restart_but_not_the_data_that_they_describe(home: Home) -> None:
    node = SecondNode(home)
    times = node.start()
    await times._check("main")
    await times._save()
    await times._check("main")
    assert not times._is_save_due()
    assert node.start().synced.index_ms
    node.index.required_entry = 9, 1
    assert times.time_of([node.index], 5) == 5
    node.index.applied = 0
    assert times.time_of([node.index], 5) == 0
    node.store_id = b"another log"
    assert not node.start().synced.index_ms


@pytest.mark.parametrize("has_data_disk", [True, False])
@pytest.mark.parametrize("has_links", [True, False])
def test_set_aside_chunks_outlive_garbage_collection(home: Home, has_links, has_data_disk, monkeypatch) -> None:
    def refuse(*arguments: object) -> None:
        raise OSError(errno.EPERM, "no hard links")

    if has_data_disk:
        (disk := home.root.parent / "disk").mkdir()
        home.chunks.symlink_to(home.chunks.rename(disk / "chunks"))
    chunks = {name_of(content): content for content in (os.urandom(100), os.urandom(PACKED_BYTES_MAX + 1))}
    store = ChunkStore.open(home.chunks, reserve_bytes=0)
    for name, content in chunks.items():
        store.put(name, content)
    store.close()
    monkeypatch.setattr(os, "sync", lambda: None)
    if not has_links:
        monkeypatch.setattr(Path, "hardlink_to", refuse)
    keep_content(home, f"1{SUFFIX}")
    assert not set_aside_folders(home)
    move_aside(home, f"1{SUFFIX}")

    store = ChunkStore.open(home.chunks, reserve_bytes=0)
    assert [store.delete(name) for name in chunks] == [has_links] * 2
    store.close()
    (folder,) = set_aside_folders(home)
    store = ChunkStore.open(folder / "chunks", reserve_bytes=0)
    assert {name: store.get(name) for name in chunks} == chunks
    store.close()
