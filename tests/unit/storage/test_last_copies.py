"""The last copy of a large chunk is there before it is durable, and nobody counts on it until it is."""

from __future__ import annotations

import os
import random
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.errors import DamagedError, DiskError, UnavailableError
from storage.chunks import last_copies, plain_chunks
from storage.chunks.chunk_store import PACKED_BYTES_MAX, ChunkStore
from storage.chunks.chunks import name_of
from storage.replication import latency
from storage.replication import replicator as copies_module
from storage.replication.chunk_calls import STORE_UNSYNCED
from tests.unit.storage.chunk_stores import chunk_store_at
from tests.unit.storage.keepers import Keeper, keepers
from tests.unit.storage.memory_folders import MemoryFolders, MemoryIndex
from tests.unit.storage.test_chunk_store import CHUNKS, CONTENT, NAME, NAMES, store_on

CRASHES = 30


def survives(folders: MemoryFolders) -> set[bool]:
    """Whether the chunk is there after power cuts; one that is there is whole."""
    stores = [store_on(folders.crash(random.Random(seed))) for seed in range(CRASHES)]
    assert all(store.get(NAME) == CONTENT for store in stores if store.has([NAME]))
    return {bool(store.has([NAME])) for store in stores}


def test_it_is_read_and_named_at_once_and_a_power_cut_takes_all_of_it_or_nothing() -> None:
    folders = MemoryFolders()
    store = store_on(folders)
    store.put(NAME, CONTENT, defer_sync=True)
    assert (store.get(NAME), list(store.names()), store.unsynced()) == (CONTENT, [NAME], [NAME])
    assert store.get_decrypted_nowait(NAME, bytes) == CONTENT
    assert survives(folders) == {False, True}


@pytest.mark.parametrize(
    "then",
    [
        lambda store, folders: store.sync(NAME),
        lambda store, folders: store.put(NAME, CONTENT),
        lambda store, folders: store.put(NAME, CONTENT, generation=1),
        lambda store, folders: store.close(),
        lambda store, folders: store_on(folders, MemoryIndex()),
    ],
    ids=["settled", "given again", "vouched for", "closed", "found by the next process"],
)
def test_it_is_durable_once_it_is(then: Callable[[ChunkStore, MemoryFolders], object]) -> None:
    folders = MemoryFolders()
    store = store_on(folders)
    store.put(NAME, CONTENT, defer_sync=True)
    then(store, folders)
    assert survives(folders) == {True}


def test_one_that_is_deleted_or_rots_before_that_is_not_waited_for() -> None:
    folders = MemoryFolders()
    store = store_on(folders)
    for name in NAMES[:2]:
        store.put(name, CHUNKS[name], defer_sync=True)
    assert store.delete(NAMES[1])
    folders.folder(NAME.hex()[:2]).names[f"{NAME.hex()}.new"].content[7] ^= 1
    with pytest.raises(DamagedError):
        store.get(NAME)
    assert (store.unsynced(), list(store.names()), folders.files()) == ([], [], [f"{NAME.hex()}.damaged"])


@pytest.mark.parametrize("may_wait", [False, True])
def test_bytes_of_another_name_leave_nothing(may_wait: bool) -> None:
    folders = MemoryFolders()
    store = store_on(folders)
    with pytest.raises(DamagedError, match="checksum does not match"):
        store.put(NAME, CHUNKS[NAMES[1]], defer_sync=may_wait)
    assert (folders.files(), store.unsynced(), store.has([NAME])) == ([], [], {})
    store.put(NAME, CONTENT)
    with pytest.raises(DamagedError, match="checksum does not match"):
        store.put(NAME, CHUNKS[NAMES[1]], defer_sync=may_wait)


@pytest.mark.parametrize("is_settled", [False, True])
def test_one_that_was_taken_on_trust_never_counts_if_it_is_wrong(tmp_path: Path, is_settled: bool) -> None:
    chunk_store, right = chunk_store_at(tmp_path), bytes(200_000)
    name, wrong = name_of(right), b"!" + right[1:]
    for counted_on in (
        chunk_store.get,
        chunk_store.renew,
        chunk_store.check,
        lambda name: chunk_store.put(name, wrong),
    ):
        chunk_store.put(name, wrong, is_verified=True, defer_sync=True)
        if is_settled:
            chunk_store.sync(name)
        with pytest.raises(DamagedError):
            counted_on(name)
        assert not chunk_store.has([name])
    chunk_store.put(name, wrong, is_verified=True, defer_sync=True)
    chunk_store.put(name, right)
    assert chunk_store.get(name) == right
    chunk_store.close()


def test_only_so_many_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plain_chunks, "UNSYNCED_MAX", 2)
    store = store_on(MemoryFolders())
    for name, content in CHUNKS.items():
        store.put(name, content, defer_sync=True)
    assert store.unsynced() == list(NAMES[:2])


def test_a_store_that_could_not_settle_is_looked_through_at_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(disk: object, file: str) -> None:
        raise DiskError("cannot make a write durable")

    store, (name, encrypted) = ChunkStore.open(tmp_path, reserve_bytes=0), large()
    store.put(name, encrypted, defer_sync=True)
    with monkeypatch.context() as patched:
        patched.setattr(plain_chunks, "_sync", fail)
        store.close()
    store = ChunkStore.open(tmp_path, reserve_bytes=0)
    assert list(store.names()) == [name]
    store.close()


# --- between nodes ---------------------------------------------------------------------------------------------


def large() -> tuple[bytes, bytes]:
    encrypted = os.urandom(PACKED_BYTES_MAX + 1)
    return name_of(encrypted), encrypted


def durable_on(made: list[Keeper], name: bytes) -> int:
    return sum(keeper.holds(name) and name not in keeper.chunk_store.unsynced() for keeper in made)


async def until(reached: Callable[[], bool]) -> None:
    with trio.fail_after(20):
        while not reached():
            await trio.testing.wait_all_tasks_blocked(0.01)


async def acquaint(made: list[Keeper]) -> None:
    """The first node learns how long each of the others takes: until then all copies are durable ones."""
    name, encrypted = large()
    await made[0].copies.replicate(name, encrypted, deadline=trio.current_time() + 20)
    await until(lambda: durable_on(made, name) == 3 and not made[0].copies.late_bytes)


async def test_two_copies_are_durable_at_the_answer_and_the_third_one_by_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(latency, "HEDGE_S_MIN", 1000.0)
    async with keepers(tmp_path, 3) as (made, _):
        await acquaint(made)
        monkeypatch.setattr(last_copies, "UNSYNCED_S", 0.5)
        left: list[bytes] = []
        for keeper in made:

            def settle(name: bytes, settle: Callable[[bytes], None] = keeper.chunk_store.sync) -> None:
                left.append(name)
                settle(name)

            keeper.chunk_store.sync = settle  # type: ignore[method-assign]
        chunks = dict(large() for _ in range(5))
        for name, encrypted in chunks.items():
            await made[0].copies.replicate(name, encrypted, deadline=trio.current_time() + 20)
            assert durable_on(made, name) >= 2
        await until(lambda: all(durable_on(made, name) == 3 for name in chunks))
        assert sorted(left) == sorted(chunks)


@pytest.mark.parametrize("stuck", [1, 2])
@pytest.mark.parametrize("quick_s", [0.0, 1000.0], ids=["held back", "sent early"])
async def test_it_is_made_durable_before_the_answer_if_another_one_does_not_come(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stuck: int, quick_s: float
) -> None:
    monkeypatch.setattr(copies_module, "QUICK_S", quick_s)
    async with keepers(tmp_path, 3) as (made, _):
        await acquaint(made)
        rest = threading.Event()
        made[stuck].chunk_store.put = lambda *told, **how: rest.wait(20)  # type: ignore[method-assign,assignment]
        try:
            for name, encrypted in (large() for _ in range(3)):
                await made[0].copies.replicate(name, encrypted, deadline=trio.current_time() + 15)
                assert durable_on(made, name) == 2
        finally:
            rest.set()


async def test_it_does_not_make_a_chunk_safe(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3) as (made, _):
        await acquaint(made)
        for keeper in made[1:]:

            def put(
                *told: bytes, may_wait: bool = False, put: Callable[..., None] = keeper.chunk_store.put, **how: bool
            ) -> None:
                if not may_wait:
                    raise DamagedError("nothing becomes durable here")
                put(*told, may_wait=True)

            keeper.chunk_store.put = put  # type: ignore[method-assign,assignment]
        name, encrypted = large()
        with pytest.raises(UnavailableError, match="only 1 of 2"):
            await made[0].copies.replicate(name, encrypted, deadline=trio.current_time() + 15)


async def test_an_older_program_is_given_it_as_any_other(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3) as (made, _):
        for keeper in made:
            del keeper.node.server._methods[STORE_UNSYNCED.name]
        for _ in range(8):
            await acquaint(made)
        assert 1 <= sum(keeper.node.server._refused for keeper in made) <= 3, "each says so once"
