"""The index on the disk says and answers what the one in memory does, whatever happens to its file meanwhile."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from sortedcontainers import SortedDict

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_entries import Refused, Result
from consensus.ledger.ledger_facts import Context
from storage.index.index_entries import (
    FILES,
    INLINE,
    BucketSettings,
    Change,
    Content,
    DeleteObject,
    DeleteVersion,
    Expire,
    Expiry,
    ImportedSettings,
    ImportVersion,
    MakeBucket,
    ReencryptObject,
    ReencryptVersion,
    RemoveBucket,
    RestoreVersion,
    SetExpiry,
    SetQuota,
    SetVersioning,
    StoredObject,
    Version,
    Versioning,
)
from storage.index.index_tables import INDEX_TABLES, IndexTables
from tests.tiers import sized
from tests.tools.index_model import IndexModel, list_page
from tests.unit.storage.test_index_model import NOBODY, code_of, put

LETTERS = "a/-ü\ud7ff\ue000\uffff\U00010000\U0010ffff"
"""The neighbours of the surrogates: in UTF-16 they would come in another order."""

BUCKETS = st.sampled_from(["photos", "films", "music", "no"])
IDS = st.sampled_from(["1", "1", "1", "2"])
KEYS = st.text(LETTERS, min_size=1, max_size=4) | st.sampled_from(["", "a\n", "k" * 1025])
TAGS = st.sampled_from(["1", "2", "3"])
CONDITIONS = st.sampled_from([(), (), (), ("*",), ("1",), ("2", "3")])
QUOTAS = st.sampled_from([0, 0, 12, 30, -1, 2**63])
GENERATIONS = st.integers(0, 2)
TIMES = st.none() | st.integers(0, 15)
EXPIRIES = st.builds(Expiry, st.sampled_from(["", "a", "a/"]), TIMES, TIMES, st.integers(0, 2))
DEPTHS = st.sampled_from([0, INLINE])
SOUGHT = st.text(LETTERS + "\ud800", max_size=3)
"""Half of a surrogate pair is in no entry, but anybody may look for it."""

DELIMITERS = st.sampled_from(["", "/", "a", "-/", "\ud7ff"])


def as_listed(stored: StoredObject) -> StoredObject:
    """Without the bytes of a small one."""
    is_within = stored.content.depth == INLINE
    return replace(stored, content=replace(stored.content, refs=b"")) if is_within else stored


class Both:
    """The same entries for both."""

    def __init__(self, folder: Path) -> None:
        self.memory = IndexModel()
        self.state = SqliteState(folder, bytes(32), INDEX_TABLES)
        self.tables = IndexTables(self.state)
        self.applied = 0

    def run(self, payload: bytes) -> Result:
        self.applied += 1
        context = Context(self.applied, 1, 1000 * self.applied, NOBODY)
        with self.state.batch():
            result = self.tables.run(payload, context)
            self.state.advance(self.applied, 1)
        assert result == self.memory.run(payload, context)
        return result

    def open_again(self) -> None:
        self.state.close_file()
        self.state = SqliteState(self.state.folder, bytes(32), INDEX_TABLES)
        self.tables = IndexTables(self.state)

    def check(self) -> None:
        buckets = {bucket.name: bucket for bucket in self.tables.buckets()}
        assert list(buckets) == sorted(self.memory.buckets)
        for name, bucket in self.memory.buckets.items():
            found = buckets[name]
            assert self.tables.bucket(name) == found
            assert (found.bucket_id, found.created_ms) == (bucket.bucket_id, bucket.created_ms)
            assert (found.objects, found.size_bytes) == (len(bucket.objects), bucket.size_bytes)
            assert found.quota_bytes == bucket.quota_bytes
            common, offset = (bucket.versioning, bucket.expiry, bucket.reached_ms), bucket.version_offset
            assert found.settings == (BucketSettings(*common) if offset is None else ImportedSettings(*common, offset))
            assert found.old_versions == bucket.old_versions
            pasts = [each.record for each in bucket.versions()]
            generations = Counter(record.content.generation for record in pasts if isinstance(record, StoredObject))
            assert dict(found.key_counts) == generations
            assert all(self.tables.find(found, key) == stored for key, stored in bucket.objects.items())
            listed = self.tables.list_page(found, limit=10_000)
            assert listed.objects == tuple(map(as_listed, bucket.objects.values()))
        assert self.tables.weight == self.memory.weight
        told = [(bucket.name, version) for bucket, version in self.memory.versions()]
        assert [(bucket.name, version) for bucket, version in self.tables.all_versions(limit=10_000)] == told


class SideBySide(RuleBasedStateMachine):
    """Random entries, and between them all that a file has to live through."""

    def __init__(self) -> None:
        super().__init__()
        self.home = tempfile.TemporaryDirectory()
        self.both = Both(Path(self.home.name) / "state")

    def teardown(self) -> None:
        self.both.state.close_file()
        self.home.cleanup()

    @initialize()
    def begin(self) -> None:
        for name in ("photos", "films"):
            self.both.run(FILES.encode(MakeBucket(name, "1")))

    @rule(name=BUCKETS, bucket_id=IDS, quota_bytes=QUOTAS)
    def make_bucket(self, name: str, bucket_id: str, quota_bytes: int) -> None:
        self.both.run(FILES.encode(MakeBucket(name, bucket_id, quota_bytes)))

    @rule(name=BUCKETS, quota_bytes=QUOTAS)
    def set_quota(self, name: str, quota_bytes: int) -> None:
        self.both.run(FILES.encode(SetQuota(name, quota_bytes)))

    @rule(name=BUCKETS)
    def remove_bucket(self, name: str) -> None:
        self.both.run(FILES.encode(RemoveBucket(name)))

    @rule(name=BUCKETS, bucket_id=IDS, key=KEYS, etag=TAGS, match=CONDITIONS, none_match=CONDITIONS)
    def put(
        self, name: str, bucket_id: str, key: str, etag: str, match: tuple[str, ...], none_match: tuple[str, ...]
    ) -> None:
        wanted = put(key, etag, bucket=name, bucket_id=bucket_id, if_match=match, if_none_match=none_match)
        self.both.run(FILES.encode(wanted))

    @rule(name=BUCKETS, key=KEYS, size_bytes=st.integers(0, 20), generation=GENERATIONS, depth=DEPTHS)
    def put_of_a_size(self, name: str, key: str, size_bytes: int, generation: int, depth: int) -> None:
        wanted = put(key, "1", bucket=name, size_bytes=size_bytes, generation=generation, depth=depth)
        self.both.run(FILES.encode(wanted))

    @rule(name=BUCKETS, bucket_id=IDS, before=GENERATIONS, generation=GENERATIONS, data=st.data())
    def reencrypt(self, name: str, bucket_id: str, before: int, generation: int, data: st.DataObject) -> None:
        there = self.both.memory.buckets.get(name)
        known = dict(there.objects) if there else {}
        key = data.draw(st.sampled_from([*known, "a"]))
        content = known[key].content if key in known else put(key, "1").content
        wanted = ReencryptObject(
            name, bucket_id, key, replace(content, generation=before), replace(content, generation=generation)
        )
        self.both.run(FILES.encode(wanted))

    @rule(name=BUCKETS, versioning=st.sampled_from(Versioning))
    def set_versioning(self, name: str, versioning: Versioning) -> None:
        self.both.run(FILES.encode(SetVersioning(name, versioning)))

    @rule(name=BUCKETS, expiry=st.lists(EXPIRIES, max_size=2))
    def set_expiry(self, name: str, expiry: list[Expiry]) -> None:
        self.both.run(FILES.encode(SetExpiry(name, tuple(expiry))))

    @rule(name=BUCKETS, age_s=st.integers(0, 20), data=st.data())
    def expire(self, name: str, age_s: int, data: st.DataObject) -> None:
        versions = tuple(self.a_version(name, data) for _ in range(3))
        self.both.run(FILES.encode(Expire(name, versions, 1000 * (self.both.applied - age_s))))

    def a_version(self, name: str, data: st.DataObject) -> tuple[str, int]:
        """One that there is, as a rule."""
        there = self.both.memory.buckets.get(name)
        known = [(each.record.key, each.number) for each in there.versions()] if there else []
        return data.draw(st.sampled_from([*known, ("a", 0), ("a", 3)]))

    @rule(name=BUCKETS, data=st.data())
    def delete_version(self, name: str, data: st.DataObject) -> None:
        self.both.run(FILES.encode(DeleteVersion(name, *self.a_version(name, data))))

    @rule(name=BUCKETS, data=st.data())
    def restore_version(self, name: str, data: st.DataObject) -> None:
        self.both.run(FILES.encode(RestoreVersion(name, *self.a_version(name, data))))

    @rule(name=BUCKETS, bucket_id=IDS, number=st.integers(-1, 120), is_marker=st.booleans(), data=st.data())
    def import_version(self, name: str, bucket_id: str, number: int, is_marker: bool, data: st.DataObject) -> None:
        key, known = self.a_version(name, data)
        content = None if is_marker else put(key, "1").content
        number = data.draw(st.sampled_from([number, number, known]))
        self.both.run(FILES.encode(ImportVersion(name, bucket_id, key, number, 5, "1", "", (), content)))

    @rule(name=BUCKETS, bucket_id=IDS, generation=GENERATIONS, data=st.data())
    def reseal_version(self, name: str, bucket_id: str, generation: int, data: st.DataObject) -> None:
        key, number = self.a_version(name, data)
        there = self.both.memory.buckets.get(name)
        record = dict(there.pasts.get(key, ())).get(number) if there else None
        before = record.content if isinstance(record, StoredObject) else put(key, "1").content
        now = replace(before, generation=generation)
        self.both.run(FILES.encode(ReencryptVersion(name, bucket_id, key, number, before, now)))

    @rule(name=BUCKETS, data=st.data())
    def look_for_a_version(self, name: str, data: st.DataObject) -> None:
        if (bucket := self.both.tables.bucket(name)) is None:
            return
        key, number = self.a_version(name, data)
        pasts = self.both.memory.buckets[name].pasts.get(key, ())
        assert self.both.tables.find_version(bucket, key, number) == next(
            ((record, known) for known, record in pasts if known == number), None
        )
        assert self.both.tables.find_version(bucket, key, None) == next(
            ((record, known) for known, record in pasts if known % 2 == 0), None
        )

    @rule(prefix=SOUGHT, limit=st.integers(1, 3))
    def list_versions(self, prefix: str, limit: int) -> None:
        for name, bucket in self.both.memory.buckets.items():
            found = self.both.tables.bucket(name)
            assert found is not None
            told: list[Version] = []
            behind = "", 0
            while page := self.both.tables.versions(found, prefix=prefix, after=behind, limit=limit):
                told += page
                behind = page[-1].record.key, page[-1].number
            assert told == [each for each in bucket.versions() if each.record.key.startswith(prefix)]

    @rule(name=BUCKETS, key=KEYS, match=CONDITIONS)
    def delete(self, name: str, key: str, match: tuple[str, ...]) -> None:
        self.both.run(FILES.encode(DeleteObject(name, key, match)))

    @rule(
        prefix=SOUGHT, delimiter=st.sampled_from(["", "/", "a", "-/", "\ud7ff"]), after=SOUGHT, limit=st.integers(1, 4)
    )
    def look(self, prefix: str, delimiter: str, after: str, limit: int) -> None:
        for name, bucket in self.both.memory.buckets.items():
            found = self.both.tables.bucket(name)
            assert found is not None
            here = self.both.tables.list_page(found, prefix=prefix, delimiter=delimiter, after=after, limit=limit)
            objects = SortedDict({known: as_listed(stored) for known, stored in bucket.objects.items()})
            assert here == list_page(objects, prefix=prefix, delimiter=delimiter, after=after, limit=limit)

    @rule(limit=st.integers(1, 3))
    def go_through_all(self, limit: int) -> None:
        told: list[tuple[str, str, int]] = []
        while page := self.both.tables.all_versions(after=told[-1] if told else ("", "", 0), limit=limit):
            told += [(bucket.name, each.record.key, each.number) for bucket, each in page]
        assert told == [(bucket.name, each.record.key, each.number) for bucket, each in self.both.memory.versions()]

    @rule(name=BUCKETS, key=KEYS)
    def lose_a_batch(self, name: str, key: str) -> None:
        tables, state = self.both.tables, self.both.state
        with pytest.raises(KeyError), state.batch():
            changes = MakeBucket("music", "1"), put(key, "9", bucket=name), DeleteObject(name, "a", ())
            for index, change in enumerate(changes, 10**6):
                tables.run(FILES.encode(change), Context(index, 1, 1, NOBODY))
            raise KeyError

    @rule()
    def settle(self) -> None:
        self.both.state.checkpoint()
        assert self.both.state.durable == self.both.state.applied

    @rule()
    def open_again(self) -> None:
        self.both.open_again()

    @invariant()
    def equal(self) -> None:
        self.both.check()


TestSideBySide = SideBySide.TestCase
TestSideBySide.settings = settings(
    max_examples=sized(10, full=30), deadline=None, suppress_health_check=[HealthCheck.too_slow]
)  # each has a file of its own, and many a sync


@pytest.fixture
def both(tmp_path: Path) -> Both:
    return Both(tmp_path)


def test_the_index_takes_no_more_than_it_may(both: Both) -> None:
    both.memory = IndexModel(weight_max=10_000)
    both.tables = IndexTables(both.state, weight_max=10_000)
    both.run(FILES.encode(MakeBucket("photos", "1")))
    kept = 0
    while not code_of(both.run(FILES.encode(put(f"{kept}", "1")))):
        kept += 1
    assert kept > 10
    for wanted in (put("0", "2"), DeleteObject("photos", "1", ()), put("new", "1")):
        assert code_of(both.run(FILES.encode(wanted))) == ""
    both.check()


def _sized(size_bytes: int, refs: int = 0, generation: int = 0) -> Callable[[str], Change]:
    return lambda key: replace(put(key, "1"), content=Content(size_bytes, 0, bytes(refs), generation))


@pytest.mark.parametrize(
    "wanted",
    [_sized(-1), _sized(2**63), _sized(2**64 - 1), _sized(5, 64 * 1024 + 1), _sized(5, generation=-1)],
)
def test_what_could_not_be_written_or_read_again_is_refused(both: Both, wanted: Callable[[str], Change]) -> None:
    both.run(FILES.encode(MakeBucket("photos", "1")))
    with both.state.batch():
        result = both.tables.run(FILES.encode(wanted("a")), Context(9, 1, 1, NOBODY))
    assert code_of(result) == "usage"
    both.check()


@pytest.fixture(scope="module")
def one_for_all(tmp_path_factory: pytest.TempPathFactory) -> Both:
    return Both(tmp_path_factory.mktemp("index"))


@given(payload=st.binary(max_size=200))
def test_no_entry_about_files_stops_a_node(one_for_all: Both, payload: bytes) -> None:
    """Of this version; one of a newer program has to."""
    assert isinstance(one_for_all.run(payload), Refused)


def test_what_a_lost_batch_has_put_is_not_remembered(both: Both) -> None:
    def run(index: int, change: Change) -> None:
        both.tables.run(FILES.encode(change), Context(index, 1, 1, NOBODY))

    def tag() -> str:
        bucket = both.tables.known_bucket("photos")
        found = both.tables.find(bucket, "a")
        assert found is not None
        return found.etag

    with both.state.batch():
        run(1, MakeBucket("photos", "1"))
        run(2, put("a", "1"))
    assert tag() == "1"
    with pytest.raises(KeyError), both.state.batch():
        run(3, put("a", "2"))
        assert tag() == "2"
        raise KeyError
    assert tag() == "1"
