"""Old versions as people ask for them: what is told of those that are not there, and who may have them yet."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.errors import ExhaustedError, MissingError, UsageError
from storage.index.index_rules import version_name
from storage.objects.versions import Versions
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.test_files import PLAIN, stream


async def test_pages_go_on_within_a_key_whatever_it_is_called(tmp_path: Path) -> None:
    files, _, _ = fake_files(tmp_path)
    versions = Versions(files)
    await files.make_bucket("photos", deadline=1)
    await versions.set_versioning("photos", on=True, deadline=1)
    for key in ("7/a", "7/a", "7/a", "/", "ü/1"):
        await files.put("photos", key, stream(b"one"), PLAIN, change_s=1)
    told, after = [], ""
    while True:
        page, after = versions.page("photos", prefix="", after=after, limit=2)
        told += [(each.record.key, each.is_newest) for each in page]
        if not after:
            break
    assert told == [("/", True), ("7/a", True), ("7/a", False), ("7/a", False), ("ü/1", True)]
    for never_told in ("7", "x/7/a", "-1/a", "²/a", "9" * 19 + "/a"):
        with pytest.raises(UsageError):
            versions.page("photos", prefix="", after=never_told, limit=2)


async def test_old_versions_count_for_the_quota_and_only_those_that_stay(tmp_path: Path) -> None:
    files, _, _ = fake_files(tmp_path)
    versions = Versions(files)
    await files.make_bucket("photos", 10, deadline=1)
    await files.put("photos", "a", stream(b"12345678"), PLAIN, change_s=1)
    await files.put("photos", "a", stream(b"87654321"), PLAIN, change_s=1)
    await versions.set_versioning("photos", on=True, deadline=1)
    with pytest.raises(ExhaustedError, match="its quota is 10 bytes"):
        await files.put("photos", "a", stream(b"123"), PLAIN, change_s=1)
    with pytest.raises(ExhaustedError):
        await versions.restore("photos", "a", "null", deadline=1)
    await versions.set_versioning("photos", on=False, deadline=1)
    await files.put("photos", "a", stream(b"1234567890"), PLAIN, change_s=1)
    assert (files.bucket("photos").size_bytes, files.bucket("photos").old_versions) == (10, 0)


async def test_what_is_not_there_is_missing_and_a_removal_has_no_contents(tmp_path: Path) -> None:
    files, _, _ = fake_files(tmp_path)
    versions = Versions(files)
    with pytest.raises(MissingError):
        versions.find("photos", "a", "null")
    await files.make_bucket("photos", deadline=1)
    await versions.set_versioning("photos", on=True, deadline=1)
    await files.put("photos", "a", stream(b"one"), PLAIN, change_s=1)
    await files.delete("photos", "a", deadline=1)
    (marker, _), _ = versions.page("photos", prefix="", after="", limit=2)
    with pytest.raises(MissingError):
        versions.find("photos", "a", "null")
    with pytest.raises(UsageError, match="no contents"):
        versions.find("photos", "a", version_name(marker.number))
    with pytest.raises(UsageError, match="no contents"):
        await versions.restore("photos", "a", version_name(marker.number), deadline=1)
    with pytest.raises(UsageError, match="invalid version id"):
        versions.find("photos", "a", "00000000002A")
