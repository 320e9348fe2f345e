"""Transfers of folders: modes, times, empty folders, names, excludes, errors and the summary line."""

from __future__ import annotations

import errno
import json
import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.main import main
from cli.storage import etags, file_names
from cli.storage.attributes import Attributes
from cli.storage.object_store import ObjectStore
from mesh.errors import ConflictError, UnreachableError
from tests.unit.cli.memory_bucket import Bucket, put_in_place

Capture = pytest.CaptureFixture[str]
OLD_NS = 10**18 + 123_456_789


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Bucket]:
    monkeypatch.chdir(tmp_path)
    umask = os.umask(0o022)
    yield put_in_place(monkeypatch, tmp_path)
    os.umask(umask)


@pytest.fixture(params=["upload", "sync"])
def up(request: pytest.FixtureRequest) -> list[str]:
    return ["storage", request.param, "mine"]


@pytest.fixture(params=[["download", "mine", "--to", "back"], ["sync", "back/mine", "--down"]], ids=["get", "sync"])
def down(request: pytest.FixtureRequest) -> list[str]:
    return ["storage", *request.param]


def make(top: str, entries: dict[str, int]) -> None:
    """Create files and folders (names that end in a slash) with these modes and an old time."""
    for name in entries:
        path = Path(top, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.mkdir(exist_ok=True) if name.endswith("/") else path.write_text(name)
    for name, mode in entries.items():
        Path(top, name).chmod(mode)
        os.utime(Path(top, name), ns=(OLD_NS, OLD_NS))


def modes(top: str) -> dict[str, int]:
    paths = [Path(top), *Path(top).rglob("*")]
    return {str(path.relative_to(top)) + "/" * path.is_dir(): stat.S_IMODE(path.stat().st_mode) for path in paths}


def files(top: str) -> list[str]:
    return sorted(str(path.relative_to(top)) for path in Path(top).rglob("*") if path.is_file())


def refuse_reading(monkeypatch: pytest.MonkeyPatch, ending: str) -> None:
    """Make paths with this ending unreadable. A mode would not stop root."""

    def guarded(act: Any) -> Any:
        def call(path: Any, *others: Any, **flags: Any) -> Any:
            if str(path).endswith(ending):
                raise PermissionError(errno.EACCES, "Permission denied", str(path))
            return act(path, *others, **flags)

        return call

    access = os.access
    monkeypatch.setattr(os, "scandir", guarded(os.scandir))
    monkeypatch.setattr(Path, "open", guarded(Path.open))
    monkeypatch.setattr(os, "access", lambda path, mode: not str(path).endswith(ending) and access(path, mode))


# --- modes and times ------------------------------------------------------------------------------------------


def test_modes_times_and_empty_folders_come_back(bucket: Bucket, up: list[str], down: list[str]) -> None:
    entries = {"key": 0o600, "run": 0o755, "shared": 0o666, "plain/a": 0o644, "plain/empty/": 0o755}
    entries |= {"secret/": 0o700, "secret/a": 0o644, "fixed/": 0o555, "fixed/a": 0o444, "./": 0o750}
    make("mine", entries)
    assert (main(up), main(down)) == (0, 0)
    assert modes("back/mine") == modes("mine")
    assert {Path("back/mine", name).stat().st_mtime_ns for name in entries} == {OLD_NS}
    assert bucket.metadata["mine/key"] == {"mode": "100600", "mtime": "1000000000.123456789"}
    markers = ["mine/", "mine/fixed/", "mine/plain/empty/", "mine/secret/"]
    assert sorted(key for key in bucket.objects if key.endswith("/")) == sorted(bucket.sent[:4]) == markers
    bucket.sent.clear()
    assert (main(up), main(["storage", "sync", "back/mine"]), bucket.sent, bucket.patched) == (0, 0, [], [])


def test_a_new_mode_or_time_is_carried_without_the_content(bucket: Bucket, up: list[str], down: list[str]) -> None:
    make("mine", {"a": 0o644, "b": 0o644, "closing/a": 0o644, "opening/": 0o700, "opening/a": 0o644})
    assert (main(up), main(down)) == (0, 0)
    bucket.sent.clear()
    bucket.fetched.clear()
    for name, mode in {"a": 0o600, "closing": 0o700, "opening": 0o755}.items():
        Path("mine", name).chmod(mode)
    os.utime("mine/b", (5, 5))
    assert (main(up), main(down)) == (0, 0)
    assert (modes("back/mine"), Path("back/mine/b").stat().st_mtime) == (modes("mine"), 5)
    assert (bucket.sent, bucket.fetched) == (["mine/closing/"], [])


def test_an_object_that_changes_before_its_mode_is_set_is_uploaded(
    bucket: Bucket, up: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    make("mine", {"a": 0o644})
    assert main(up) == 0
    Path("mine/a").chmod(0o600)
    monkeypatch.setattr(bucket, "call", Mock(side_effect=ConflictError("replaced", code="precondition")))
    assert (main(up), bucket.sent, bucket.metadata["mine/a"]["mode"]) == (0, ["mine/a"] * 2, "100600")


def test_special_bits_are_neither_stored_nor_restored(bucket: Bucket, up: list[str], down: list[str]) -> None:
    make("mine", {"a": 0o6755, "d/": 0o3770})
    assert main(up) == 0
    assert [bucket.metadata[key]["mode"] for key in ("mine/a", "mine/d/")] == ["100755", "40770"]
    bucket.metadata = {"mine/a": {"mode": "107755"}, "mine/d/": {"mode": "47770"}}
    assert (main(down), modes("back/mine")) == (0, {"./": 0o755, "a": 0o755, "d/": 0o770})


@pytest.mark.parametrize("exists", [False, True])
def test_nothing_private_is_ever_open(
    bucket: Bucket, down: list[str], exists: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the modes that paths are created with, by looking before every chmod as well as during the transfer."""
    make("mine", {"key": 0o600, "secret/": 0o700, "secret/a": 0o644})
    assert main(["storage", "upload", "mine"]) == 0
    if exists:
        make("back/mine", {"secret/": 0o755})
    seen: set[int] = set()

    def look(*_: object) -> None:
        for path in Path("back/mine").glob("*"):
            if path.name != "secret" or not exists or any(path.iterdir()):
                seen.add(stat.S_IMODE(path.stat().st_mode))

    def look_and_chmod(path: Path | int, mode: int) -> None:
        look()
        chmod(path, mode)

    chmod, bucket.on_byte = os.chmod, look
    monkeypatch.setattr("cli.storage.parallel.AT_ONCE", 1)
    monkeypatch.setattr(os, "chmod", look_and_chmod)
    assert (main(down), seen) == (0, {0o600, 0o700})


def test_the_files_of_a_private_folder_wait_for_its_marker(
    bucket: Bucket, up: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    make("mine", {"a": 0o644, "secret/": 0o700, "secret/a": 0o644})
    monkeypatch.setattr(ObjectStore, "put_folder", Mock(side_effect=UnreachableError("no response")))
    assert (main(up), bucket.sent) == (5, ["mine/a"])


def test_a_file_system_without_modes_takes_only_what_is_not_private(
    bucket: Bucket, down: list[str], monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    make("mine", {"run": 0o755, "secret/": 0o700, "secret/a": 0o644})
    make("back/mine", {"secret/": 0o755})
    assert main(["storage", "upload", "mine"]) == 0
    monkeypatch.setattr(os, "chmod", Mock(side_effect=PermissionError(errno.EPERM, "Operation not permitted")))
    assert (main(down), files("back/mine")) == (1, ["run"])
    errors = capsys.readouterr().err
    assert "cannot restrict it to mode 0700" in errors and "cannot set the mode or time of back/mine/run" in errors


def test_no_mode_is_set_through_a_link_or_on_the_destination(bucket: Bucket, down: list[str]) -> None:
    make("theirs", {"./": 0o700, "a": 0o600})
    make("back", {"./": 0o700, "mine/": 0o755})
    Path("back/mine/a").symlink_to("../../theirs/a")
    Path("back/mine/d").symlink_to("../../theirs")
    bucket.objects = {"mine/a": b"a", "mine/d/": b"", "./": b""}
    bucket.metadata = {key: {"mode": "777"} for key in bucket.objects}
    assert (main(down), main(["storage", "download", "./", "--to", "back"])) == (0, 0)
    assert (modes("theirs"), modes("back")["./"]) == ({"./": 0o700, "a": 0o600}, 0o700)


@pytest.mark.parametrize(
    ("metadata", "mode", "mtime_ns"),
    [
        ({"mode": "100640", "mtime": "1.5"}, 0o640, 1_500_000_000),
        ({"mode": "0600", "mtime": "-1.25"}, 0o600, -1_250_000_000),
        ({"mode": "33152", "mtime": "7"}, 0o600, 7 * 10**9),
        ({"mode": "33188", "mtime": "0.0000000019"}, 0o644, 1),
        *(({"mode": text, "mtime": text}, None, None) for text in ("", "rw-", "nan", "1e9", "٦٠٠", "9" * 5000, "6_0")),
        *(({"mode": text}, None, None) for text in ("120777", "40755", "-600", "999")),
    ],
    ids=lambda value: str(value)[:40],
)
def test_metadata_of_other_writers_is_parsed_or_ignored(metadata: dict[str, str], mode: int, mtime_ns: int) -> None:
    assert Attributes.parse(metadata, is_folder=False) == Attributes(mode, mtime_ns)


@given(st.integers(0, 0o777), st.integers(-(2**63), 2**63), st.booleans())
def test_attributes_survive_their_text_form(mode: int, mtime_ns: int, is_folder: bool) -> None:
    headers = Attributes(mode, mtime_ns).headers(is_folder=is_folder)
    metadata = {name.removeprefix("x-amz-meta-"): value for name, value in headers.items()}
    assert Attributes.parse(metadata, is_folder=is_folder) == Attributes(mode, mtime_ns)


def test_windows_keeps_the_stored_modes(bucket: Bucket, up: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    make("mine", {"a": 0o600, "./": 0o700})
    assert main(up) == 0
    monkeypatch.setattr(file_names, "SYSTEM", "win32")
    make("mine", {"a": 0o666, "./": 0o777})
    Path("mine/a").write_text("edited")
    assert main(up) == 0
    assert {key: each["mode"] for key, each in bucket.metadata.items()} == {"mine/": "40700", "mine/a": "100600"}


def test_delete_carries_the_removal_of_folders(bucket: Bucket) -> None:
    make("mine", {"a": 0o644, "gone/empty/": 0o755, "fixed/": 0o555, "fixed/a": 0o444, "emptied/a": 0o644})
    commands = [["storage", "sync", "mine", "--delete"], ["storage", "sync", "back/mine", "--down", "--delete"]]
    assert [main(command) for command in commands] == [0, 0]
    Path("mine/fixed").chmod(0o755)
    for name in ("gone", "fixed"):
        shutil.rmtree(Path("mine", name))
    Path("mine/emptied/a").unlink()
    assert [main(command) for command in commands] == [0, 0]
    assert (sorted(bucket.objects), modes("back/mine")) == (["mine/a", "mine/emptied/"], modes("mine"))


# --- names ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("verb", ["upload", "sync"])
@pytest.mark.parametrize(
    ("cwd", "typed", "name"),
    [
        (".", "link", "link"),
        (".", "./link/", "link"),
        (".", "link/.", "link"),
        (".", "real//", "real"),
        (".", "real/sub/..", "real"),
        ("real", ".", "real"),
        ("link", ".", "link"),
        ("link/sub", "..", "link"),
    ],
)
def test_a_folder_keeps_the_name_that_was_typed(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, verb: str, cwd: str, typed: str, name: str
) -> None:
    make("real", {"sub/a": 0o644})
    Path("link").symlink_to("real")
    monkeypatch.setenv("PWD", str(Path(cwd).absolute()))
    monkeypatch.chdir(cwd)
    assert (main(["storage", verb, typed]), list(bucket.objects)) == (0, [f"{name}/sub/a"])
    assert (main(["storage", "download", f"./{name}/", "--to", "back"]), files("back")) == (0, [f"{name}/sub/a"])


def test_sync_points_to_objects_under_the_name_of_a_links_target(bucket: Bucket, capsys: Capture) -> None:
    make("real", {"a": 0o644})
    Path("link").symlink_to("real")
    bucket.objects["real/a"] = b"a"
    for flags, status in ((["--down"], 3), ([], 0)):
        assert (main(["storage", "sync", "link", *flags]), "--prefix real" in capsys.readouterr().err) == (status, True)


def test_an_empty_path_is_refused_and_a_repeated_one_is_sent_once(bucket: Bucket) -> None:
    make("mine", {"a": 0o644})
    assert (main(["storage", "upload", ""]), bucket.sent) == (2, [])
    assert (main(["storage", "upload", "mine", str(Path("mine").absolute())]), bucket.sent) == (0, ["mine/a"])


# --- excludes -------------------------------------------------------------------------------------------------

NAMES = ["#a#", "a.log", "cache/a", "keep.log", "src/cache", "src/mine/b.log"]


@pytest.mark.parametrize(
    ("patterns", "left_out"),
    [
        (["*.log", "!keep.log"], ["a.log", "src/mine/b.log"]),
        (["cache"], ["cache/a", "src/cache"]),
        (["cache/", "!cache/a"], ["cache/a"]),
        (["/*.log"], ["a.log", "keep.log"]),
        (["src/**/*.log"], ["src/mine/b.log"]),
        (["mine"], ["src/mine/b.log"]),
        (["mine/cache", "./a.log"], ["a.log", "cache/a"]),
        (["#*#"], ["#a#"]),
        (["\ufeff# comment\r\na.log\r\n"], ["a.log"]),
    ],
)
def test_excluded_paths_are_not_transferred(
    bucket: Bucket, up: list[str], down: list[str], patterns: list[str], left_out: list[str]
) -> None:
    make("mine", dict.fromkeys(NAMES, 0o644))
    flags, rest = [f"--exclude={each}" for each in patterns], [name for name in NAMES if name not in left_out]
    assert main([*up, *flags]) == 0
    assert sorted(key for key in bucket.objects if not key.endswith("/")) == [f"mine/{name}" for name in rest]
    assert (main(up), main([*down, *flags]), files("back/mine")) == (0, 0, rest)


def test_an_argument_among_several_can_be_excluded(bucket: Bucket) -> None:
    make(".", {"a/a": 0o644, "secrets/a": 0o644, "b.tmp": 0o644})
    words = ["a", "secrets", "b.tmp", "--exclude", "secrets/", "--exclude", "*.tmp"]
    assert (main(["storage", "upload", *words]), list(bucket.objects)) == (0, ["a/a"])
    bucket.objects |= {"secrets/a": b"", "b.tmp": b""}
    assert (main(["storage", "download", *words, "--to", "back"]), files("back")) == (0, ["a/a"])


@pytest.mark.parametrize("pattern", ["", " ", "[a-", "a\\"])
def test_a_malformed_pattern_is_refused(bucket: Bucket, up: list[str], pattern: str) -> None:
    make("mine", {"a": 0o644})
    assert (main([*up, "--exclude", pattern]), bucket.objects) == (2, {})


def test_delete_leaves_excluded_things_alone(bucket: Bucket) -> None:
    make("mine", {"a": 0o644, "old/b": 0o644, "old/here.log": 0o644, "cache/": 0o755})
    words = ["storage", "sync", "mine", "--delete", "--exclude", "*.log", "--exclude", "cache/"]
    spared = {"mine/secret/": b"", "mine/secret/there.log": b"", "mine/cache/a": b""}
    bucket.objects = {"mine/extra": b""} | spared
    assert (main(words), set(bucket.objects)) == (0, {"mine/a", "mine/old/b", *spared})
    del bucket.objects["mine/old/b"]
    assert (main([*words, "--down"]), files("mine"), Path("mine/cache").is_dir()) == (0, ["a", "old/here.log"], True)


# --- errors and the summary -----------------------------------------------------------------------------------


def test_unreadable_entries_do_not_stop_an_upload(
    bucket: Bucket, up: list[str], monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    make("mine", {"a-closed/a": 0o644, "b-closed": 0o644, "c": 0o644})
    bucket.objects = dict.fromkeys(["mine/a-closed/a", "mine/b-closed", "mine/moved"], b"previous")
    refuse_reading(monkeypatch, "closed")
    assert (main([*up, *["--delete"] * ("sync" in up)]), bucket.sent, len(bucket.objects)) == (2, ["mine/c"], 4)
    assert capsys.readouterr().err.splitlines()[-3:] == [
        "freecloud: cannot read mine/a-closed: Permission denied",
        "freecloud: cannot read mine/b-closed: Permission denied",
        "uploaded 1 file (1 B), 0 skipped, 2 failed",
    ]


@pytest.mark.parametrize("name", ["closed/a", "closed"])
def test_unreadable_entries_do_not_stop_a_sync_down_and_are_not_deleted(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    make("mine", {name: 0o644})
    bucket.objects["mine/new"] = b"new"
    with monkeypatch.context() as patch:
        refuse_reading(patch, "closed")
        assert main(["storage", "sync", "mine", "--down", "--delete"]) == 2
    assert files("mine") == [name, "new"]


def test_an_unreadable_folder_also_spares_the_files_that_are_in_the_way(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch
) -> None:
    make("mine", {"was-a-folder/a": 0o644, "was-a-folder/closed/b": 0o644})
    bucket.objects["mine/was-a-folder"] = b"a file"
    with monkeypatch.context() as patch:
        refuse_reading(patch, "closed")
        assert main(["storage", "sync", "mine", "--down", "--delete"]) != 0
    assert files("mine/was-a-folder") == ["a", "closed/b"]


def test_the_marker_of_an_empty_folder_does_not_let_delete_empty_a_full_one(bucket: Bucket) -> None:
    Path("mine").mkdir()  # such as the mount point of a disk that is not mounted
    assert main(["storage", "sync", "mine"]) == 0
    assert main(["storage", "sync", "mine", "--down", "--delete"]) == 0
    make("mine", {"a": 0o644})
    assert (main(["storage", "sync", "mine", "--down", "--delete"]), files("mine")) == (3, ["a"])


def test_the_summary_counts_everything_and_json_has_none(bucket: Bucket, capsys: Capture) -> None:
    make("mine", {"same": 0o644, "mode": 0o644, "gone": 0o644})
    assert main(["storage", "upload", "mine", "--json"]) == 0
    printed = capsys.readouterr()
    assert ([len(json.loads(line)) for line in printed.out.splitlines()], printed.err) == ([5] * 3, "")
    Path("mine/gone").unlink()
    make("mine", {"mode": 0o600, "new": 0o644, "empty/": 0o755, "a.tmp": 0o644})
    os.mkfifo("mine/pipe")
    text = "1 file (3 B), 1 folder, 1 with a new mode or time, 1 removed, "
    text += "3 skipped (1 unchanged, 1 excluded, 1 unsupported), 0 failed"
    for flags, verb in ((["--dry-run"], "would upload"), ([], "uploaded")):
        assert main(["storage", "sync", "mine", "--delete", "--exclude", "*.tmp", *flags]) == 0
        assert capsys.readouterr().err.splitlines()[-1] == f"{verb} {text}"


# --- multipart ETags ------------------------------------------------------------------------------------------

CONTENT = bytes(range(20))


@pytest.fixture(params=[[20], [8, 8, 4], [7, 7, 6], [9, 6, 5]], ids=["one part", "usual", "smallest", "irregular"])
def multipart(request: pytest.FixtureRequest, bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Store an object in parts, with a byte standing for a MiB."""
    monkeypatch.setattr(etags, "MIB", 1)
    sizes: list[int] = request.param
    bucket.objects["mine/a"], bucket.part_sizes["mine/a"] = CONTENT, sizes
    bucket.kinds["mine/a"] = "application/octet-stream"
    return sizes


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_multipart_object_is_resumed_and_verified(
    bucket: Bucket, down: list[str], multipart: list[int], is_damaged: bool
) -> None:
    bucket.breaks_off_at = 10
    assert main(down) == 5
    (partial,) = Path("back/mine").iterdir()
    if is_damaged:
        partial.write_bytes(b"x" * 10)
    assert (main(down), bucket.fetched[1], files("back/mine")) == (0, ("mine/a", 10), ["a"])
    assert Path("back/mine/a").read_bytes() == CONTENT


def test_a_multipart_object_is_skipped_only_if_it_is_the_same(
    bucket: Bucket, up: list[str], down: list[str], multipart: list[int]
) -> None:
    for folder in ("mine", "back/mine"):
        make(folder, {"a": 0o644})
        Path(folder, "a").write_bytes(CONTENT)
    inode = Path("back/mine/a").stat().st_ino
    assert (main(up), main(down), bucket.sent, Path("back/mine/a").stat().st_ino) == (0, 0, [], inode)
    assert bool(bucket.fetched) == (multipart == [9, 6, 5])
    for folder in ("mine", "back/mine"):
        before = Path(folder, "a").stat()
        Path(folder, "a").write_bytes(CONTENT[:-1] + b"x")
        os.utime(Path(folder, "a"), ns=(before.st_atime_ns, before.st_mtime_ns))
    assert (main(down), main([*down, "--yes"]), Path("back/mine/a").read_bytes()) == (4, 0, CONTENT)
    assert (main(up), bucket.sent) == (0, ["mine/a"])


def test_a_file_name_cannot_add_a_line(bucket: Bucket, up: list[str], down: list[str], capsys: Capture) -> None:
    make("mine", {"a\nforged\nb": 0o644})
    for words in (up, down, ["storage", "rm", "-r", "mine"]):
        assert main(words) == 0
        shown = "".join(capsys.readouterr())
        assert "a\\nforged\\nb" in shown and "\nforged" not in shown
