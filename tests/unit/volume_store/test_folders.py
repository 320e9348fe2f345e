"""Plain folders become a store, and a store becomes plain folders."""

from __future__ import annotations

import fcntl
import io
import json
import os
import socket
import sqlite3
import stat
import subprocess
import sys
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mesh.errors import ConflictError, MissingError, RefusedError
from scheduler.volumes.store import early_checksums, extraction, importing, source_tree
from scheduler.volumes.store.changes import ROOT, Inode, SetName, Write
from scheduler.volumes.store.data_files import path_of
from scheduler.volumes.store.extraction import extract, write_tar
from scheduler.volumes.store.inspection import inspect
from scheduler.volumes.store.store import Store
from tests.unit.volume_store.model import (
    GROUP,
    RING_BYTES,
    append,
    commit,
    copy,
    file_inode,
    flip,
    new_file,
    new_store,
    scrubbed,
)

pytestmark = pytest.mark.usefixtures("no_syncs")


def link(store: Path, source: Path, first_id: int = os.getuid(), count: int = 1) -> None:
    importing.link_into_store(store, GROUP, {"data.1": source}, first_id, count, first_id, ring_bytes=RING_BYTES)


def described(top: Path) -> dict[str, Any]:
    """Describe a tree, with the first name of each file for its hard links."""
    found: dict[str, Any] = {}
    first_names: dict[int, str] = {}
    for path in [top, *sorted(top.rglob("*"))]:
        name, facts = str(path.relative_to(top)), path.lstat()
        content = path.read_bytes() if stat.S_ISREG(facts.st_mode) else path.is_symlink() and path.readlink()
        keys = [key for key in os.listxattr(path, follow_symlinks=False) if key.startswith("user.")]
        xattrs = {key: os.getxattr(path, key) for key in keys}
        first = first_names.setdefault(facts.st_ino, name)
        found[name] = (facts.st_mode, facts.st_uid, facts.st_gid, facts.st_mtime_ns, content, xattrs, first)
    return found


@pytest.fixture
def source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    top = tmp_path / "source"
    (top / "a/b").mkdir(parents=True)
    (top / "a/text").write_bytes(os.urandom(200_000))
    (top / "a/b/same").hardlink_to(top / "a/text")
    (top / os.fsdecode(b"odd \xff\n")).write_bytes(b"read-only")
    (top / os.fsdecode(b"odd \xff\n")).chmod(0o444)
    (top / "empty").touch()
    (top / "link").symlink_to("/no/where")
    os.mkfifo(top / "pipe", 0o640)
    monkeypatch.chdir(top)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
    with (top / "sparse").open("wb") as file:
        file.seek(1_000_000)
        file.write(b"middle")
        file.truncate(3_000_000)
    os.setxattr(top / "a/text", "user.note", b"\0\xff")
    os.setxattr(top / "a", "user.note", b"folder")
    os.utime(top / "a/b", ns=(1, -5_000_000_123))
    (top / "a/b").chmod(0o2750)
    return top


def test_a_folder_comes_back_unchanged_from_a_copy_of_its_store(tmp_path: Path, source: Path) -> None:
    before = described(source)
    link(tmp_path / "store", source)
    assert described(source) == before
    assert inspect(tmp_path / "store").is_linked
    assert (source / "sparse").stat().st_nlink == 2
    with (
        closing(Store.open(tmp_path / "store", GROUP)) as first,
        closing(new_store(tmp_path / "b", is_empty=True)) as b,
    ):
        assert not scrubbed(first)
        copy(first, b)
    assert not inspect(tmp_path / "store").is_linked
    assert {stat.S_IMODE(each.stat().st_mode) for each in (tmp_path / "store/data").glob("*/*")} == {0o600}
    report = extract(tmp_path / "b", tmp_path / "out")
    assert (report.files, report.problems) == (8, [])
    assert described(tmp_path / "out/data.1") == before
    assert (tmp_path / "out/data.1/sparse").stat().st_blocks * 512 < 100_000
    assert (tmp_path / "out/data.1/a/text").stat().st_nlink == 2


def test_links_count_the_names_inside_and_a_file_with_others_is_copied(tmp_path: Path, source: Path) -> None:
    (tmp_path / "outside").hardlink_to(source / "a/text")
    link(tmp_path / "store", source)
    expected = (tmp_path / "outside").read_bytes()
    (tmp_path / "outside").write_bytes(b"changed")
    with closing(Store.open(tmp_path / "store", GROUP)) as store:
        top = store.meta.lookup(ROOT, b"data.1")
        folder = store.meta.inode(store.meta.lookup(top, b"a"))
        text = store.meta.inode(store.meta.lookup(folder.number, b"text"))
        assert (folder.links, folder.parent, text.links) == (3, top, 2)
        assert store.read(text.number, 0, 1 << 20) == expected
    assert stat.S_IMODE((tmp_path / "outside").stat().st_mode) != 0o600


def test_files_are_copied_where_they_cannot_be_linked(
    tmp_path: Path, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*arguments: object, **options: object) -> None:
        raise OSError(18, "Invalid cross-device link")

    with monkeypatch.context() as patch:
        patch.setattr(os, "link", refuse)
        link(tmp_path / "store", source)
    extract(tmp_path / "store", tmp_path / "out", "data.1")
    assert described(tmp_path / "out") == described(source)


def test_linking_can_be_repeated_until_the_store_is_opened(tmp_path: Path, source: Path) -> None:
    link(tmp_path / "store", source)
    link(tmp_path / "store", source)
    assert (source / "sparse").stat().st_nlink == 2
    Store.open(tmp_path / "store", GROUP).close()
    with pytest.raises(ConflictError):
        link(tmp_path / "store", source)


def test_a_source_that_changes_gives_no_store(tmp_path: Path, source: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importing._Builder, "_copy_shared_files", lambda builder: (source / "empty").write_text("x"))
    with pytest.raises(RefusedError, match="has changed meanwhile"):
        link(tmp_path / "store", source)
    assert not Store.exists(tmp_path / "store")


def test_access_control_lists_and_endless_depth_are_refused(
    tmp_path: Path, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    entries = ("01000600ffffffff", "0200040039300000", "04000400ffffffff", "10000400ffffffff", "20000000ffffffff")
    os.setxattr(source / "empty", "system.posix_acl_access", bytes.fromhex("02000000" + "".join(entries)))
    with pytest.raises(RefusedError, match="access control list"):
        link(tmp_path / "store", source)
    (source / "empty").unlink()
    monkeypatch.setattr(source_tree, "DEPTH_MAX", 2)
    with pytest.raises(RefusedError, match="folders deep"):
        link(tmp_path / "store", source)


@pytest.mark.root
@pytest.mark.integration
def test_owners_are_portable_and_come_back_only_on_request(tmp_path: Path, source: Path) -> None:
    for path in (source, *source.rglob("*")):
        os.lchown(path, 200_000, 200_000)
    os.chown(source / "sparse", 200_033, 200_044)
    (source / "sparse").chmod(0o6755)
    before = described(source)
    link(tmp_path / "store", source, 200_000, 65_536)
    Store.open(tmp_path / "store", GROUP).close()
    assert {each.stat().st_uid for each in (tmp_path / "store/data").glob("*/*")} == {0}
    extract(tmp_path / "store", tmp_path / "kept", "data.1", first_id=200_000)
    assert described(tmp_path / "kept") == before
    extract(tmp_path / "store", tmp_path / "mine", "data.1")
    assert described(tmp_path / "mine")["sparse"][:3] == (stat.S_IFREG | 0o755, 0, 0)


def test_a_tar_archive_has_the_files_of_one_folder(tmp_path: Path, source: Path) -> None:
    link(tmp_path / "store", source)
    stream = io.BytesIO()
    assert not write_tar(tmp_path / "store", stream, "data.1").problems
    with tarfile.open(fileobj=io.BytesIO(stream.getvalue())) as archive:
        assert set(archive.getnames()) == described(source).keys() - {"socket"}
        for name in ("sparse", "a/text", "a/b/same"):
            assert archive.extractfile(name).read() == (source / name).read_bytes()
        assert archive.getmember("link").linkname == "/no/where"
    with pytest.raises(MissingError):
        write_tar(tmp_path / "store", stream, "other.2")


@pytest.fixture
def crashed(tmp_path: Path) -> Path:
    """A store with two files at its checkpoint, and a change to one of them that is only in the ring."""
    with closing(new_store(tmp_path / "store")) as store:
        commit(store, [*new_file(2, b"one", b"1" * 20_000), *new_file(3, b"two", b"2" * 20_000)])
        store.checkpoint()
        append(store, [Write(3, 20_000, b"end"), file_inode(3, 20_003)])
    return store.path


def files_in(folder: Path) -> dict[str, bytes]:
    return {str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


WHOLE = {"one": b"1" * 20_000, "two": b"2" * 20_000 + b"end"}


def test_extraction_replays_the_ring_and_leaves_the_store_unchanged(tmp_path: Path, crashed: Path) -> None:
    before = described(crashed)
    assert not extract(crashed, tmp_path / "out").problems
    assert files_in(tmp_path / "out") == WHOLE
    assert described(crashed) == before
    assert sorted(each.name for each in tmp_path.iterdir()) == ["out", "store"]


def test_extraction_refuses_a_locked_store_a_used_target_and_other_folders(tmp_path: Path, crashed: Path) -> None:
    with (crashed / extraction.LOCK).open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(ConflictError, match="a process is using it"):
            extract(crashed, tmp_path / "out")
    with pytest.raises(ConflictError, match="already exists"):
        extract(crashed, tmp_path)
    for store, target in ((tmp_path, "out"), (tmp_path / "absent", "out"), (crashed, "absent/out")):
        with pytest.raises(MissingError):
            extract(store, tmp_path / target)
    assert list(tmp_path.iterdir()) == [crashed]


def test_damaged_and_lost_content_is_named(tmp_path: Path, crashed: Path) -> None:
    flip(path_of(crashed / "data", 3), 5000)
    Path(path_of(crashed / "data", 2)).unlink()
    assert extract(crashed, tmp_path / "out").problems == [
        "'one': 20 KiB do not match their checksums, first at byte 0",
        "'two': 4 KiB do not match their checksums, first at byte 4096",
    ]
    assert (tmp_path / "out/two").read_bytes()[8192:] == WHOLE["two"][8192:]


def test_without_its_log_a_store_gives_its_checkpoint(tmp_path: Path, crashed: Path) -> None:
    (crashed / "log").write_bytes(b"")
    (problem,) = extract(crashed, tmp_path / "out").problems
    assert "the log cannot be read" in problem
    assert files_in(tmp_path / "out") == {**WHOLE, "two": b"2" * 20_000}


@pytest.mark.parametrize("content", [None, b"no database" * 500])
def test_without_its_metadata_a_store_gives_files_by_number(
    tmp_path: Path, crashed: Path, content: bytes | None
) -> None:
    (crashed / "meta.db").unlink()
    if content is not None:
        (crashed / "meta.db").write_bytes(content)
    assert "meta.db is damaged" in extract(crashed, tmp_path / "out").problems[0]
    assert files_in(tmp_path / "out") == {"lost+found/2": WHOLE["one"], "lost+found/3": WHOLE["two"]}


def test_a_file_whose_name_is_damaged_is_still_extracted(tmp_path: Path, crashed: Path) -> None:
    with closing(sqlite3.connect(crashed / "meta.db")) as connection, connection:
        connection.execute("UPDATE names SET name = ? WHERE inode = 2", (b"onf",))
    assert "'lost+found/2': its name is lost" in extract(crashed, tmp_path / "out").problems
    assert files_in(tmp_path / "out") == {"lost+found/2": WHOLE["one"], "two": WHOLE["two"]}


def test_invalid_names_and_cycles_stay_inside_the_target(tmp_path: Path) -> None:
    with closing(new_store(tmp_path / "store")) as store:
        commit(store, [*new_file(2, b"../escaped", b"x"), SetName(ROOT, b"loop", ROOT)])
        commit(store, [file_inode(3, 4, links=0), Write(3, 0, b"open")])
    assert extract(store.path, tmp_path / "out").problem_count == 3
    assert files_in(tmp_path / "out") == {"lost+found/2": b"x"}
    assert not (tmp_path / "escaped").exists()


def test_a_tree_deeper_than_a_path_may_be_is_extracted(tmp_path: Path) -> None:
    with closing(new_store(tmp_path / "store")) as store:
        for number in range(2, 30):
            folder = Inode(number, stat.S_IFDIR | 0o755, 0, 0, 3, 0, 0, 0, 0, 0, number - 1)
            append(store, [folder, SetName(number - 1, b"d" * 200, number)])
        commit(store, new_file(30, b"file", b"deep", parent=29))
    assert extract(store.path, tmp_path / "out")[:3] == (1, 4, [])
    assert [names for _, _, names, _ in os.fwalk(tmp_path / "out") if names] == [["file"]]


@pytest.mark.integration
def test_the_programs_link_and_extract_without_a_node(tmp_path: Path, source: Path) -> None:
    script = f"import sys; from {importing.__name__} import main; main(*sys.argv[1:])"
    arguments = [tmp_path / "store", GROUP, str(os.getuid()), "1", str(os.getgid()), "data.1", source]
    subprocess.run([sys.executable, "-c", script, *arguments], check=True)
    command = [Path(sys.executable).with_name("freecloud"), "volumes", "extract", tmp_path / "store"]
    done = subprocess.run([*command, tmp_path / "out", "--json"], check=True, capture_output=True)
    assert json.loads(done.stdout)["files"] == 8
    assert described(tmp_path / "out/data.1") == described(source)
    flip(source / "sparse", 1_000_000)
    failed = subprocess.run([*command, tmp_path / "other"], capture_output=True, text=True, check=False)
    assert failed.returncode == 1
    assert "'data.1/sparse': 4 KiB do not match" in failed.stderr


def test_a_conversion_reads_only_the_files_that_changed_after_their_early_checksums(tmp_path, monkeypatch):
    (source := tmp_path / "source").mkdir()
    for name in ("same", "changed", "shared"):
        (source / name).write_bytes(os.urandom(100_000))
    (outside := tmp_path / "outside").hardlink_to(source / "shared")
    monkeypatch.setattr(early_checksums, "RECENT_NS", 0)
    monkeypatch.setattr(early_checksums, "tracks_mmap", lambda folder: True)
    monkeypatch.setattr(early_checksums, "sync_file_system", lambda folder: None)
    early_checksums.write(early := tmp_path / "early", [source])
    before = (source / "changed").stat()
    while (source / "changed").stat().st_ctime_ns == before.st_ctime_ns:
        (source / "changed").write_bytes(os.urandom(100_000))
        os.utime(source / "changed", ns=(before.st_atime_ns, before.st_mtime_ns))
    read, chunks = [], importing._chunks
    monkeypatch.setattr(importing, "_chunks", lambda fd: read.append(os.fstat(fd).st_ino) or chunks(fd))
    ids = (os.getuid(), 1, os.getgid())
    importing.link_into_store(
        tmp_path / "store", GROUP, {"data.1": source}, *ids, ring_bytes=RING_BYTES, early=early, unshare=outside.unlink
    )
    assert read == [before.st_ino]
    with closing(Store.open(tmp_path / "store", GROUP)) as store:
        assert not scrubbed(store)
