"""Packing and unpacking saved builds, and archives that a node must refuse."""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import pytest
import zstandard

from mesh.errors import DamagedError
from scheduler.agent.replica_files import Built
from scheduler.builds import portable_archive
from scheduler.builds.portable import _checked_record
from scheduler.builds.portable_archive import (
    DIRECTORY,
    END,
    FILE,
    HARD_LINK,
    SYMLINK,
    ArchiveError,
    header,
    pack,
    record,
    unpack,
)

KEY = "a" * 32
LAST = record(END, 0, b"")


@pytest.fixture(autouse=True)
def closed_umask() -> Iterator[None]:
    """Give the test the daemon's umask. `unpack` changes it, because it has a process of its own."""
    before = os.umask(0o077)
    yield
    os.umask(before)


def link(name: bytes, target: bytes) -> bytes:
    return record(SYMLINK, 0, name, len(target)) + target


def test_a_tree_keeps_its_contents_links_and_times_but_no_special_file_or_mode(tmp_path: Path) -> None:
    source, copy, archive = tmp_path / "source", tmp_path / "copy", str(tmp_path / "archive")
    (source / "a" / "b").mkdir(parents=True)
    (tmp_path / "key").write_text("the node's")
    large, odd = os.urandom(600_000), os.fsdecode(b"\xff \n" + b"x" * 252)
    (source / "a" / "b" / "large").write_bytes(large)
    (source / "a" / "b" / "large").chmod(0o4777)
    (source / "same").hardlink_to(source / "a" / "b" / "large")
    (source / odd).touch()
    os.utime(source / odd, ns=(1, 1_700_000_000_999_999_999))
    (source / "outside").symlink_to(tmp_path / "key")
    os.mkfifo(source / "pipe")
    pack("name", str(source), archive)
    unpack("name", str(copy), archive)
    modes = {str(path.relative_to(copy)): stat.S_IMODE(path.lstat().st_mode) for path in copy.rglob("*")}
    assert modes == {"a": 0o755, "a/b": 0o755, "a/b/large": 0o755, "same": 0o755, odd: 0o644, "outside": 0o777}
    assert (copy / "same").read_bytes() == large and (copy / "same").samefile(copy / "a" / "b" / "large")
    assert (copy / odd).stat().st_mtime_ns == (source / odd).stat().st_mtime_ns
    assert (copy / "outside").readlink() == tmp_path / "key"
    assert b"the node's" not in zstandard.ZstdDecompressor().decompressobj().decompress(Path(archive).read_bytes())


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        (record(FILE, 0, b"../new") + LAST, "invalid name"),
        (record(DIRECTORY, 0, b"..") + LAST, "invalid name"),
        (link(b"up", b"..") + record(FILE, 0, b"up/new") + LAST, "invalid name"),
        (link(b"up", b"..") + record(FILE, 1, b"new") + LAST, "invalid name or parent"),
        (link(b"up", b"..") + record(DIRECTORY, 0, b"up") + record(FILE, 1, b"new") + LAST, "File exists"),
        (link(b"up", b"../new") + record(FILE, 0, b"up") + LAST, "File exists"),
        (link(b"up", b"../archive") + record(HARD_LINK, 0, b"same", 0) + LAST, "is invalid"),
        (link(b"nul", b"a\0b") + LAST, "is invalid"),
        (record(9, 0, b"device") + LAST, "is invalid"),
        (record(FILE, 0, b"huge", 1 << 50), "larger than the limit"),
        (b"".join(record(FILE, 0, b"%d" % number) for number in range(11)), "more than 10 entries"),
        (record(FILE, 0, b"short", 100) + b"half", "truncated"),
        (record(FILE, 0, b"last"), "truncated"),
        (LAST + b"more", "after its end"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_archive_writes_nothing_outside(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, records: bytes, expected: str
) -> None:
    monkeypatch.setattr(portable_archive, "ENTRIES_MAX", 10)
    (tmp_path / "archive").write_bytes(zstandard.compress(header("name") + records))
    with pytest.raises((ArchiveError, OSError), match=expected):
        unpack("name", str(tmp_path / "tree"), str(tmp_path / "archive"))
    assert {path.name for path in tmp_path.iterdir()} == {"archive", "tree"}


def test_an_archive_of_another_build_or_with_a_changed_byte_is_refused(tmp_path: Path) -> None:
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / "file").write_bytes(os.urandom(10_000))
    pack("name", str(tmp_path / "source"), str(archive := tmp_path / "archive"))
    with pytest.raises(ArchiveError, match="another build"):
        unpack("other", str(tmp_path / "first"), str(archive))
    content = bytearray(archive.read_bytes())
    content[5000] ^= 1
    archive.write_bytes(content)
    with pytest.raises(zstandard.ZstdError, match="checksum"):
        unpack("name", str(tmp_path / "second"), str(archive))


def test_a_sparse_file_beyond_the_limit_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "source").mkdir()
    with (tmp_path / "source" / "sparse").open("wb") as file:
        file.truncate(portable_archive.BYTES_MAX + 1)
    with pytest.raises(ArchiveError, match="larger than the limit of 16,384 MiB"):
        pack("name", str(tmp_path / "source"), str(tmp_path / "archive"))


@pytest.mark.parametrize(
    "change",
    [
        {"app": "other"},
        {"key": "../.."},
        {"venv": f"other.{KEY}"},
        {"packages": "/usr"},
        {"tools": [".."]},
        {"tools": 1},
    ],
    ids=str,
)
def test_a_restored_record_names_only_the_apps_own_directories(tmp_path: Path, change: dict[str, object]) -> None:
    built = Built("web", KEY, venv=f"web.{KEY}", packages=KEY, tools=(KEY,))
    (tmp_path / "source").mkdir()
    (tmp_path / "build.json").write_text(json.dumps(asdict(built)))
    assert _checked_record(tmp_path, "web") == built
    (tmp_path / "build.json").write_text(json.dumps(asdict(built) | change))
    with pytest.raises(DamagedError):
        _checked_record(tmp_path, "web")
