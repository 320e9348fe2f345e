"""`storage download` and `storage sync --down` ask before they destroy work that exists only in a local file."""

from __future__ import annotations

import io
import os
from pathlib import Path

import pytest

from cli.main import main
from cli.providers import prompts
from cli.storage import transfer_record
from tests.unit.cli.memory_bucket import Bucket, put_in_place

Capture = pytest.CaptureFixture[str]

FILE = Path("mine/a")
UPLOAD, MIRROR = ["storage", "upload", "mine"], ["storage", "sync", "mine", "--down", "--delete"]
PAST, FUTURE = {"mtime": "1000000000"}, {"mtime": "9000000000"}


@pytest.fixture(autouse=True)
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FREECLOUD_CONFIRM", raising=False)
    Path("mine").mkdir()
    made = put_in_place(monkeypatch, tmp_path)
    made.objects |= {"mine/a": b"draft", "mine/b": b"other"}
    return made


@pytest.fixture(params=[["download", "mine"], ["sync", "mine", "--down"]], ids=["download", "sync"])
def down(request: pytest.FixtureRequest) -> list[str]:
    return ["storage", *request.param]


def here() -> dict[str, str]:
    return {path.name: path.read_text() for path in Path("mine").iterdir()}


def answer(monkeypatch: pytest.MonkeyPatch, typed: str) -> None:
    monkeypatch.setattr(prompts, "can_ask", lambda: True)
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))


@pytest.mark.parametrize("metadata", [{}, PAST], ids=["upload time", "stored time"])
def test_a_script_gets_the_other_files_and_an_error(
    bucket: Bucket, down: list[str], metadata: dict[str, str], capsys: Capture
) -> None:
    bucket.metadata["mine/a"] = metadata
    FILE.write_text("a day of work")
    assert (main(down), here()) == (4, {"a": "a day of work", "b": "other"})
    assert "kept mine/a" in capsys.readouterr().err
    assert (main([*down, "--yes"]), FILE.read_text()) == (0, "draft")


@pytest.mark.parametrize(("typed", "content"), [("\n", "work"), ("y\n", "draft")])
def test_a_terminal_is_asked(
    down: list[str], typed: str, content: str, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    FILE.write_text("work")
    answer(monkeypatch, typed)
    assert (main(down), here()) == (0, {"a": content, "b": "other"})
    assert "would replace the newer local file mine/a" in capsys.readouterr().err


@pytest.mark.parametrize("metadata", [{}, PAST], ids=["upload time", "stored time"])
def test_an_unedited_download_is_updated_even_by_an_older_object(
    bucket: Bucket, down: list[str], metadata: dict[str, str]
) -> None:
    assert main(down) == main(down) == 0
    FILE.touch()
    bucket.objects["mine/a"], bucket.metadata["mine/a"] = b"restored", metadata
    assert (main(down), FILE.read_text()) == (0, "restored")


@pytest.mark.parametrize("is_upload", [False, True])
def test_an_edit_stays_although_the_object_is_newer(bucket: Bucket, down: list[str], is_upload: bool) -> None:
    if is_upload:
        FILE.write_text("first")
    assert main(UPLOAD if is_upload else down) == 0
    FILE.write_text("my edit")
    bucket.objects["mine/a"], bucket.metadata["mine/a"] = b"their edit", FUTURE
    assert (main(down), FILE.read_text()) == (4, "my edit")


@pytest.mark.parametrize(("metadata", "expected"), [(PAST, (4, "mine")), (FUTURE, (0, "theirs"))])
def test_only_a_newer_object_replaces_an_uploaded_file(
    bucket: Bucket, down: list[str], metadata: dict[str, str], expected: tuple[int, str]
) -> None:
    FILE.write_text("mine")
    assert main(UPLOAD) == 0
    bucket.objects["mine/a"], bucket.metadata["mine/a"] = b"theirs", metadata
    assert (main(down), FILE.read_text()) == expected


def test_delete_takes_only_unedited_copies(bucket: Bucket) -> None:
    bucket.objects["mine/stays"] = b""
    assert main(MIRROR) == 0
    del bucket.objects["mine/a"], bucket.objects["mine/b"]
    FILE.write_text("edited")
    Path("mine/new").write_text("never uploaded")
    os.utime("mine/new", (0, 0))
    assert (main(MIRROR), sorted(here())) == (4, ["a", "new", "stays"])
    assert (main([*MIRROR, "--yes"]), sorted(here())) == (0, ["stays"])


def test_an_edit_during_the_download_stays(bucket: Bucket, down: list[str], capsys: Capture) -> None:
    assert main(down) == 0
    bucket.objects["mine/a"] = b"second"
    bucket.on_byte = lambda number: FILE.write_text("saved meanwhile")
    assert main(down) != 0
    assert FILE.read_text() == "saved meanwhile" and "changed while the command ran" in capsys.readouterr().err


def test_a_file_that_is_edited_before_its_deletion_stays(bucket: Bucket) -> None:
    assert main(MIRROR) == 0
    bucket.objects = {"mine/b": b"second"}
    bucket.on_byte = lambda number: FILE.write_text("saved meanwhile")
    assert main(MIRROR) != 0
    assert here() == {"a": "saved meanwhile", "b": "second"}


def test_a_damaged_record_only_adds_questions(bucket: Bucket, down: list[str], capsys: Capture) -> None:
    record = Path(os.environ["XDG_STATE_HOME"], "freecloud/transfers.db")
    record.parent.mkdir(parents=True)
    record.write_text("not a database " * 20)
    assert main(down) == 0
    bucket.objects["mine/a"] = b"second"
    assert (main(down), FILE.read_text()) == (4, "draft")
    assert f"cannot use {record}" in capsys.readouterr().err


def test_the_record_forgets_its_oldest_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfer_record, "FILES_MAX", 2)
    paths, record = [Path(name) for name in "abc"], transfer_record.TransferRecord()
    for path in paths:
        record.add(path, "etag", Path().stat())
    assert [transfer_record.TransferRecord().find(path) is not None for path in paths] == [False, True, True]
