"""Multipart uploads in the index, compared with a model made of dictionaries."""

from __future__ import annotations

import tempfile
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_entries import Done, Result
from consensus.ledger.ledger_facts import Context
from storage.index import index_uploads
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import (
    FILES,
    INLINE,
    Change,
    ChangeUpload,
    Content,
    DeleteObject,
    MakeBucket,
    RemoveBucket,
    SetMetadata,
    SetQuota,
)
from storage.index.index_rules import OBJECT_OVERHEAD_BYTES, WEIGHT_MAX
from storage.index.index_tables import INDEX_TABLES, IndexTables
from storage.index.index_uploads import (
    ANY_REVISION,
    AbortUpload,
    CompleteUpload,
    PutPart,
    ReencryptPart,
    StartUpload,
    UploadEntry,
    entry_for,
)
from tests.tiers import sized
from tests.unit.storage.test_index_model import NOBODY, code_of, put

KEYS = st.sampled_from(["a", "a/b", "ü"])
NUMBERS = st.integers(1, 3)
CONTENTS = st.builds(Content, st.integers(0, 9), st.just(0), st.binary(max_size=3), st.integers(1, 2))


class Index:
    """An index on disk with the bucket `photos`."""

    def __init__(self, folder: Path, weight_max: int = WEIGHT_MAX) -> None:
        self.state = SqliteState(folder, bytes(32), INDEX_TABLES)
        self.tables = IndexTables(self.state, weight_max=weight_max)
        if self.tables.bucket("photos") is None:
            self.run(MakeBucket("photos", "1"))

    @property
    def bucket(self) -> BucketFacts:
        return self.tables.known_bucket("photos")

    def run(self, change: Change | UploadEntry) -> Result:
        wrapped = entry_for(self.bucket, change) if isinstance(change, UploadEntry) else change
        at = self.state.applied + 1
        with self.state.batch():
            result = self.tables.run(FILES.encode(wrapped), Context(at, 1, 1000 * at, NOBODY))
            self.state.advance(at, 1)
        return result

    def start(self, key: str = "a") -> str:
        result = self.run(StartUpload(key, "n", "", (), "", ""))
        assert isinstance(result, Done), result
        return result.detail

    def put_part(self, upload_id: str, number: int) -> str:
        return code_of(self.run(PutPart("a", upload_id, number, "tag", (), Content(5, 0, b"", 1))))


class AgainstDictionaries(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.folder = tempfile.TemporaryDirectory()
        self.index = Index(Path(self.folder.name))
        self.names: list[tuple[str, str]] = []  # of all uploads, including those that have ended
        self.uploads: dict[tuple[str, str], dict[int, Content]] = {}
        self.revisions = Counter[tuple[str, str]]()
        self.objects: dict[str, Content] = {}
        self.quota = 0

    def teardown(self) -> None:
        self.index.state.close_file()
        self.folder.cleanup()

    def contents(self) -> list[Content]:
        return [*self.objects.values(), *(part for parts in self.uploads.values() for part in parts.values())]

    def pick(self, data: st.DataObject) -> tuple[str, str]:
        return data.draw(st.sampled_from(self.names[-3:]))

    @rule(key=KEYS)
    def start(self, key: str) -> None:
        name = key, self.index.start(key)
        self.names.append(name)
        self.uploads[name] = {}

    @precondition(lambda self: self.names)
    @rule(data=st.data(), number=NUMBERS, content=CONTENTS)
    def put_part(self, data: st.DataObject, number: int, content: Content) -> None:
        name = self.pick(data)
        code = code_of(self.index.run(PutPart(*name, number, "tag", (), content)))
        if name not in self.uploads:
            assert code == "upload.missing"
            return
        old = self.uploads[name].get(number)
        grown = content.size_bytes - (old.size_bytes if old else 0)
        is_over = grown > 0 and 0 < self.quota < grown + sum(each.size_bytes for each in self.contents())
        assert code == ("limit.quota" if is_over else "")
        if not is_over:
            self.uploads[name][number] = content
            self.revisions[name] += 1

    @precondition(lambda self: self.names)
    @rule(data=st.data(), number=NUMBERS, is_stale=st.booleans())
    def reencrypt(self, data: st.DataObject, number: int, is_stale: bool) -> None:
        name = self.pick(data)
        old = None if is_stale else self.uploads.get(name, {}).get(number)
        before = old or Content(100, 0, b"", 1)
        code = code_of(self.index.run(ReencryptPart(*name, number, before, replace(before, generation=3))))
        assert code == ("upload.missing" if name not in self.uploads else "" if old else "upload.changed")
        if not code:
            self.uploads[name][number] = replace(before, generation=3)
            self.revisions[name] += 1

    @precondition(lambda self: self.names)
    @rule(data=st.data(), revision=st.sampled_from(["any", "current", "other"]), only_new=st.booleans())
    def complete(self, data: st.DataObject, revision: str, only_new: bool) -> None:
        name = self.pick(data)
        content = Content(sum(part.size_bytes for part in self.uploads.get(name, {}).values()), 0, b"", 2)
        number = {"any": ANY_REVISION, "current": self.revisions[name], "other": self.revisions[name] + 1}[revision]
        code = code_of(self.index.run(CompleteUpload(*name, number, "tag-1", content, (), ("*",) * only_new)))
        if name not in self.uploads:
            assert code == "upload.missing"
        elif revision == "other":
            assert code == "upload.changed"
        elif only_new and name[0] in self.objects:
            assert code == "precondition"
        else:
            assert code == "", "even above the quota"
            assert self.index.tables.uploads.completed(self.index.bucket, *name) == ("tag-1", 0)
            del self.uploads[name]
            self.objects[name[0]] = content

    @precondition(lambda self: self.names)
    @rule(data=st.data())
    def abort(self, data: st.DataObject) -> None:
        name = self.pick(data)
        assert code_of(self.index.run(AbortUpload(*name))) == ("" if name in self.uploads else "upload.missing")
        self.uploads.pop(name, None)

    @rule(key=KEYS)
    def delete(self, key: str) -> None:
        self.index.run(DeleteObject("photos", key, ()))
        self.objects.pop(key, None)

    @rule(quota=st.sampled_from([0, 5, 15]))
    def set_quota(self, quota: int) -> None:
        self.index.run(SetQuota("photos", quota))
        self.quota = quota

    @rule()
    def remove_and_make_the_bucket(self) -> None:
        old = self.index.bucket
        assert code_of(self.index.run(RemoveBucket("photos"))) == ("bucket.not-empty" if self.objects else "")
        if not self.objects:
            self.index.run(MakeBucket("photos", old.bucket_id + "0"))
            self.uploads, self.quota = {}, 0
            assert not any(self.index.tables.uploads.completed(self.index.bucket, *name) for name in self.names)
            late = entry_for(old, StartUpload("a", "n", "", (), "", ""))
            assert code_of(self.index.run(late)) == "bucket.missing"

    @rule()
    def reopen(self) -> None:
        self.index.state.close_file()
        self.index = Index(Path(self.folder.name))

    @invariant()
    def equal(self) -> None:
        bucket, uploads, contents = self.index.bucket, self.index.tables.uploads, self.contents()
        assert [(each.start.key, each.upload_id) for each in uploads.each(bucket)] == sorted(self.uploads)
        parts = {(*name, number): part for name, each in self.uploads.items() for number, part in each.items()}
        found, after = [], ("", "", 0)
        while page := uploads.all_parts(bucket, after=after, limit=2):
            found += [(place, part.content) for place, part in page]
            after = page[-1][0]
        assert found == sorted(parts.items())
        assert uploads.totals(bucket) == (len(self.uploads), len(parts), sum(p.size_bytes for p in parts.values()))
        listed = self.index.tables.list_page(bucket, limit=10).objects
        assert {stored.key: stored.content for stored in listed} == self.objects
        assert (bucket.objects, bucket.old_versions) == (len(self.objects), 0)
        assert bucket.size_bytes == sum(content.size_bytes for content in contents)
        assert dict(bucket.key_counts) == Counter(content.generation for content in contents)
        texts = [*self.objects, *(key for key, _ in self.uploads), *(content.refs for content in contents)]
        weight = OBJECT_OVERHEAD_BYTES * (len(contents) + len(self.uploads)) + sum(map(len, texts))
        assert self.index.tables.weight == bucket.weight == weight


TestAgainstDictionaries = AgainstDictionaries.TestCase
TestAgainstDictionaries.settings = settings(max_examples=15, suppress_health_check=list(HealthCheck))


def digest_of(state: SqliteState) -> tuple[int, bytes]:
    with state.view() as view:
        found = view.digest()
    return found.tables, found.digest


def test_the_first_upload_creates_its_tables(tmp_path: Path) -> None:
    index = Index(tmp_path)
    index.run(put("a", "1"))
    assert index.put_part("unknown", 1) == "upload.missing"
    names = {name for (name,) in index.state.rows("SELECT name FROM sqlite_schema WHERE type = 'table'")}
    assert names == {"answers", "buckets", "objects", "state_head", "versions"}
    assert digest_of(index.state)[0] == 3, "an older node refuses a copy with a higher version"


def test_digests_cover_parts_and_agree_between_replicas(tmp_path: Path) -> None:
    first, second = Index(tmp_path / "first"), Index(tmp_path / "second")
    for index in (first, second):
        index.put_part(index.start(), 1)
    assert digest_of(first.state) == digest_of(second.state)
    with second.state.batch():
        second.state.run("UPDATE parts SET number = 2")
    assert digest_of(first.state) != digest_of(second.state)


def test_a_rolled_back_first_upload_leaves_no_tables(tmp_path: Path) -> None:
    index = Index(tmp_path)
    with pytest.raises(RuntimeError), index.state.batch():
        index.start()
        raise RuntimeError("the disk is full")
    assert (index.tables.has_uploads, index.tables.weight) == (False, 0)
    assert index.put_part(index.start(), 1) == ""


def test_uploads_and_parts_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index_uploads, "UPLOADS_MAX", 2)
    monkeypatch.setattr(index_uploads, "BUCKET_PARTS_MAX", 3)
    index = Index(tmp_path)
    first, second = index.start(), index.start()
    assert code_of(index.run(StartUpload("b", "n", "", (), "", ""))) == "limit.uploads"
    assert [index.put_part(first, number) for number in (0, 1, 10_000, 10_001)] == ["usage", "", "", "usage"]
    assert [index.put_part(second, number) for number in (1, 2, 1)] == ["", "limit.uploads", ""]
    assert code_of(index.run(PutPart("a", first, 1, "", (), Content(1, INLINE, b"x", 1)))) == "usage"
    index.run(AbortUpload("a", first))
    assert index.put_part(index.start(), 1) == ""


def test_parts_count_towards_the_size_of_the_index(tmp_path: Path) -> None:
    index = Index(tmp_path, weight_max=3 * OBJECT_OVERHEAD_BYTES)
    upload_id = index.start()
    assert [index.put_part(upload_id, number) for number in (1, 2, 1)] == ["", "limit.objects", ""]
    assert code_of(index.run(StartUpload("b", "n", "", (), "", ""))) == "limit.objects"


def test_only_recent_completions_are_remembered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index_uploads, "COMPLETED_KEPT", 2)
    index = Index(tmp_path)
    ids = [index.start() for _ in range(3)]
    for upload_id in ids:
        index.run(CompleteUpload("a", upload_id, 0, "tag-1", Content(0, 0, b"", 1), (), ()))
    assert [bool(index.tables.uploads.completed(index.bucket, "a", each)) for each in ids] == [False, True, True]


@pytest.mark.parametrize("in_place", [False, True])
def test_metadata_changes_only_on_the_expected_object(tmp_path: Path, in_place: bool) -> None:
    index = Index(tmp_path)
    change = SetMetadata("photos", "a", "1", "image/png", (("x-amz-meta-a", "b"),), in_place)
    assert code_of(index.run(change)) == "precondition"
    index.run(put("a", "1"))
    assert code_of(index.run(replace(change, etag="2"))) == "precondition"
    assert code_of(index.run(change)) == ""
    stored = index.tables.find(index.bucket, "a")
    assert stored is not None
    assert (stored.content_type, stored.fields, stored.content) == ("image/png", change.fields, put("a", "1").content)


def test_an_unreadable_entry_is_refused(tmp_path: Path) -> None:
    index = Index(tmp_path)

    @settings(max_examples=sized(10, full=30))
    @given(st.binary(max_size=50))
    def refused(entry: bytes) -> None:
        assert code_of(index.run(ChangeUpload("photos", "1", False, entry))) == "unreadable"

    refused()
