"""The agreed index: it is what a dictionary is under the same changes, and so is what was restored from it."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from consensus.ledger.ledger_entries import Done, Refused, Result
from consensus.ledger.ledger_facts import Context
from consensus.ledger.ledger_state import LedgerState
from mesh.names import NodeId
from storage.chunks.chunks import ChunkRef
from storage.index import index_rules
from storage.index.content import pack_refs
from storage.index.index_entries import (
    FILES,
    Change,
    Content,
    DeleteObject,
    MakeBucket,
    PutObject,
    ReencryptObject,
    RemoveBucket,
    SetQuota,
)
from storage.index.index_rules import key_problem
from tests.tools.index_model import IndexModel

NOBODY = NodeId("nobody")
REF = ChunkRef(bytes(32), bytes(32), 5, 45)


def change(state: IndexModel, wanted: Change, at: int = 1) -> Result:
    return state.run(FILES.encode(wanted), Context(at, 1, 1000 * at, NOBODY))


def put(
    key: str,
    etag: str,
    *,
    bucket: str = "photos",
    bucket_id: str = "1",
    if_match: tuple[str, ...] = (),
    if_none_match: tuple[str, ...] = (),
    size_bytes: int = 5,
    generation: int = 0,
    depth: int = 0,
) -> PutObject:
    content = Content(size_bytes, depth, pack_refs([REF]), generation)
    return PutObject(bucket, bucket_id, key, etag, "text/plain", (), content, if_match, if_none_match)


def code_of(result: Result) -> str:
    return result.code if isinstance(result, Refused) else ""


KEYS = st.sampled_from(["a", "a/b", "a/b/c", "b", "ü", "..", "//"])
TAGS = st.sampled_from(["1", "2", "3"])


class AgainstADictionary(RuleBasedStateMachine):
    """One bucket, its conditions, and a copy that is made from a snapshot again and again."""

    def __init__(self) -> None:
        super().__init__()
        self.state = IndexModel()
        self.model: dict[str, str] = {}
        assert isinstance(change(self.state, MakeBucket("photos", "1")), Done)

    @rule(key=KEYS, etag=TAGS)
    def put(self, key: str, etag: str) -> None:
        assert isinstance(change(self.state, put(key, etag)), Done)
        self.model[key] = etag

    @rule(key=KEYS, etag=TAGS)
    def put_new(self, key: str, etag: str) -> None:
        result = change(self.state, put(key, etag, if_none_match=("*",)))
        assert code_of(result) == ("precondition" if key in self.model else "")
        self.model.setdefault(key, etag)

    @rule(key=KEYS, etag=TAGS, expected=TAGS)
    def put_instead(self, key: str, etag: str, expected: str) -> None:
        result = change(self.state, put(key, etag, if_match=(expected,)))
        is_met = self.model.get(key) == expected
        assert code_of(result) == ("" if is_met else "precondition")
        if is_met:
            self.model[key] = etag

    @rule(key=KEYS)
    def delete(self, key: str) -> None:
        result = change(self.state, DeleteObject("photos", key, ()))
        assert code_of(result) == ("" if key in self.model else "not-found")
        self.model.pop(key, None)

    @precondition(lambda self: self.model)
    @rule()
    def remove_bucket(self) -> None:
        assert code_of(change(self.state, RemoveBucket("photos"))) == "bucket.not-empty"

    @rule()
    def restore(self) -> None:
        payload = self.state.snapshot(0)
        self.state = IndexModel()
        self.state.restore(payload)
        assert self.state.snapshot(0) == payload

    @invariant()
    def equal(self) -> None:
        bucket = self.state.buckets["photos"]
        assert {key: stored.etag for key, stored in bucket.objects.items()} == self.model
        assert list(bucket.objects) == sorted(self.model)
        assert bucket.size_bytes == 5 * len(self.model)
        assert self.state.weight == sum(map(index_rules.weight_of, bucket.objects.values()))


TestAgainstADictionary = AgainstADictionary.TestCase


def test_an_object_of_a_bucket_that_was_made_anew_is_refused() -> None:
    """Its chunks are sealed under the key of the old one."""
    state = IndexModel()
    change(state, MakeBucket("photos", "1"))
    change(state, RemoveBucket("photos"))
    change(state, MakeBucket("photos", "2"))
    assert code_of(change(state, put("a", "1", bucket_id="1"))) == "bucket.missing"
    assert isinstance(change(state, put("a", "1", bucket_id="2")), Done)


def test_names_that_cannot_be_are_refused_alike_everywhere() -> None:
    state = IndexModel()
    for name in ("", "ab", "-ab", "ab-", "A-b", "a.b", "a" * 64, "../x"):
        assert code_of(change(state, MakeBucket(name, "1"))) == "usage", name
    assert code_of(change(state, MakeBucket("a" * 63, "1"))) == ""
    assert code_of(change(state, MakeBucket("a" * 63, "2"))) == "conflict"
    change(state, MakeBucket("photos", "1"))
    for key in ("", "a\0b", "a\nb", "k" * 1025, "ü" * 513):
        assert code_of(change(state, put(key, "1"))) == "usage", key
        assert key_problem(key)
    for key in ("k" * 1024, "ü" * 512, "../../etc/passwd", "//", ".", "👩‍👩‍👧", "\U0010fffd"):
        assert code_of(change(state, put(key, "1"))) == "", key


def test_the_index_takes_no_more_than_it_may() -> None:
    state = IndexModel(weight_max=10_000)
    change(state, MakeBucket("photos", "1"))
    kept = 0
    while not code_of(change(state, put(f"{kept}", "1"))):
        kept += 1
    assert 10 < kept < 50
    assert code_of(change(state, put("0", "2"))) == "", "what is there can be written again"
    change(state, DeleteObject("photos", "1", ()))
    assert code_of(change(state, put("new", "1"))) == ""


@given(st.binary(max_size=200))
def test_no_entry_about_files_stops_a_node(payload: bytes) -> None:
    """Of this version; one of a newer program has to."""
    state = IndexModel()
    assert isinstance(state.run(payload, Context(1, 1, 1, NOBODY)), Refused)


def test_the_ledgers_snapshot_holds_its_part_and_is_as_before_without() -> None:
    plain, with_part = LedgerState(), LedgerState(parts=[IndexModel()])
    assert with_part.snapshot() == plain.snapshot(), "an older program reads it"
    part = with_part.part("files")
    part.run(FILES.encode(MakeBucket("photos", "1")), Context(1, 1, 1, NOBODY))
    copy = LedgerState(parts=[IndexModel()])
    copy.restore(with_part.snapshot())
    restored = copy.part("files")
    assert isinstance(restored, IndexModel)
    assert list(restored.buckets) == ["photos"]
    copy.restore(plain.snapshot())
    assert not restored.buckets


def test_a_bucket_takes_no_more_than_its_quota() -> None:
    state = IndexModel()
    change(state, MakeBucket("photos", "1", quota_bytes=10))
    assert code_of(change(state, put("a", "1", size_bytes=6))) == ""
    refusal = change(state, put("b", "1", size_bytes=5))
    assert isinstance(refusal, Refused) and (refusal.code, refusal.why) == ("limit.quota", "its quota is 10 bytes")
    assert code_of(change(state, put("b", "1", size_bytes=4))) == ""
    assert code_of(change(state, SetQuota("photos", 8))) == ""
    for key, size_bytes, code in (("c", 1, "limit.quota"), ("c", 0, ""), ("a", 7, "limit.quota"), ("a", 5, "")):
        assert code_of(change(state, put(key, "2", size_bytes=size_bytes))) == code, "what makes it smaller may"
    assert code_of(change(state, SetQuota("photos", 0))) == ""
    assert code_of(change(state, put("c", "3", size_bytes=10**12))) == ""


def test_an_object_is_sealed_anew_only_where_it_still_is() -> None:
    state = IndexModel()
    change(state, MakeBucket("photos", "1"))
    for generation, etag in ((1, "1"), (2, "1")):
        change(state, put("a", etag, generation=generation))
    (_, stored), *_ = state.objects()
    newer = replace(stored.content, generation=3)
    record = replace(stored.content, generation=1)
    assert code_of(change(state, ReencryptObject("photos", "1", "a", record, newer), at=9)) == "conflict"
    assert code_of(change(state, ReencryptObject("photos", "1", "a", stored.content, newer), at=9)) == ""
    assert [each for _, each in state.objects()] == [replace(stored, content=newer)], "all else stays, its date too"
