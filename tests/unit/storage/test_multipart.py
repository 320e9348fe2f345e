"""Multipart uploads on a real index with real chunks, among the collector, key rotation, expiry and lost responses."""

from __future__ import annotations

import hashlib
import random
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from daemon.config.home import NameListFile
from mesh.errors import ConflictError, MissingError, OutcomeUnknown, UnavailableError, UsageError
from mesh.job import Jobs
from storage.chunks.chunks import CHUNK_BYTES
from storage.index import content as content_module
from storage.maintenance.expiry import Expirer
from storage.maintenance.rekey import Rekey
from storage.objects import bloom, multipart
from storage.objects import objects as objects_module
from storage.objects.incoming import Upload, streamed
from storage.objects.multipart import EXPIRES_AFTER_MS, Completed, Completion, Multipart, UploadName
from storage.objects.objects import Objects
from storage.objects.versions import Versions
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_server import MemoryCopies
from tests.unit.storage.test_audit import kept_by

WHOLE, OTHER = (random.Random(seed).randbytes(CHUNK_BYTES) for seed in (1, 2))


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(multipart, "PART_BYTES_MIN", 1)


class Store:
    def __init__(self, folder: Path) -> None:
        self.copies: Any = MemoryCopies()
        self.files, self.ledger, self.keys = fake_files(folder, Objects(self.copies), inline=True)
        self.multipart = Multipart(self.files)

    async def start(self, *parts: bytes, key: str = "film") -> UploadName:
        name = UploadName("photos", key, await self.multipart.start("photos", key, Upload("video/mp4"), deadline=inf))
        for number, part in enumerate(parts, 1):
            await self.put(name, number, part)
        return name

    async def put(self, name: UploadName, number: int, part: bytes) -> None:
        await self.multipart.put_part(*await self.multipart.find(name), number, streamed(part), Upload(""), change_s=9)

    async def complete(self, name: UploadName, *parts: bytes, **conditions: Any) -> Completed:
        listed = [
            (number, hashlib.md5(part, usedforsecurity=False).hexdigest()) for number, part in enumerate(parts, 1)
        ]
        return await self.multipart.complete(name, Completion(listed, **conditions), change_s=9)

    async def read(self, key: str = "film", **limits: int) -> bytes:
        found = bytearray()

        async def emit(piece: Any) -> None:
            found.extend(piece)

        await self.files.read("photos", self.files.find("photos", key), emit, **limits)
        return bytes(found)

    async def collect(self) -> None:
        """Delete every chunk that the index does not need, without any grace period."""
        needed = await self.files.needed_chunks()
        self.copies.chunks = {name: chunk for name, chunk in self.copies.chunks.items() if name in needed}
        self.files.objects = Objects(self.copies)  # without the chunks that were cached

    def before_next_entry(self, action: Callable[[], Awaitable[object]]) -> None:
        ledger: Any = self.ledger
        propose = ledger.propose

        async def later(entry: Any, *, deadline: float) -> Any:
            ledger.propose = propose
            await action()
            return await propose(entry, deadline=deadline)

        ledger.propose = later

    def rotate(self) -> None:
        self.keys.renew(self.keys.remove_a_node())


async def store_in(folder: Path) -> Store:
    store = Store(folder)
    await store.files.make_bucket("photos", deadline=inf)
    return store


@pytest.mark.parametrize(
    ("parts", "is_joined"),
    [
        ((WHOLE, OTHER, b"end"), True),
        ((WHOLE, b""), True),
        ((b"",), True),
        ((b"short",), True),
        ((WHOLE + b"more", OTHER, b"end"), False),
        ((b"short", b"parts"), False),
    ],
    ids=range(6),
)
async def test_whole_chunks_are_joined_and_others_rewritten(
    tmp_path: Path, parts: Sequence[bytes], is_joined: bool
) -> None:
    store = await store_in(tmp_path)
    name, whole = await store.start(*parts), b"".join(parts)
    await store.collect()
    before = set(store.copies.chunks)
    assert (await store.complete(name, *parts)).etag.endswith(f"-{len(parts)}")
    assert (set(store.copies.chunks) == before) is is_joined
    await store.collect()
    assert await store.read() == whole
    assert await store.read(first=CHUNK_BYTES - 2, end=CHUNK_BYTES + 9) == whole[CHUNK_BYTES - 2 : CHUNK_BYTES + 9]
    assert store.files.bucket("photos").size_bytes == len(whole)


async def test_parts_with_lists_of_chunks_are_joined(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (content_module, objects_module):
        monkeypatch.setattr(module, "LIST_REFS", 2)
        monkeypatch.setattr(module, "INLINE_REFS_MAX", 2)
    store, parts = await store_in(tmp_path), (WHOLE + OTHER + OTHER, WHOLE, OTHER + b"end")
    name = await store.start(*parts)
    await store.collect()
    await store.complete(name, *parts)
    await store.collect()
    assert store.files.find("photos", "film").content.depth == 2
    assert await store.read() == b"".join(parts)


@pytest.mark.parametrize("pages", range(6))
async def test_no_moment_of_completion_hides_a_chunk_from_the_scan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pages: int
) -> None:
    monkeypatch.setattr(bloom, "PAGE", 1)
    store, parts = await store_in(tmp_path), (WHOLE, OTHER, b"end")
    for key in ("a", "y", "z"):
        await store.files.put("photos", key, streamed(b""), Upload(""), change_s=9)
    name, seen = await store.start(*parts), list[bytes]()
    if not pages:
        await store.complete(name, *parts)
    async for page in bloom.pages_of(lambda: store.files.index("photos")):
        seen += [chunk for bucket, each in page async for chunk in store.files.chunks_of(bucket, each.record.content)]
        pages -= 1
        if not pages:
            await store.complete(name, *parts)
    assert store.files.find("photos", "film")
    assert set(seen) == set(store.copies.chunks)


async def test_a_part_that_is_replaced_and_collected_during_completion_is_not_joined(tmp_path: Path) -> None:
    store = await store_in(tmp_path)
    name = await store.start(WHOLE, b"first")

    async def replace_part() -> None:
        await store.put(name, 2, b"second")
        await store.collect()

    store.before_next_entry(replace_part)
    with pytest.raises(UsageError, match="part 2 was not uploaded"):
        await store.complete(name, WHOLE, b"first")
    store.before_next_entry(lambda: store.put(name, 3, b"not listed"))
    await store.complete(name, WHOLE, b"second")
    await store.collect()
    assert await store.read() == WHOLE + b"second"
    assert store.files.bucket("photos").size_bytes == CHUNK_BYTES + 6


async def test_a_rewrite_that_cannot_read_a_part_stores_nothing(tmp_path: Path) -> None:
    store = await store_in(tmp_path)
    name = await store.start(b"one", b"two")
    lost = store.copies.chunks.popitem()
    with pytest.raises(UnavailableError):
        await store.complete(name, b"one", b"two")
    assert store.files.bucket("photos").objects == 0
    store.copies.chunks.update([lost])
    await store.complete(name, b"one", b"two")
    assert await store.read() == b"onetwo"


async def test_a_repeated_completion_succeeds_and_changes_nothing(tmp_path: Path) -> None:
    store = await store_in(tmp_path)
    await Versions(store.files).set_versioning("photos", on=True, deadline=inf)
    name = await store.start(b"one")
    store.ledger.fails = OutcomeUnknown("the answer was lost")
    first = await store.complete(name, b"one", if_none_match=("*",))
    store.ledger.fails = None
    await store.files.put("photos", "film", streamed(b"newer"), Upload(""), change_s=9)
    assert await store.complete(name, b"one", if_none_match=("*",)) == first
    assert await store.read() == b"newer"
    assert Versions(store.files).find("photos", "film", first.version_id).etag == first.etag
    with pytest.raises(MissingError):
        await store.complete(name, b"other parts")


async def test_two_completions_at_once_make_one_object(tmp_path: Path) -> None:
    store = await store_in(tmp_path)
    await Versions(store.files).set_versioning("photos", on=True, deadline=inf)
    name = await store.start(b"one", b"two")
    store.before_next_entry(lambda: store.complete(name, b"one", b"two"))
    assert (await store.complete(name, b"one", b"two")).version_id
    assert (store.files.bucket("photos").objects, store.files.bucket("photos").old_versions) == (1, 0)


async def test_a_condition_is_decided_by_the_index_and_leaves_the_upload(tmp_path: Path) -> None:
    store = await store_in(tmp_path)
    name = await store.start(b"mine")
    store.before_next_entry(lambda: store.files.put("photos", "film", streamed(b"theirs"), Upload(""), change_s=9))
    with pytest.raises(ConflictError, match="already"):
        await store.complete(name, b"mine", if_none_match=("*",))
    await store.complete(name, b"mine", if_match=(store.files.find("photos", "film").etag,))
    assert await store.read() == b"mine"


@pytest.mark.parametrize("when", ["between parts", "before the commit", "with rekey"])
async def test_a_key_rotation_leaves_nothing_under_the_old_key(tmp_path: Path, when: str) -> None:
    store = await store_in(tmp_path)
    ledger: Any = store.ledger
    rekey = Rekey(store.files, ledger, store.keys, Jobs(), lambda kind, text: None, NameListFile(tmp_path / "rekey"))
    name = await store.start(WHOLE)
    if when != "before the commit":
        store.rotate()
        await rekey.delete_unused_keys()
        assert list(store.keys.known.values()) == [[2, 1]], "the part needs the old key"
    await store.put(name, 2, b"end")
    if when == "with rekey":
        assert await rekey.reencrypt("photos") == 1
        await rekey.delete_unused_keys()
        assert list(store.keys.known.values()) == [[2]]
    elif when == "before the commit":

        async def rotate() -> None:
            store.rotate()

        store.before_next_entry(rotate)
    await store.collect()
    await store.complete(name, WHOLE, b"end")
    await rekey.delete_unused_keys()
    await store.collect()
    assert list(store.keys.known.values()) == [[2]]
    assert await store.read() == WHOLE + b"end"
    assert await rekey.reencrypt("photos") == 0


async def test_rekey_keeps_the_etag_of_a_completed_upload(tmp_path: Path) -> None:
    store = await store_in(tmp_path)
    etag = (await store.complete(await store.start(b"one", b"two"), b"one", b"two")).etag
    store.rotate()
    assert await store.files.reencrypt("photos", store.files.find("photos", "film"), change_s=9)
    assert (store.files.find("photos", "film").etag, await store.read()) == (etag, b"onetwo")


async def test_uploads_expire_after_seven_days(tmp_path: Path) -> None:
    store, notes = await store_in(tmp_path), list[str]()
    ledger: Any = store.ledger

    async def now_ms() -> int:
        return 1_001_000 + store.ledger.passed_ms

    def pass_ms(passed_ms: int) -> None:
        ledger.passed_ms += passed_ms
        ledger.slept_s += passed_ms / 1000

    expirer = Expirer(
        store.files, ledger, now_ms, Jobs(), lambda _, text: notes.append(text), boottime=lambda: ledger.slept_s
    )
    await store.start(b"old")
    pass_ms(EXPIRES_AFTER_MS - 60_000)
    young = await store.start(b"young")
    await expirer.round()
    assert store.files.incomplete_uploads(store.files.bucket("photos")) == (2, 8)
    pass_ms(60_000)
    await expirer.round()
    assert [each.upload_id for each in store.multipart.uploads(store.files.bucket("photos"), limit=9)] == [
        young.upload_id
    ]
    (note,) = notes
    assert "photos" not in note and "film" not in note


async def test_removing_a_bucket_ends_its_uploads(tmp_path: Path) -> None:
    store = await store_in(tmp_path)
    name = await store.start(b"one")

    async def make_again() -> None:
        await store.files.remove_bucket("photos", deadline=inf)
        await store.files.make_bucket("photos", deadline=inf)

    store.before_next_entry(make_again)
    with pytest.raises(MissingError):
        await store.put(name, 2, b"two")
    with pytest.raises(MissingError):
        await store.complete(name, b"one")
    await store.collect()
    assert (store.copies.chunks, store.files.bucket("photos").size_bytes) == ({}, 0)


async def test_the_census_counts_and_hands_over_parts(tmp_path: Path) -> None:
    async with kept_by(tmp_path, 3) as kept:
        files = kept.replica_audit._files
        uploads = Multipart(files)
        name = UploadName("books", "sequel", await uploads.start("books", "sequel", Upload(""), deadline=inf))
        bucket, upload = await uploads.find(name)
        await uploads.put_part(bucket, upload, 1, streamed(b"chapter"), Upload(""), change_s=30)
        (part,) = uploads.parts(bucket, upload, limit=9)
        kept.names = [chunk async for chunk in files.chunks_of(bucket, part.stored.content)]
        with trio.fail_after(60):
            while kept.nodes[0].copies.late_bytes or not all(node.holds(kept.names[0]) for node in kept.nodes):
                await trio.testing.wait_all_tasks_blocked(0.01)
        kept.lose(0)
        assert (await kept.replica_audit.check_removal(kept.nodes[1].id)).left == 0
        assert kept.nodes[0].holds(kept.names[0])
        kept.lose(0, 1, 2)
        count = await kept.replica_audit.audit()
        assert (count.objects, count.chunks, count.named) == (1, 3, [("books", "sequel", bloom.PART)])
