"""Deleted and replaced files: how they are kept, hidden, bounded and brought back."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_facts import Context
from mesh.errors import ConflictError, ExhaustedError, MissingError, UpgradeNeeded
from mesh.job import Jobs
from mesh.levels import GATE
from mesh.names import NodeId
from storage.index import index_old_copies
from storage.index.index_entries import (
    FILES,
    Change,
    ChangeBucket,
    DeleteObject,
    Expiry,
    MakeBucket,
    StartHistory,
    Version,
    Versioning,
)
from storage.index.index_rules import version_name
from storage.index.index_tables import INDEX_TABLES, IndexTables
from storage.maintenance import release
from storage.maintenance.expiry import Expirer
from storage.maintenance.rekey import Rekey
from storage.maintenance.release import OldCopyRelease
from storage.objects.history import BucketHistory, RewindPlan
from storage.objects.old_copies import OldCopyRemoval, find_bucket
from storage.objects.versions import Versions
from storage.replication.room import CopyKind
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_server import s3_server
from tests.unit.storage.test_files import PLAIN, stream
from tests.unit.storage.test_index_model import NOBODY, code_of, put

HOUR_MS = 3600 * 1000
DAY_MS = 24 * HOUR_MS


class Place:
    """The bucket `photos`, with a clock that a test advances."""

    def __init__(self, folder: Path, *, inline: bool = False) -> None:
        self.files, self.ledger, self.keys = fake_files(folder, inline=inline)
        self.history = BucketHistory(self.files)
        self.wrong_ms = 0
        ledger: Any = self.ledger

        async def now_ms() -> int:
            return self.now_ms + self.wrong_ms

        self.expirer = Expirer(self.files, ledger, now_ms, Jobs(), Mock(), boottime=lambda: self.now_ms / 1000)

    @property
    def now_ms(self) -> int:
        return 1_000_000 + self.ledger.passed_ms + self.ledger.applied

    async def after(self, ms: int) -> None:
        self.ledger.passed_ms += ms
        await self.expirer.round()

    async def put(self, key: str, *contents: bytes, bucket: str = "photos") -> None:
        for content in contents:
            await self.files.put(bucket, key, stream(content), PLAIN, change_s=1)

    async def delete(self, *keys: str, bucket: str = "photos") -> None:
        for key in keys:
            await self.files.delete(bucket, key, deadline=inf)

    async def change(self, **settings: Any) -> None:
        await self.files.change("photos", ChangeBucket("photos", **settings), inf)

    async def restore(self, path: str, **options: Any) -> int:
        return (await self.history.restore("photos", path, AsyncMock(), **options)).files

    async def contents(self, bucket: str = "photos") -> dict[str, bytes]:
        found = {}
        for listed in self.files.page(bucket, prefix="", delimiter="", after="", limit=1000).objects:
            emit = AsyncMock()
            await self.files.read(bucket, self.files.find(bucket, listed.key), emit)
            found[listed.key] = b"".join(call.args[0] for call in emit.await_args_list)
        return found

    def copies(self, bucket: str = "photos") -> list[Version]:
        page, _ = Versions(self.files).page(bucket, prefix="", after="", limit=1000, with_old_copies=True)
        return [each for each in page if each.old_copy]

    def removal(self) -> OldCopyRemoval:
        return OldCopyRemoval(self.files, find_bucket(self.files, "photos"))


async def place_in(folder: Path, *, inline: bool = False) -> Place:
    place = Place(folder, inline=inline)
    await place.files.make_bucket("photos", deadline=inf)
    return place


@pytest.mark.parametrize("versioning", [None, Versioning.ON, Versioning.OFF])
async def test_a_folder_gets_its_deleted_files_and_a_file_its_previous_content(
    tmp_path: Path, versioning: Versioning | None
) -> None:
    place = await place_in(tmp_path)
    await place.change(versioning=versioning)
    for key in ("a/1", "a/2", "a/b/3", "ab"):
        await place.put(key, b"first", b"second")
    await place.delete("a/1", "a/b/3", "ab")
    assert (await place.restore("a", dry_run=True), await place.contents()) == (2, {"a/2": b"second"})
    assert [await place.restore("a"), await place.restore("a/")] == [2, 0]
    assert await place.restore("a/2") == 1
    assert await place.contents() == {"a/1": b"second", "a/2": b"first", "a/b/3": b"second"}
    await place.restore("a/2")
    assert (await place.contents())["a/2"] == b"second", "a restore keeps what it replaces"
    with pytest.raises(MissingError, match="no file or folder 'b'"):
        await place.restore("b")


@pytest.mark.parametrize("versioning", [None, Versioning.ON])
async def test_a_time_undoes_later_replacements_and_no_earlier_deletions(
    tmp_path: Path, versioning: Versioning | None
) -> None:
    place = await place_in(tmp_path)
    await place.change(versioning=versioning)
    for key in ("early", "late", "replaced"):
        await place.put(key, b"first", b"good")
    await place.delete("early")
    since_ms = place.now_ms
    await place.put("replaced", b"bad", b"worse")
    await place.put("new", b"draft", b"final")
    await place.put("brief", b"only")
    await place.delete("late", "brief")
    assert await place.restore("", since_ms=since_ms) == 3
    assert await place.contents() == {"brief": b"only", "late": b"good", "new": b"final", "replaced": b"good"}


async def test_old_copies_take_no_quota_and_a_restore_stops_at_it(tmp_path: Path) -> None:
    place = await place_in(tmp_path)
    await place.change(quota_bytes=10)
    await place.put("a", b"11111")
    await place.put("b", b"22222")
    position = await place.history.position("photos", deadline=inf)
    await place.delete("a", "b")
    await place.put("c", b"33333")
    with pytest.raises(ExhaustedError, match="its quota is 10 bytes"):
        await place.restore("")
    assert list(await place.contents()) == ["a", "c"]
    await place.history.rewind("photos", position, AsyncMock())
    assert list(await place.contents()) == ["a", "b"]


async def test_s3_sees_no_old_copy_and_can_reuse_a_removed_buckets_name(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    for key, body in (("a", b"one"), ("a", b"two"), ("b", b"three")):
        assert "x-amz-version-id" not in (await server.ask("PUT", f"/photos/{key}", body)).headers
    await server.ask("PUT", "/photos/b", x_amz_copy_source="/photos/a")
    deletion = b"<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>"
    assert (await server.ask("POST", "/photos?delete", deletion)).status == 200
    copies, _ = Versions(server.files).page("photos", prefix="", after="", limit=10, with_old_copies=True)
    assert [each.old_copy.cause.value for each in copies if each.old_copy] == ["deleted", "replaced"] * 2
    name = version_name(copies[0].number)
    for method in ("GET", "DELETE"):
        assert (await server.ask(method, f"/photos/a?versionId={name}")).error == (400, "InvalidArgument")
    assert (await server.ask("PUT", "/photos/c", x_amz_copy_source=f"/photos/a?versionId={name}")).status == 400
    assert (await server.ask("GET", "/photos/a?versionId=null")).status == 404
    assert b"<Key>" not in (await server.ask("GET", "/photos?versions")).body
    assert (await server.ask("DELETE", "/photos")).status == 204
    assert (await server.ask("GET", "/photos")).error == (404, "NoSuchBucket")
    assert server.files.buckets() == []
    assert (await server.ask("PUT", "/photos")).status == 200
    assert b"<Key>" not in (await server.ask("GET", "/photos?versions")).body
    await BucketHistory(server.files).restore("photos", "", AsyncMock())
    assert (await server.ask("GET", "/photos/a")).body == b"two"


async def test_a_removed_bucket_comes_back_under_a_new_id_and_goes_with_its_keys(tmp_path: Path) -> None:
    place = await place_in(tmp_path)
    place.files.on_hidden = hidden = AsyncMock()
    await place.change(quota_bytes=100, expiry=(Expiry("", 3600, None, 0),))
    await place.put("a", b"one")
    position, first = await place.history.position("photos", deadline=inf), place.files.bucket("photos")
    await place.delete("a")
    await place.files.remove_bucket("photos", deadline=inf)
    hidden.assert_awaited_once_with(first.bucket_id, inf)
    assert b"0" * 32 in await place.files.needed_chunks()
    assert (await place.restore(""), await place.contents()) == (1, {"a": b"one"})
    second = place.files.bucket("photos")
    assert (second.bucket_id != first.bucket_id, second.quota_bytes, second.settings.expiry) == (True, 100, ())
    assert await place.history.plan("photos", position) == RewindPlan(0, 0, 0, False, is_same_bucket=False)
    with pytest.raises(ConflictError, match="created again"):
        await place.history.rewind("photos", position, AsyncMock())
    await place.delete("a")
    await place.files.remove_bucket("photos", deadline=inf)
    await place.after(7 * DAY_MS)
    assert (len(place.copies()), list(place.keys.known)) == (2, [first.bucket_id])
    await place.after(2 * HOUR_MS)
    assert (place.files.buckets(or_removed=True), place.keys.known) == ([], {})


async def test_expired_files_stay_for_a_day_and_a_clock_that_jumps_deletes_nothing(tmp_path: Path) -> None:
    place = await place_in(tmp_path)
    await place.after(0)
    await place.change(expiry=(Expiry("logs/", 60, None, 0),))
    await place.put("logs/a", b"one")
    await place.put("b", b"two", b"three")
    await place.after(HOUR_MS)
    place.wrong_ms = 30 * DAY_MS
    await place.after(23 * HOUR_MS)
    assert [each.record.key for each in place.copies()] == ["b", "logs/a"]
    place.wrong_ms = 0
    await place.after(2 * HOUR_MS)
    assert [each.record.key for each in place.copies()] == ["b"]


async def test_a_purge_takes_one_path_and_the_switch_stops_new_copies(tmp_path: Path) -> None:
    place = await place_in(tmp_path)
    for key in ("a", "a/b", "ab"):
        await place.put(key, b"one", b"two")
    await place.removal().purge("a", dry_run=True)
    assert len(place.copies()) == 3
    await place.removal().purge("a")
    position = await place.history.position("photos", deadline=inf)
    await place.change(keeps_old_copies=False)
    await place.put("new", b"one", b"two")
    assert await place.history.is_complete("photos", position)
    await place.delete("a")
    assert not await place.history.is_complete("photos", position)
    assert [each.record.key for each in place.copies()] == ["ab"]


async def test_system_buckets_keep_nothing(tmp_path: Path) -> None:
    place = await place_in(tmp_path)
    place.files = place.files.with_system_buckets()
    await place.files.ensure_system_bucket("_volumes", deadline=inf)
    await place.put("a", b"one", b"two", bucket="_volumes")
    assert place.copies("_volumes") == []


async def test_a_bucket_with_only_old_versions_can_be_emptied(tmp_path: Path) -> None:
    place = await place_in(tmp_path)
    await place.change(versioning=Versioning.ON)
    await place.put("a", *[b"one"] * 120)
    with pytest.raises(ConflictError, match="1 object"):
        await place.removal().delete_old_versions()
    await place.delete("a")
    await place.removal().delete_old_versions()
    await place.files.remove_bucket("photos", deadline=inf)
    assert place.files.buckets(or_removed=True) == []


async def test_a_busy_key_pushes_out_only_its_own_intermediate_copies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(index_old_copies, "SPARE_BYTES", 0)
    place = await place_in(tmp_path)
    await place.put("letter", bytes(100))
    await place.delete("letter")
    await place.put("counter", *[b"%010d" % number for number in range(5)])
    position = await place.history.position("photos", deadline=inf)
    await place.put("counter", *[b"%010d" % number for number in range(5, 60)])
    kept = place.files.bucket("photos").old_copies
    assert kept.size_bytes <= 200 and kept.dropped_early_ms
    assert await place.history.plan("photos", position) == RewindPlan(0, 1, 0, is_complete=True)
    await place.restore("counter")
    await place.restore("letter")
    assert await place.contents() == {"counter": b"%010d" % 58, "letter": bytes(100)}


async def test_old_copies_are_re_encrypted_and_hold_their_keys(tmp_path: Path) -> None:
    place = await place_in(tmp_path)
    await place.put("a", b"one")
    await place.delete("a")
    place.keys.renew(place.keys.remove_a_node())
    ledger: Any = place.ledger
    rekey = Rekey(place.files, ledger, place.keys, Jobs(), Mock(), Mock())
    await rekey.delete_unused_keys()
    assert list(place.keys.known.values()) == [[2, 1]]
    assert await rekey.reencrypt("photos") == 1
    await rekey.delete_unused_keys()
    assert list(place.keys.known.values()) == [[2]]
    await place.restore("a")
    assert await place.contents() == {"a": b"one"}


async def test_a_copy_has_the_objects_of_the_position_and_can_be_repeated(tmp_path: Path) -> None:
    place = await place_in(tmp_path, inline=True)
    place.files.objects.read = (await s3_server(tmp_path / "real")).files.objects.read  # type: ignore[method-assign]
    await place.files.make_bucket("clone", deadline=inf)
    for key in "abc":
        await place.put(key, key.encode())
    position = await place.history.position("photos", deadline=inf)
    await place.delete("a")
    await place.put("b", b"later")
    await place.put("d", b"later")
    for count in (3, 0):
        await place.history.copy("photos", position, "clone", report := AsyncMock())
        report.assert_awaited_with(f"bucket clone: copied {count} files")
    assert await place.contents("clone") == {"a": b"a", "b": b"b", "c": b"c"}


@pytest.fixture
def level() -> Iterator[SimpleNamespace]:
    mesh = SimpleNamespace(level=30)
    GATE.follow(lambda: mesh.level)
    yield mesh
    GATE.follow(lambda: None)


async def test_copies_are_kept_from_level_31_on(tmp_path: Path, level: SimpleNamespace) -> None:
    place = await place_in(tmp_path)
    await place.put("a", b"one", b"two")
    assert place.copies() == []
    with pytest.raises(UpgradeNeeded):
        await place.history.position("photos", deadline=inf)
    level.level = 31
    position = await place.history.position("photos", deadline=inf)
    await place.delete("a")
    await place.history.rewind("photos", position, AsyncMock())
    assert await place.contents() == {"a": b"two"}


def test_a_full_index_drops_the_greediest_buckets_copies_alike_in_any_batches(tmp_path: Path) -> None:
    entries: list[Change] = [StartHistory(), MakeBucket("photos", "1"), MakeBucket("cache", "1")]
    entries += [put(f"{number}", "1") for number in range(10)]
    entries += [DeleteObject("photos", f"{number}", ()) for number in range(10)]
    for number in range(60):
        entries += [put(f"{number}", "1", bucket="cache"), DeleteObject("cache", f"{number}", ())]
    digests = set()
    for batch_size in (1, 7, len(entries)):
        state = SqliteState(tmp_path / str(batch_size), bytes(32), INDEX_TABLES)
        tables = IndexTables(state, weight_max=10_000)
        for first in range(0, len(entries), batch_size):
            with state.batch():
                for index, entry in enumerate(entries[first : first + batch_size], first + 1):
                    assert code_of(tables.run(FILES.encode(entry), Context(index, 1, index, NOBODY))) == ""
        cache, photos = tables.buckets()
        assert photos.old_copies.count == 10 and 0 < cache.old_copies.weight <= 10_000 - photos.old_copies.weight
        with state.view() as view:
            digests.add(view.digest().digest)
        state.close_file()
    assert len(digests) == 1


@pytest.mark.parametrize(
    ("refused", "nodes", "left"),
    [(CopyKind.THIRD, 3, 8), (CopyKind.THIRD, 1, 6), (CopyKind.SECOND, 3, 6), (CopyKind.REQUIRED, 3, 0), (None, 3, 8)],
)
async def test_a_short_disk_takes_from_the_greediest_bucket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refused: CopyKind | None, nodes: int, left: int
) -> None:
    monkeypatch.setattr(release, "WORTHWHILE_BYTES", 1)
    place = await place_in(tmp_path)
    await place.files.make_bucket("cache", deadline=inf)
    await place.put("letter", bytes(1000))
    await place.delete("letter")
    await place.put("page", *[bytes(10)] * 9, bucket="cache")
    room = Mock(refused=lambda: refused, lacking_bytes=lambda: 5)
    reclaim = Mock(is_short=lambda: False, sweep=AsyncMock())
    placement: Any = SimpleNamespace(others=[SimpleNamespace(node_id=name) for name in "abc"[:nodes]])
    parts = Mock(), place.files, room, reclaim, Mock()
    task = OldCopyRelease(NodeId("a"), *parts, placement=lambda: placement, wall_ms=lambda: place.now_ms, note=Mock())
    await task.round()
    assert (len(place.copies()), len(place.copies("cache"))) == (1, left)
    assert bool(task.warnings()) == (left < 8)


@pytest.mark.autojump
async def test_an_upload_waits_only_while_old_copies_can_give_way(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(release, "WORTHWHILE_BYTES", 1)
    place = await place_in(tmp_path)
    await place.put("a", b"one", b"two")
    room = Mock(refused=lambda: CopyKind.REQUIRED, lacking_bytes=lambda: 5, fits=lambda size_bytes: False)
    placement: Any = SimpleNamespace(others=[SimpleNamespace(node_id="a")])
    parts = Mock(), place.files, room, Mock(sweep=AsyncMock()), Mock()
    task = OldCopyRelease(NodeId("a"), *parts, placement=lambda: placement, wall_ms=lambda: place.now_ms, note=Mock())
    place.files.wait_for_room = task.wait_for_room
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task.run)
        await place.put("b", b"new")
        assert place.copies() == []
        with trio.fail_after(release.UPLOAD_POLL_S / 2):
            await place.put("c", b"new")
        nursery.cancel_scope.cancel()
