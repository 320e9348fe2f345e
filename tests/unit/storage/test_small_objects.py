"""Small objects: one entry of the ledger brings them, sealed as all are, and no chunk lies anywhere."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from mesh.errors import ConflictError, DamagedError, ExhaustedError, MissingError
from storage.chunks.chunks import ChunkCipher
from storage.index.content import INLINE_OBJECT_BYTES_MAX, unpack_chunk
from storage.index.index_entries import INLINE, Content, StoredObject
from storage.objects import service as files_module
from storage.objects.incoming import Upload
from storage.objects.objects import Objects, encrypt_inline
from storage.objects.service import Files
from tests.unit.storage.fake_files import FakeKeys, FakeLedger, FakeObjects, fake_files

NO_COPIES: Any = None
"""Whoever asked for a chunk would fail."""

TEXT = b"the heron stands in the reeds. " * 40


async def made(folder: Path, objects: Any = None, quota_bytes: int = 0) -> tuple[Files, FakeLedger, FakeKeys]:
    """Files that store small objects inline, with an empty bucket."""
    files, ledger, keys = fake_files(folder, objects or Objects(NO_COPIES), inline=True)
    await files.make_bucket("photos", quota_bytes, deadline=1)
    return files, ledger, keys


async def put(files: Files, key: str, content: bytes, **conditions: tuple[str, ...]) -> StoredObject:
    async def pieces() -> AsyncIterator[bytes]:
        yield content[:5]
        yield content[5:]

    announced = len(content) if conditions else 0  # a client need not say it
    upload = Upload("text/plain", size_bytes=announced, **conditions)
    return await files.put("photos", key, pieces(), upload, change_s=1)


async def contents(files: Files, key: str, first: int = 0, end: int | None = None) -> bytes:
    came = bytearray()

    async def emit(piece: bytes) -> None:
        came.extend(piece)

    await files.read("photos", files.find("photos", key), emit, first=first, end=end)
    return bytes(came)


async def test_it_lies_in_the_index_sealed_and_comes_back_in_parts(tmp_path: Path) -> None:
    files, _, _ = await made(tmp_path)
    stored = await put(files, "a", TEXT)
    assert (stored.content.depth, stored.content.size_bytes) == (INLINE, len(TEXT))
    assert stored == files.find("photos", "a")
    assert b"heron" not in stored.content.refs and len(stored.content.refs) < len(TEXT)
    assert [await contents(files, "a"), await contents(files, "a", 4, 9)] == [TEXT, b"heron"]
    assert unpack_chunk(stored.content.refs).ref.name not in await files.needed_chunks()
    assert files.bucket("photos").size_bytes == len(TEXT)


async def test_who_writes_it_asks_nobody_before_and_conditions_hold_all_the_same(tmp_path: Path) -> None:
    files, ledger, _ = await made(tmp_path, quota_bytes=2000)
    ledger.stale = AssertionError("nobody is asked how new this copy is")  # type: ignore[assignment]
    stored = await put(files, "a", b"one", if_none_match=("*",))
    with pytest.raises(ConflictError):
        await put(files, "a", b"two", if_none_match=("*",))
    await put(files, "a", TEXT, if_match=(stored.etag,))
    with pytest.raises(ExhaustedError):
        await put(files, "b", TEXT)


async def test_a_bucket_that_was_just_made_elsewhere_is_found(tmp_path: Path) -> None:
    files, ledger, _ = await made(tmp_path)
    ledger.part, barrier = fake_files(tmp_path / "behind")[1].index, ledger.read_barrier

    async def catch_up(*, deadline: float) -> int:
        ledger.part = ledger.index
        return await barrier(deadline=deadline)

    ledger.read_barrier = catch_up  # type: ignore[method-assign]
    assert (await put(files, "a", b"one")).content.depth == INLINE
    await files.delete("photos", "a", deadline=1)
    await files.remove_bucket("photos", deadline=1)
    with pytest.raises(MissingError):
        await put(files, "a", b"one")


async def test_it_is_sealed_anew_when_a_node_was_removed(tmp_path: Path) -> None:
    files, _, keys = await made(tmp_path)
    stored = await put(files, "a", TEXT)
    keys.renew(keys.remove_a_node())
    assert await files.reencrypt("photos", stored, change_s=1)
    again = files.find("photos", "a").content
    assert (again.depth, again.generation) == (INLINE, 2)
    assert again.refs != stored.content.refs
    assert await contents(files, "a") == TEXT


async def test_what_is_larger_or_when_the_index_is_full_has_chunks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files, _, _ = await made(tmp_path, FakeObjects())
    assert (await put(files, "large", bytes(INLINE_OBJECT_BYTES_MAX + 1))).content.depth == 0
    assert await contents(files, "large") == bytes(INLINE_OBJECT_BYTES_MAX + 1)
    assert (await put(files, "empty", b"")).content.depth == 0
    assert (await put(files, "small", bytes(INLINE_OBJECT_BYTES_MAX))).content.depth == INLINE
    monkeypatch.setattr(files_module, "INLINE_WEIGHT_MAX", 500)
    assert (await put(files, "late", b"one")).content.depth == 0


@pytest.mark.parametrize("cut", [0, 1, 71, 72, 73, -1])
async def test_a_damaged_one_is_never_taken_for_what_it_was(cut: int) -> None:
    cipher = ChunkCipher(bytes(32))
    content = encrypt_inline(TEXT, cipher).content
    damaged = Content(content.size_bytes, INLINE, content.refs[:cut])
    with pytest.raises(DamagedError):
        await Objects(NO_COPIES).read(damaged, cipher, NO_COPIES)
