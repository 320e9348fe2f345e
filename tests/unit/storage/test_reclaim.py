"""On a short disk the chunks of removed files go within seconds, and those of running uploads stay."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from consensus.log.disk import NoSpace
from mesh.job import Jobs
from storage.chunks.compaction import Compaction
from storage.maintenance.full_disk import retry_while_full
from storage.maintenance.reclaim import SHORT_BYTES, Reclaim
from tests.unit.storage.chunk_stores import chunk_store_at
from tests.unit.storage.test_garbage_collection import NAME, SEALED, Needed, upkeep_of

pytestmark = pytest.mark.autojump


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    """The virtual clock would jump while a thread works."""

    async def run_sync(function, *arguments):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)


class Index(Needed):
    """A double of the object index that counts its scans."""

    def __init__(self):
        super().__init__()
        self.indexes = SimpleNamespace(available_buckets=lambda or_removed: sorted(self.names))
        self.scans = 0

    async def needed_chunks(self, *, is_fresh=True):
        self.scans += 1
        return await super().needed_chunks()


@asynccontextmanager
async def node(folder, room_bytes):
    trio.lowlevel.current_clock().autojump_threshold = 0  # there are no threads to wait for, and thousands of jumps
    store, index = chunk_store_at(folder), Index()
    store.put(NAME, SEALED)
    index.names.add(NAME)
    repair_worker = upkeep_of(store, index)
    reclaim = Reclaim(store, index, repair_worker, Compaction(store, Jobs()), lambda: room_bytes)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(retry_while_full, reclaim.run)
        yield SimpleNamespace(store=store, index=index, reclaim=reclaim, uploads=repair_worker._uploads)
        nursery.cancel_scope.cancel()


async def test_a_short_disk_frees_a_removed_file_and_then_stops_scanning(tmp_path):
    async with node(tmp_path, 0) as one:
        await trio.sleep(600)
        assert (list(one.store.has([NAME])), one.index.scans) == ([NAME], 1)
        one.index.names.clear()
        await trio.sleep(10)
        assert not one.store.has([NAME])
        scans = one.index.scans
        await trio.sleep(600)
        assert one.index.scans == scans


async def test_an_index_that_cannot_be_opened_on_a_full_disk_only_delays_the_sweep(tmp_path):
    def fail(or_removed):
        raise NoSpace("the disk is full")

    async with node(tmp_path, 0) as one:
        indexes, one.index.indexes = one.index.indexes, SimpleNamespace(available_buckets=fail)
        one.index.names.clear()
        await trio.sleep(600)
        assert one.store.has([NAME])
        one.index.indexes = indexes
        await trio.sleep(60)
        assert not one.store.has([NAME])


async def test_a_disk_with_room_keeps_the_grace_period_and_reports_the_space(tmp_path):
    async with node(tmp_path, SHORT_BYTES) as one:
        assert await one.reclaim.pending_bytes() == 0
        one.index.names.clear()
        await trio.sleep(600)
        assert await one.reclaim.pending_bytes() == len(SEALED)


async def test_a_running_upload_keeps_its_chunks_on_a_short_disk(tmp_path):
    async with node(tmp_path, 0) as one:
        began = trio.current_time() - 1

        async def all_began_after():
            return min(began, trio.current_time())

        one.uploads.all_began_after = all_began_after
        one.index.names.clear()
        await trio.sleep(3600)
        assert one.store.has([NAME])
        assert one.index.scans < 100
        began = float("inf")
        await trio.sleep(200)
        assert not one.store.has([NAME])


async def test_an_unreadable_index_frees_nothing_and_the_pending_space_is_unknown(tmp_path):
    async with node(tmp_path, 0) as one:
        one.index.names.clear()
        one.index.is_readable = False
        await trio.sleep(600)
        assert one.store.has([NAME])
        assert await one.reclaim.pending_bytes() is None
        one.index.is_readable = True
        await trio.sleep(200)
        assert not one.store.has([NAME])
