"""Versions from a backup, applied to an index."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

import pytest

from storage.index.index_entries import (
    Content,
    DeleteObject,
    DeleteVersion,
    Expiry,
    ImportVersion,
    SetExpiry,
    SetQuota,
    SetVersioning,
    StoredObject,
    Version,
    Versioning,
)
from storage.index.index_rules import IMPORTED_NUMBER_MAX, is_null_version
from tests.unit.storage.test_index_model import code_of, put
from tests.unit.storage.test_index_uploads import Index

ONE = ImportVersion("photos", "1", "a", 2001, 5, "tag", "text/plain", (), Content(5, 0, b"", 1))


def versions(index: Index) -> list[Version]:
    return index.tables.versions(index.bucket, limit=1000)


def totals(index: Index) -> tuple[object, ...]:
    bucket = index.bucket
    return bucket.objects, bucket.old_versions, bucket.size_bytes, bucket.weight, bucket.key_counts


def entry_of(version: Version) -> ImportVersion:
    record = version.record
    rest = (
        (record.etag, record.content_type, record.fields, record.content) if isinstance(record, StoredObject) else None
    )
    return ImportVersion("photos", "1", record.key, version.number, record.modified_ms, *(rest or ("", "", (), None)))


@pytest.mark.parametrize("seed", range(5))
def test_any_order_and_any_repetition_rebuild_the_bucket(tmp_path: Path, seed: int) -> None:
    rng, original, copy = random.Random(seed), Index(tmp_path / "original"), Index(tmp_path / "copy")
    for step in range(40):
        key = rng.choice("abcde")
        if step % 8 == 7:
            original.run(SetVersioning("photos", rng.choice((Versioning.ON, Versioning.ON, Versioning.OFF))))
        original.run(DeleteObject("photos", key, ()) if rng.random() < 0.3 else put(key, str(step), size_bytes=step))
    copy.run(SetQuota("photos", 1))
    entries = [entry_of(each) for each in versions(original)] * 2
    rng.shuffle(entries)
    assert {code_of(copy.run(entry)) for entry in entries} == {""}
    assert (versions(copy), totals(copy)) == (versions(original), totals(original))


def test_later_versions_sort_after_the_imported_ones(tmp_path: Path) -> None:
    index = Index(tmp_path)
    index.run(ONE)
    index.run(SetVersioning("photos", Versioning.ON))
    index.run(SetExpiry("photos", (Expiry("x", 60, None, 0),)))
    index.state.close_file()
    index = Index(tmp_path)
    index.run(put("a", "newer"))
    index.run(DeleteObject("photos", "a", ()))
    marker, newer, imported = versions(index)
    assert imported.number == ONE.version < newer.number < marker.number and not is_null_version(newer.number)
    for version in (marker, newer):
        index.run(DeleteVersion("photos", "a", version.number))
    assert versions(index) == [replace(imported, is_newest=True)]


def test_an_import_never_replaces_an_object(tmp_path: Path) -> None:
    index = Index(tmp_path)
    index.run(put("a", "mine"))
    before = versions(index)
    assert code_of(index.run(replace(ONE, version=0))) == ""
    assert versions(index) == before and index.bucket.settings.versioning is Versioning.NEVER


@pytest.mark.parametrize(
    ("entry", "code"),
    [
        (replace(ONE, bucket_id="2"), "bucket.missing"),
        (replace(ONE, key=""), "usage"),
        (replace(ONE, version=-1), "usage"),
        (replace(ONE, version=IMPORTED_NUMBER_MAX + 1), "usage"),
        (replace(ONE, version=0, content=None), "usage"),
        (replace(ONE, content=Content(-1, 0, b"", 1)), "usage"),
        (replace(ONE, content_type="x" * 1000), "limit.objects"),
    ],
)
def test_an_invalid_import_changes_nothing(tmp_path: Path, entry: ImportVersion, code: str) -> None:
    index = Index(tmp_path, weight_max=1000)
    before = index.bucket
    assert code_of(index.run(entry)) == code
    assert index.bucket == before
