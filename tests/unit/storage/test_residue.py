"""What is left on the disk of an object that was refused, or sealed anew: nothing, once it was collected."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.errors import ExhaustedError
from storage.chunks.chunk_store import Decrypt
from storage.chunks.chunks import CHUNK_BYTES, Plain
from storage.chunks.lazy_store import LazyChunkStore
from storage.index.content import unpack_refs
from storage.index.index_rules import version_name
from storage.maintenance.repair import KEPT_S
from storage.objects.objects import Objects
from storage.objects.versions import Versions
from tests.unit.storage.chunk_stores import chunk_store_at
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.test_files import PLAIN, contents, stream
from tests.unit.storage.test_garbage_collection import upkeep_of


class OnlyHolder:
    """The way to one node's chunks."""

    def __init__(self, store: LazyChunkStore) -> None:
        self._store = store

    async def replicate(self, name: bytes, encrypted: bytes, *, deadline: float, min_copies: int = 2) -> None:
        self._store.put(name, encrypted)

    def decrypt_local_nowait(self, name: bytes, unseal: Decrypt) -> Plain:
        return unseal(self._store.get(name))

    async def decrypt_local(self, wanted: Mapping[bytes, Decrypt]) -> dict[bytes, Plain]:
        return self._store.get_each_decrypted(wanted)


@pytest.mark.autojump
async def test_what_a_quota_refused_or_a_newer_key_replaced_is_collected(tmp_path: Path) -> None:
    (tmp_path / "chunks").mkdir()
    store = chunk_store_at(tmp_path / "chunks")
    copies: Any = OnlyHolder(store)
    files, _, keys = fake_files(tmp_path, Objects(copies))
    repair_worker = upkeep_of(store, files)  # type: ignore[arg-type]  # the whole of it, for once
    await files.make_bucket("photos", 2 * CHUNK_BYTES, deadline=1)
    await files.put("photos", "kept", stream(b"kept"), PLAIN, change_s=1)

    async def too_much() -> AsyncIterator[bytes]:
        yield bytes(CHUNK_BYTES)
        while len(list(store.names())) < 2:
            await trio.lowlevel.checkpoint()
        yield bytes(CHUNK_BYTES)

    with pytest.raises(ExhaustedError):
        await files.put("photos", "refused", too_much(), PLAIN, change_s=1)
    keys.renew(keys.remove_a_node())
    assert await files.reencrypt("photos", files.find("photos", "kept"), change_s=1)
    assert len(list(store.names())) == 3, "two are of no object any more"
    assert await repair_worker.sweep() == 0
    await trio.sleep(KEPT_S + 1)
    assert await repair_worker.sweep() == 2
    (ref,) = unpack_refs(files.find("photos", "kept").content.refs)
    assert list(store.names()) == [ref.name]
    assert await contents(files, "kept") == b"kept"


@pytest.mark.autojump
async def test_what_an_old_version_needs_stays_as_long_as_it_does(tmp_path: Path) -> None:
    (tmp_path / "chunks").mkdir()
    store = chunk_store_at(tmp_path / "chunks")
    copies: Any = OnlyHolder(store)
    files, _, _ = fake_files(tmp_path, Objects(copies))
    versions = Versions(files)
    repair_worker = upkeep_of(store, files)  # type: ignore[arg-type]  # the whole of it, for once
    await files.make_bucket("photos", deadline=1)
    await versions.set_versioning("photos", on=True, deadline=1)
    for content in (b"one", b"two"):
        await files.put("photos", "a", stream(content), PLAIN, change_s=1)
    await files.delete("photos", "a", deadline=1)
    _, newer, older = versions.page("photos", prefix="", after="", limit=10)[0]
    assert await repair_worker.sweep() == 0
    await trio.sleep(KEPT_S + 1)
    assert await repair_worker.sweep() == 0
    await versions.restore("photos", "a", version_name(older.number), deadline=1)
    await versions.remove("photos", "a", version_name(newer.number), deadline=1)
    assert await repair_worker.sweep() == 0
    await trio.sleep(KEPT_S + 1)
    assert await repair_worker.sweep() == 1
    assert await contents(files, "a") == b"one"
