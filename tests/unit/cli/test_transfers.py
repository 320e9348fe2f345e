"""A transfer that is run again goes on where it stopped, and believes nothing that it finds lying there."""

from __future__ import annotations

import errno
import fcntl
import json
import os
import sys
from pathlib import Path
from threading import Event
from unittest.mock import Mock

import pytest

from cli import output
from cli.main import main
from cli.storage import parallel
from daemon.config.home import Home
from mesh.errors import ExhaustedError
from mesh.security.identity import KEY_FILE
from tests.unit.cli.memory_bucket import Bucket, put_in_place

CONTENT = b"0123456789"
WAIT_S = 30.0


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    made = put_in_place(monkeypatch, tmp_path)
    made.objects["mine/a"] = CONTENT
    (tmp_path / "mine").mkdir()
    monkeypatch.chdir(tmp_path)
    return made


@pytest.fixture(params=[["download", "mine"], ["sync", "mine", "--down"]], ids=["download", "sync"])
def down(request: pytest.FixtureRequest) -> list[str]:
    return ["storage", *request.param]


@pytest.fixture
def partial(bucket: Bucket, down: list[str]) -> Path:
    """What a download has left that broke off after four bytes."""
    bucket.breaks_off_at = 4
    assert main(down) == 5
    (left,) = Path("mine").iterdir()
    assert left.read_bytes() == CONTENT[:4]
    bucket.fetched.clear()
    return left


def here() -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in Path("mine").iterdir()}


@pytest.mark.parametrize(
    ("held", "asked_from"),
    [(b"0123", [4]), (CONTENT, []), (b"01x3", [4, 0]), (b"x" * 10, [0]), (CONTENT + b"more", [0]), (b"", [0])],
    ids=["as it was left", "whole", "damaged", "whole and damaged", "too long", "empty"],
)
def test_a_download_goes_on_with_what_is_right(
    bucket: Bucket, down: list[str], partial: Path, held: bytes, asked_from: list[int]
) -> None:
    partial.write_bytes(held)
    for _ in range(2):  # the second finds it there
        assert main(down) == 0
        assert here() == {"a": CONTENT}
        assert [first for _, first in bucket.fetched] == asked_from


@pytest.mark.parametrize("is_listed", [True, False], ids=["between two commands", "after it was listed"])
def test_an_object_that_is_another_one_starts_again(
    bucket: Bucket, down: list[str], partial: Path, is_listed: bool
) -> None:
    bucket.on_asked = lambda: bucket.objects.update({"mine/a": b"abcdefghij"})
    if is_listed:
        bucket.on_asked()
    assert main(down) == 0
    assert here() == {"a": b"abcdefghij"}
    assert bucket.fetched == [("mine/a", 0)]


def test_an_object_that_never_rests_is_given_up(bucket: Bucket, down: list[str]) -> None:
    bucket.on_asked = lambda: bucket.objects.update({"mine/a": bucket.objects["mine/a"] + b"x"})
    assert main(down) == 1
    assert here() == {}


def test_wrong_bytes_never_get_the_name(bucket: Bucket, down: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    Path("mine/a").write_bytes(b"old")
    bucket.garbles = True
    assert main([*down, "--yes"]) == 1
    assert "MD5" in capsys.readouterr().err
    assert here() == {"a": b"old"}


def test_what_was_begun_goes_when_the_file_is_there(bucket: Bucket, down: list[str], partial: Path) -> None:
    Path("mine/a").write_bytes(CONTENT)
    assert main(down) == 0
    assert (here(), bucket.fetched) == ({"a": CONTENT}, [])


@pytest.mark.parametrize("kind", ["link", "link to nothing", "hard link", "pipe", "folder"])
def test_what_only_has_the_name_of_a_partial_file_is_left_alone(down: list[str], partial: Path, kind: str) -> None:
    theirs = Path("theirs").absolute()
    partial.rename(theirs)
    {
        "link": lambda: partial.symlink_to(theirs),
        "link to nothing": lambda: partial.symlink_to(theirs.with_name("nothing")),
        "hard link": lambda: partial.hardlink_to(theirs),
        "pipe": lambda: os.mkfifo(partial),
        "folder": partial.mkdir,
    }[kind]()
    assert main(down) == 0
    assert Path("mine/a").read_bytes() == CONTENT
    assert theirs.read_bytes() == CONTENT[:4]
    assert os.path.lexists(partial) and not Path("nothing").exists()


def test_nothing_is_written_through_a_link(bucket: Bucket, down: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    Path("theirs").mkdir()
    Path("theirs/b").write_bytes(b"theirs")
    Path("mine/a").symlink_to("../theirs/b")
    Path("mine/link").symlink_to("../theirs")
    bucket.objects["mine/link/b"] = b"ours"
    assert main([*down, "--yes"]) == 1
    assert "mine/link is a symbolic link" in capsys.readouterr().err
    assert (Path("mine/a").read_bytes(), Path("theirs/b").read_bytes()) == (CONTENT, b"theirs")


@pytest.mark.parametrize("second", [CONTENT, b"abcdefghij"], ids=["the same", "another"])
def test_two_downloads_to_one_place_do_no_harm(bucket: Bucket, down: list[str], second: bytes) -> None:
    seen = []

    def meanwhile(number: int) -> None:
        if number == 4:
            bucket.on_byte = lambda number: None
            bucket.objects["mine/a"] = second
            seen.append((main(down), sorted(here().values())))

    bucket.on_byte = meanwhile
    assert main(down) == 0
    assert seen == [(0, [CONTENT[:4], second])]
    assert here() == {"a": CONTENT}


def test_a_file_system_without_locks_takes_downloads(
    down: list[str], partial: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(descriptor: int, how: int) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", refuse)
    assert main(down) == 0
    assert here() == {"a": CONTENT, partial.name: CONTENT[:4]}


def test_a_partial_file_is_no_file(bucket: Bucket, partial: Path, capsys: pytest.CaptureFixture[str]) -> None:
    bucket.objects = {"mine/": b""}
    for words in (["upload", "mine"], ["upload", str(partial)], ["sync", "mine"], ["sync", "mine", "--down"]):
        assert main(["storage", *words]) == 0
    assert main(["storage", "sync", "mine", "--down", "--delete", "--dry-run"]) == 0
    assert partial.exists()
    assert main(["storage", "sync", "mine", "--down", "--delete"]) == 0
    assert (capsys.readouterr().out, bucket.objects, here()) == ("", {"mine/": b""}, {})
    bucket.objects[str(partial)] = b"it would be taken for one"
    assert main(["storage", "download", "mine"]) == 2


def test_an_upload_sends_what_differs_and_tells_of_all(bucket: Bucket, capsys: pytest.CaptureFixture[str]) -> None:
    names = ["bytes", "kind", "lost", "same", "size"]
    for name in names:
        Path("mine", name).write_bytes(CONTENT)
    assert main(["storage", "upload", "mine", "--json"]) == 0
    first = capsys.readouterr().out
    assert [json.loads(line)["key"] for line in first.splitlines()] == [f"mine/{name}" for name in names]
    bucket.objects |= {"mine/bytes": CONTENT[::-1], "mine/size": b"0"}
    bucket.kinds |= {"mine/kind": "text/html", "mine/lost2": bucket.kinds["mine/lost"]}
    bucket.objects["mine/lost2"] = bucket.objects.pop("mine/lost")
    bucket.sent.clear()
    assert main(["storage", "upload", "mine", "--json"]) == 0
    assert capsys.readouterr().out == first
    assert sorted(bucket.sent) == ["mine/bytes", "mine/kind", "mine/lost", "mine/size"]


def test_what_is_to_expire_is_sent_again_so_that_its_time_begins_anew(bucket: Bucket) -> None:
    bucket.expiry = [{"prefix": "a", "after_s": 60}, {"prefix": "", "after_s": None}]
    for name in "ab":
        Path(name).write_bytes(CONTENT)
    for _ in range(2):
        assert main(["storage", "upload", "a", "b"]) == 0
    assert sorted(bucket.sent) == ["a", "a", "b"]


def test_a_node_without_a_leader_is_not_believed_that_a_file_is_there(bucket: Bucket) -> None:
    bucket.was_stale = True
    Path("a").write_bytes(CONTENT)
    for _ in range(2):
        assert main(["storage", "upload", "a"]) == 0
    assert bucket.sent == ["a", "a"]


def test_sync_destroys_nothing_by_an_old_listing_and_does_not_believe_it(bucket: Bucket) -> None:
    bucket.was_stale, sync = True, ["storage", "sync", "mine"]
    Path("mine/other").touch()
    assert main([*sync, "--delete"]) == 5
    Path("mine/other").unlink()
    assert (main([*sync, "--down"]), here()) == (0, {"a": CONTENT})
    assert (main(sync), bucket.sent) == (0, ["mine/a"])
    Path("mine/b").write_bytes(b"new")
    assert main([*sync, "--down", "--delete"]) == 5
    Path("mine/a").write_bytes(b"newer")
    assert main([*sync, "--down"]) == 5
    assert here() == {"a": b"newer", "b": b"new"}


def test_one_file_does_not_list_a_bucket(bucket: Bucket) -> None:
    bucket.objects |= {f"a{number}": b"" for number in range(100)}
    Path("a").write_bytes(CONTENT)
    assert main(["storage", "upload", "a"]) == 0
    assert bucket.listed == 1


def test_a_terminal_is_shown_the_bytes_of_one_file(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    shown = Event()
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setattr(
        output.Progress, "show", lambda _, text: text == "0 of 1 downloaded, 4 B of 10 B" and shown.set()
    )
    bucket.on_byte = lambda number: number == 4 and shown.wait(WAIT_S)
    assert main(["storage", "download", "mine"]) == 0
    assert shown.is_set()


@pytest.mark.parametrize("is_terminal", [True, False])
def test_progress_is_shown_once_a_moment_and_to_a_terminal_alone(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, is_terminal: bool
) -> None:
    shown: list[str] = []
    bucket.objects |= {f"mine/{number}": CONTENT for number in range(20)}
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    monkeypatch.setattr(parallel, "monotonic", lambda: 1.0)
    monkeypatch.setattr(output.Progress, "show", lambda _, text: shown.append(text))
    assert main(["storage", "download", "mine"]) == 0
    assert len(shown) == is_terminal


def tree() -> list[str]:
    return sorted(str(path.relative_to("mine")) + "/" * path.is_dir() for path in Path("mine").rglob("*"))


def test_a_prefix_with_nothing_under_it_empties_no_folder(bucket: Bucket) -> None:
    Path("mine/b").write_bytes(b"only here")
    assert main(["storage", "sync", "mine", "--down", "--delete", "--prefix", "typo"]) == 3
    assert tree() == ["b"]


def test_a_slash_is_all_of_the_bucket(bucket: Bucket) -> None:
    Path("mine/b").write_bytes(b"b")
    for way in ([], ["--down"]):
        assert main(["storage", "sync", "mine", "--prefix", "/", *way]) == 0
    assert (sorted(bucket.objects), tree()) == (["b", "mine/a"], ["b", "mine/", "mine/a"])


def test_a_folder_becomes_a_file_and_a_file_a_folder(bucket: Bucket) -> None:
    for name in ("x/empty", "own"):
        Path("mine", name).mkdir(parents=True)
    for keys, after in (
        (["x/y/z", "old/er/a"], ["old/", "old/er/", "old/er/a", "own/", "x/", "x/empty/", "x/y/", "x/y/z"]),
        (["x"], ["own/", "x"]),
        (["x/y"], ["own/", "x/", "x/y"]),
        (["x/y/"], ["own/", "x/", "x/y/"]),
    ):
        bucket.objects = {f"mine/{key}": b"" for key in keys}
        assert (main(["storage", "sync", "mine", "--down", "--delete"]), tree()) == (0, after)


def test_an_empty_object_that_ends_in_a_slash_is_a_folder(bucket: Bucket, down: list[str]) -> None:
    bucket.objects |= {"mine/": b"", "mine/sub/": b"", "mine/sub/b": b"b", "mine/void/": b""}
    for words in (down, down, ["storage", "sync", "mine", "--delete"]):
        assert (main(words), tree(), len(bucket.objects)) == (0, ["a", "sub/", "sub/b", "void/"], 5)


def test_force_sends_what_seems_to_be_there(bucket: Bucket) -> None:
    Path("a").write_bytes(CONTENT)
    for more in ([], [], ["--force"]):
        assert main(["storage", "upload", "a", *more]) == 0
    assert bucket.sent == ["a", "a"]


@pytest.mark.parametrize("words", [["upload"], ["download"], ["sync"], ["sync", "--down"]])
def test_a_file_that_fails_is_named(
    bucket: Bucket, words: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("mine/a").write_bytes(b"other")
    os.utime("mine/a", (0, 0))
    for name in ("send_file", "rest"):
        monkeypatch.setattr(bucket, name, Mock(side_effect=ExhaustedError("too much")))
    assert main(["storage", *words, "mine"]) == 1
    assert "mine/a: too much" in capsys.readouterr().err


@pytest.mark.parametrize("words", [["", "--prefix", "mine", "--down"], ["mine", "--prefix", ""], ["mine"]])
def test_an_empty_name_or_folder_removes_nothing(bucket: Bucket, words: list[str]) -> None:
    Path("mine/lost+found").mkdir()
    Path("thesis").write_bytes(b"only here")
    assert main(["storage", "sync", *words, "--delete"]) == 2
    assert Path("thesis").exists() and list(bucket.objects) == ["mine/a"]


@pytest.mark.parametrize("way", [[], ["--down"]])
def test_what_was_renamed_stays_until_it_has_arrived(
    bucket: Bucket, way: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("mine/b").write_bytes(CONTENT)
    for name in ("send_file", "rest"):
        monkeypatch.setattr(bucket, name, Mock(side_effect=ExhaustedError("too much")))
    assert main(["storage", "sync", "mine", "--delete", "--yes", *way]) == 1
    assert (tree(), list(bucket.objects)) == (["b"], ["mine/a"])


def test_a_link_becomes_a_file_when_what_it_leads_to_goes(bucket: Bucket) -> None:
    Path("mine/first").write_bytes(CONTENT)
    Path("mine/a").symlink_to("first")
    assert main(["storage", "sync", "mine", "--down", "--delete", "--yes"]) == 0
    assert here() == {"a": CONTENT}


def test_what_is_left_out_keeps_its_objects(bucket: Bucket) -> None:
    bucket.objects["mine/moved/b"] = b"b"
    Path("mine/moved").symlink_to("..")
    Path("mine/c").touch()
    assert main(["storage", "sync", "mine", "--delete"]) == 0
    assert list(bucket.objects) == ["mine/moved/b", "mine/c"]


def test_the_home_of_a_node_is_not_emptied(bucket: Bucket) -> None:
    key = Home(Path("mine/node")).identity / KEY_FILE
    key.parent.mkdir(parents=True)
    key.touch()
    for folder in ("mine", str(key.parent)):
        assert main(["storage", "sync", folder, "--prefix", "mine", "--down", "--delete"]) == 2
    assert key.exists()


@pytest.mark.parametrize("mode", [0o600, 0o400, 0o755])
def test_a_file_that_is_replaced_keeps_its_mode(bucket: Bucket, down: list[str], mode: int) -> None:
    Path("mine/a").touch(mode)
    assert main(down) == 0
    assert (here(), Path("mine/a").stat().st_mode & 0o777) == ({"a": CONTENT}, mode)
