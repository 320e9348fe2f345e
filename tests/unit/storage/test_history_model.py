"""Old copies, restores and rewinds against a dictionary, in buckets with and without versions."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Awaitable
from contextlib import ExitStack, suppress
from pathlib import Path
from unittest.mock import patch

import trio
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from mesh.errors import MissingError
from storage.index import index_old_copies
from storage.index.index_entries import ChangeBucket, DeleteVersion, StoredObject, Version, Versioning
from storage.index.index_rules import size_of, weight_of
from storage.objects import history, old_copies
from storage.objects.history import BucketHistory, BucketPosition, RewindPlan
from storage.objects.incoming import Upload
from storage.objects.old_copies import OldCopyRemoval
from tests.tiers import sized
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.test_files import stream

KEYS = st.sampled_from(["a", "a/b", "a/c", "b"])
BUCKET = "photos"
DAY_MS = 24 * 3600 * 1000


async def ignore(progress: object) -> None:
    pass


def run[T](work: Awaitable[T]) -> T:
    async def wait() -> T:
        return await work

    return trio.run(wait)


class AgainstADictionary(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.stack = ExitStack()
        self.files, self.ledger, _ = fake_files(
            Path(self.stack.enter_context(tempfile.TemporaryDirectory())), inline=True
        )
        self.stack.callback(self.ledger.index.close_file)
        for module in (history, old_copies):
            self.stack.enter_context(patch.object(module, "BATCH", 3))
        self.history = BucketHistory(self.files)
        self.model: dict[str, str] = {}  # the ETag of each key
        self.deleted: dict[str, str] = {}  # the last ETag of each deleted key that was not renamed
        self.renamed: set[str] = set()
        self.positions: list[tuple[BucketPosition, dict[str, str]]] = []
        self.contents: dict[str, bytes] = {}  # by ETag
        self.may_have_lost = False

    def teardown(self) -> None:
        self.stack.close()

    @initialize(versioning=st.sampled_from([None, None, Versioning.ON, Versioning.OFF]), is_tight=st.booleans())
    def start(self, versioning: Versioning | None, is_tight: bool) -> None:
        if is_tight:
            self.stack.enter_context(patch.object(index_old_copies, "SPARE_BYTES", 0))
            self.may_have_lost = True
        run(self.files.make_bucket(BUCKET, deadline=1))
        self.change(ChangeBucket(BUCKET, versioning=versioning))

    def change(self, change: ChangeBucket | DeleteVersion) -> None:
        run(self.files.change(BUCKET, change, 1))

    def kept(self) -> list[Version]:
        with self.files.index(BUCKET) as index:
            return index.kept_versions(self.files.bucket(BUCKET), limit=10_000)

    def present(self) -> dict[str, str]:
        page = self.files.page(BUCKET, prefix="", delimiter="", after="", limit=100)
        return {each.key: each.etag for each in page.objects}

    def become(self, state: dict[str, str]) -> None:
        self.deleted |= {key: etag for key, etag in self.model.items() if key not in state}
        self.deleted = {key: etag for key, etag in self.deleted.items() if key not in state}
        self.model = dict(state)

    @rule(key=KEYS)
    def put(self, key: str) -> None:
        content = b"content %d" % len(self.contents)
        etag = run(self.files.put(BUCKET, key, stream(content), Upload("text/plain"), change_s=1)).etag
        self.contents[etag] = content
        self.become(self.model | {key: etag})

    @rule(key=KEYS)
    def delete(self, key: str) -> None:
        with suppress(MissingError):
            run(self.files.delete(BUCKET, key, deadline=1))
        self.become({other: etag for other, etag in self.model.items() if other != key})

    @rule(key=KEYS, to=KEYS)
    def rename(self, key: str, to: str) -> None:
        if key not in self.model or to in self.model:
            return
        etag = self.model[key]
        upload = Upload("text/plain", moved_from=key, moved_etag=etag)
        run(self.files.put(BUCKET, to, stream(self.contents[etag]), upload, change_s=1))
        self.become({other: each for other, each in self.model.items() if other != key} | {to: etag})
        self.renamed.add(key)

    @rule(
        versioning=st.sampled_from([None, None, Versioning.ON, Versioning.OFF]),
        keeps=st.sampled_from([True] * 3 + [False]),
    )
    def configure(self, versioning: Versioning | None, keeps: bool) -> None:
        self.change(ChangeBucket(BUCKET, versioning=versioning, keeps_old_copies=keeps))
        self.may_have_lost |= not keeps

    @rule()
    def mark(self) -> None:
        self.positions.append((run(self.history.position(BUCKET, deadline=1)), dict(self.model)))

    @precondition(lambda self: self.contents)
    @rule(choice=st.integers(0, 50))
    def delete_version(self, choice: int) -> None:
        if kept := self.kept():
            version = kept[choice % len(kept)]
            self.change(DeleteVersion(BUCKET, version.record.key, version.number))
            assert version.old_copy is None or self.present() == self.model
            self.become(self.present())
            self.may_have_lost = True

    @rule(days=st.sampled_from([0, 0, 4]))
    def wait(self, days: int) -> None:
        self.ledger.passed_ms += days * DAY_MS
        now_ms = 1_000_000 + self.ledger.passed_ms + self.ledger.applied
        run(OldCopyRemoval(self.files, self.files.bucket(BUCKET)).drop_due(now_ms))
        assert all(each.old_copy.until_ms > now_ms for each in self.kept() if each.old_copy)
        self.may_have_lost |= self.ledger.passed_ms > 7 * DAY_MS

    @rule()
    def restore_all(self) -> None:
        run(self.history.restore(BUCKET, "", ignore))
        now = self.present()
        assert now | self.model == now, "no present file changes"
        if not self.may_have_lost:
            assert {key: now.get(key) for key in self.deleted.keys() - self.renamed}.items() <= self.deleted.items()
        self.become(now)

    @precondition(lambda self: self.positions)
    @rule(choice=st.integers(0, 50))
    def rewind(self, choice: int) -> None:
        position, state = self.positions[choice % len(self.positions)]
        is_complete = run(self.history.is_complete(BUCKET, position))
        self.mark()
        with patch.object(index_old_copies, "SPARE_BYTES", 1 << 20):
            run(self.history.rewind(BUCKET, position, ignore))
        assert self.present() == state if is_complete else self.present().keys() >= self.model.keys()
        assert run(self.history.is_complete(BUCKET, self.positions[-1][0])), "it can be undone"
        self.become(self.present())

    @invariant()
    def equal(self) -> None:
        assert self.present() == self.model
        bucket, kept = self.files.bucket(BUCKET), self.kept()
        copies = [each.record for each in kept if each.old_copy]
        totals = bucket.old_copies
        assert (totals.count, totals.size_bytes) == (len(copies), sum(map(size_of, copies)))
        assert totals.weight == sum(map(weight_of, copies))
        assert bucket.size_bytes == sum(size_of(each.record) for each in kept if not each.old_copy)
        generations = Counter(each.record.content.generation for each in kept if isinstance(each.record, StoredObject))
        assert dict(bucket.key_counts) == generations

    @invariant()
    def complete_positions_are_exact(self) -> None:
        for position, state in self.positions[-4:]:
            plan = run(self.history.plan(BUCKET, position))
            assert plan.is_complete or self.may_have_lost
            if plan.is_complete:
                replaced = sum(self.model.get(key, etag) != etag for key, etag in state.items())
                restored, removed = len(state.keys() - self.model.keys()), len(self.model.keys() - state.keys())
                assert plan == RewindPlan(restored, replaced, removed, is_complete=True)


TestAgainstADictionary = AgainstADictionary.TestCase
TestAgainstADictionary.settings = settings(max_examples=sized(12, full=500), stateful_step_count=40, deadline=None)
