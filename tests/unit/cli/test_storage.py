"""`freecloud storage` on this machine's side: nothing is left out, mixed up or written over without a word."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

from cli.main import main
from tests.unit.cli.memory_bucket import Bucket, put_in_place


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    return put_in_place(monkeypatch, tmp_path)


def test_two_files_of_one_name_do_not_replace_each_other(
    bucket: Bucket, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for folder in ("one", "other"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "notes").write_text(folder)
    assert main(["storage", "upload", str(tmp_path / "one" / "notes"), str(tmp_path / "other" / "notes")]) == 2
    assert "would both be saved as notes" in capsys.readouterr().err
    assert not bucket.objects
    bucket.objects = {"one/notes": b"1", "other/notes": b"2", "a//b": b"3", "a/b": b"4"}
    for keys in (["one/notes", "other/notes"], ["a"]):
        assert main(["storage", "download", *keys, "--to", str(tmp_path / "back")]) == 2
    assert not (tmp_path / "back").exists()


def test_what_is_no_file_is_told(bucket: Bucket, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "elsewhere").mkdir()
    mine = tmp_path / "mine"
    mine.mkdir()
    (mine / "a").write_text("a")
    (mine / "link").symlink_to(tmp_path / "elsewhere")
    os.mkfifo(mine / "pipe")
    assert main(["storage", "upload", str(mine)]) == 0
    told = capsys.readouterr()
    assert told.out == "mine/a\n"
    assert f"skipped {mine / 'link'}:" in told.err and f"skipped {mine / 'pipe'}:" in told.err


def test_a_folder_that_cannot_be_read_is_not_taken_for_an_empty_one(
    bucket: Bucket, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "mine" / "closed").mkdir(parents=True)
    scan = os.scandir

    def scandir(path: Any) -> Any:
        if str(path).endswith("closed"):  # root may read any
            raise PermissionError(13, "Permission denied", str(path))
        return scan(path)

    monkeypatch.setattr(os, "scandir", scandir)
    bucket.objects["mine/closed/a"] = b"kept"
    for words in (["upload"], ["sync", "--delete"]):
        assert main(["storage", *words, str(tmp_path / "mine")]) == 2
        assert "closed: Permission denied" in capsys.readouterr().err
    assert bucket.objects == {"mine/closed/a": b"kept"}


def test_a_download_writes_its_own_files_alone_and_each_as_a_whole(bucket: Bucket, tmp_path: Path) -> None:
    bucket.objects = {"notes": b"new", "notes.part": b"another one"}
    assert main(["storage", "download", "notes.part", "notes", "--to", str(tmp_path)]) == 0
    assert {path.name: path.read_bytes() for path in tmp_path.glob("*") if path.is_file()} == bucket.objects
    bucket.objects["notes"] = b"newer"
    bucket.breaks_off_at = 2
    assert main(["storage", "download", "notes", "--to", str(tmp_path)]) == 5
    assert (tmp_path / "notes").read_bytes() == b"new"
    assert sorted(path.name for path in tmp_path.glob("[!.]*") if path.is_file()) == ["notes", "notes.part"]


def test_what_was_removed_does_not_come_back_while_its_versions_go(bucket: Bucket) -> None:
    """Without its removal an object is again what it was before."""
    assert main(["storage", "rm", "a", "--all-versions"]) == 0
    assert bucket.removed == [("a", "1"), ("a", "2"), ("a", "removal")]


def test_a_folder_is_removed_and_nothing_that_only_begins_like_it(bucket: Bucket) -> None:
    bucket.objects = dict.fromkeys(["a/", "a/b", "a/c/d", "ab", "b", "b/c"], b"")
    for words, status in (([""], 2), (["/"], 2), (["a", "--version", "1"], 2), (["a", "typo"], 3)):
        assert (main(["storage", "rm", "-r", *words]), len(bucket.objects)) == (status, 6)
    assert (main(["storage", "rm", "--recursive", "a", "a/c", "b/"]), list(bucket.objects)) == (0, ["ab", "b"])
    assert (main(["storage", "rm", "-r", "a", "--all-versions"]), len(bucket.removed)) == (0, 3)


def test_a_rule_is_told_in_words_and_goes_only_when_that_is_said(
    bucket: Bucket, capsys: pytest.CaptureFixture[str]
) -> None:
    expire = ["storage", "expire", "files"]
    for more in (["--after", "36h"], []):
        assert main([*expire, *more]) == 0
        assert capsys.readouterr().out == "all keys: objects expire after 36h; old versions never expire\n"
    assert main([*expire, "--keep", "3"]) == 0
    told = capsys.readouterr()
    assert told.out == "all keys: objects never expire; old versions expire immediately, except the newest 3\n"
    assert "removed the rule for all keys: objects expire after 36h" in told.err
    assert (main([*expire, "--off", "--keep", "1"]), main(["storage", "expire", "typo"])) == (2, 3)
    assert (main([*expire, "--off"]), bucket.expiry) == (0, [])


def test_a_quota_of_nothing_is_not_taken_for_none(bucket: Bucket, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["storage", "quota", "files", "0"]) == 2
    assert "`none`" in capsys.readouterr().err
