"""Sealing objects anew: all that is old, nothing that somebody changed meanwhile, and no key goes that is needed."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from daemon.config.home import NameListFile
from mesh.errors import UnavailableError
from mesh.job import Jobs
from storage.index.index_entries import FIRST_KEY, ChangeBucket
from storage.maintenance import rekey as rekey_module
from storage.maintenance.rekey import KEYS_MAX, Rekey
from storage.objects.service import Files
from storage.objects.versions import Versions
from tests.unit.storage.fake_files import FakeKeys, FakeLedger, fake_files
from tests.unit.storage.test_files import PLAIN, contents, stream


class Place:
    """A bucket of three objects whose key a removed node knows, and what is told of the work."""

    def __init__(self, folder: Path, files: Files, ledger: FakeLedger, keys: FakeKeys) -> None:
        self.folder, self.files, self.ledger, self.keys = folder, files, ledger, keys
        self.jobs = Jobs()
        self.notes: list[str] = []
        self.rekey = self.start()

    def start(self) -> Rekey:
        """The work as the next start of the daemon has it."""
        ledger: Any = self.ledger
        kept = NameListFile(self.folder / "rekey")
        return Rekey(self.files, ledger, self.keys, self.jobs, lambda kind, text: self.notes.append(kind), kept)

    @property
    def key_counts(self) -> tuple[tuple[int, int], ...]:
        return self.files.bucket("photos").key_counts


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rekey_module, "PAGE", 2)


async def made_in(folder: Path) -> Place:
    place = Place(folder, *fake_files(folder))
    await place.files.make_bucket("photos", deadline=1)
    for key in "abc":
        await place.files.put("photos", key, stream(key.encode()), PLAIN, change_s=1)
    place.keys.renew(place.keys.remove_a_node())
    return place


async def test_all_is_sealed_anew_and_the_old_key_forgotten(tmp_path: Path) -> None:
    place = await made_in(tmp_path)
    before = [place.files.find("photos", key) for key in "abc"]
    assert place.rekey.count_outdated(place.files.buckets()) == 3
    assert await place.rekey.reencrypt("photos") == 3
    assert (place.key_counts, place.rekey.count_outdated(place.files.buckets())) == (((2, 3),), 0)
    await place.rekey.delete_unused_keys()
    (generations,) = place.keys.known.values()
    assert generations == [2]
    for was in before:
        now = place.files.find("photos", was.key)
        assert (now.etag, now.modified_ms) == (was.etag, was.modified_ms)
        assert await contents(place.files, was.key) == was.key.encode()
    assert await place.rekey.reencrypt("photos") == 0
    assert place.notes == ["files.rekeyed"]


async def test_old_versions_are_sealed_anew_and_keep_their_places(tmp_path: Path) -> None:
    place = await made_in(tmp_path)
    versions = Versions(place.files)
    await versions.set_versioning("photos", on=True, deadline=1)
    await place.files.put("photos", "a", stream(b"newer"), PLAIN, change_s=1)
    await place.files.delete("photos", "b", deadline=1)
    before, _ = versions.page("photos", prefix="", after="", limit=10)
    assert place.key_counts == ((1, 3), (2, 1))
    assert await place.rekey.reencrypt("photos") == 3
    after, _ = versions.page("photos", prefix="", after="", limit=10)
    assert [(each.number, each.record.modified_ms) for each in after] == [
        (each.number, each.record.modified_ms) for each in before
    ]
    assert place.key_counts == ((2, 4),)
    await place.rekey.delete_unused_keys()
    await versions.restore("photos", "a", "null", deadline=1)
    assert await contents(place.files, "a") == b"a"


async def test_the_oldest_key_stays_for_what_does_not_say_which_opens_it(tmp_path: Path) -> None:
    place = await made_in(tmp_path)
    place.keys.renew(place.keys.remove_a_node())
    bucket = replace(place.files.bucket("photos"), key_counts=((FIRST_KEY, 3),))
    assert (place.keys.generations(bucket.bucket_id), place.rekey._unused_generations(bucket)) == (
        (3, 2, 1),
        frozenset({2}),
    )


async def test_a_key_that_opens_something_stays(tmp_path: Path) -> None:
    place = await made_in(tmp_path)
    await place.files.change("photos", ChangeBucket("photos", keeps_old_copies=False), 1)
    await place.files.delete("photos", "a", deadline=1)
    await place.rekey.delete_unused_keys()
    assert list(place.keys.known.values()) == [[2, 1]]
    for key in "bc":
        await place.files.put("photos", key, stream(b"new"), PLAIN, change_s=1)
    await place.rekey.delete_unused_keys()
    assert list(place.keys.known.values()) == [[2]]


async def test_what_somebody_changes_or_removes_meanwhile_is_his(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = await made_in(tmp_path)
    await place.files.change("photos", ChangeBucket("photos", keeps_old_copies=False), 1)
    rewrite = place.files.objects.rewrite

    async def meanwhile(*args: Any, **options: Any) -> Any:
        monkeypatch.setattr(place.files.objects, "rewrite", rewrite)
        await place.files.put("photos", "a", stream(b"newer"), PLAIN, change_s=1)
        await place.files.delete("photos", "b", deadline=1)
        return await rewrite(*args, **options)

    monkeypatch.setattr(place.files.objects, "rewrite", meanwhile)
    assert await place.rekey.reencrypt("photos") == 1
    assert await contents(place.files, "a") == b"newer"
    assert place.key_counts == ((2, 2),)


async def test_what_cannot_be_read_now_stays_as_it_is_and_the_next_time_goes_on_there(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = await made_in(tmp_path)
    rewrite, lost = place.files.objects.rewrite, place.files.find("photos", "b").content

    async def without_one(content: Any, *args: Any, **options: Any) -> Any:
        if content == lost:
            raise UnavailableError("no node gave a chunk in time")
        return await rewrite(content, *args, **options)

    monkeypatch.setattr(place.files.objects, "rewrite", without_one)
    assert await place.rekey.reencrypt("photos") == 2
    assert place.key_counts == ((1, 1), (2, 2))
    assert place.notes == ["files.rekey", "files.rekeyed"]
    monkeypatch.setattr(place.files.objects, "rewrite", rewrite)
    assert await place.rekey.reencrypt("photos") == 1
    assert place.key_counts == ((2, 3),)


async def test_it_does_what_it_was_asked_for_in_the_background(tmp_path: Path) -> None:
    place = await made_in(tmp_path)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(place.rekey.run)
        await place.rekey.request(place.files.buckets())
        with trio.fail_after(60):
            while list(place.keys.known.values()) != [[2]]:
                await trio.lowlevel.checkpoint()
        assert place.key_counts == ((2, 3),)
        nursery.cancel_scope.cancel()


async def test_what_was_asked_for_is_done_after_the_next_start(tmp_path: Path) -> None:
    place = await made_in(tmp_path)
    await place.rekey.request(place.files.buckets())
    assert "photos" not in (tmp_path / "rekey").read_text()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(place.start().run)
        with trio.fail_after(60):
            while (tmp_path / "rekey").read_text():
                await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    assert place.key_counts == ((2, 3),)


async def test_a_bucket_never_needs_more_keys_than_have_room(tmp_path: Path) -> None:
    place = await made_in(tmp_path)
    for _ in range(KEYS_MAX):
        place.keys.renew(place.keys.remove_a_node())
        await place.files.put("photos", f"{place.ledger.seals}", stream(b"new"), PLAIN, change_s=1)
    assert len(place.key_counts) == KEYS_MAX + 1
    await place.rekey.delete_unused_keys()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(place.rekey.run)
        with trio.fail_after(60):
            while len(place.key_counts) > 1:
                await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
