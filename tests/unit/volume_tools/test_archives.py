"""Unpacking the archives that GNU tar and other programs make, and refusing bad ones."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import os
import subprocess
import tarfile

import pytest

from scheduler.volumes.tools.worker import archives
from scheduler.volumes.tools.worker.protocol import USAGE, WorkerError
from tests.unit.volume_tools.rig import contents


@pytest.fixture
def unpack(tmp_path, monkeypatch):
    monkeypatch.setattr(archives, "sync_file_system", lambda folder: None)
    (tmp_path / "into").mkdir()

    def run(content, bytes_max=1 << 20):
        archives.unpack(io.BytesIO(content), str(tmp_path / "into"), bytes_max)
        return tmp_path / "into"

    return run


def archive(*entries):
    """Make an archive of (name, content) and (name, type, link target) entries."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, *rest in entries:
            member, content = tarfile.TarInfo(name), b""
            member.mode = 0o6755
            if len(rest) == 1:
                content, member.size = rest[0], len(rest[0])
            else:
                member.type, member.linkname = rest
            tar.addfile(member, io.BytesIO(content))
    return packed.getvalue()


@pytest.mark.parametrize(
    "options", ["--format=gnu -z", "--format=pax", "--format=gnu --sparse", "--format=pax --sparse"]
)
def test_an_archive_of_gnu_tar_keeps_its_files(tmp_path, unpack, options):
    (source := tmp_path / "source" / ("long" * 40)).mkdir(parents=True)
    (source / "naïve").write_text("text")
    (source / "twin").hardlink_to(source / "naïve")
    os.symlink("/usr//bin/", source / "link")  # noqa: PTH211
    os.mkfifo(source / "pipe")
    with (source / "sparse").open("wb") as file:
        for offset in range(100_000, 700_000, 100_000):
            file.seek(offset)
            file.write(b"data")
        file.truncate(900_000)
    for path in (*source.iterdir(), source):
        os.utime(path, (1e9, 1e9), follow_symlinks=False)
    source.chmod(0o550)
    packed = subprocess.check_output(["tar", *options.split(), "-C", source.parent, "-c", "."])
    into = unpack(packed)
    assert contents(into) == contents(source.parent)
    assert (into / source.name / "sparse").stat().st_blocks * 512 < 500_000


@pytest.mark.parametrize("module", [gzip, bz2, lzma], ids=lambda module: module.__name__)
def test_the_several_streams_of_a_parallel_compressor_are_one_archive(unpack, module):
    packed = archive(("a", b"one"), ("b", b"two"))
    assert (unpack(module.compress(packed[:1024]) + module.compress(packed[1024:])) / "b").read_text() == "two"


def test_a_later_entry_replaces_a_link_and_loses_its_setuid_bits(tmp_path, unpack):
    (outside := tmp_path / "outside").write_text("kept")
    into = unpack(archive(("BZh", tarfile.SYMTYPE, str(outside)), ("BZh", b"new"), ("BZh", tarfile.LNKTYPE, "./BZh")))
    assert ((into / "BZh").read_text(), (into / "BZh").stat().st_mode, outside.read_text()) == ("new", 0o100755, "kept")


GOOD = archive(("first", bytes(range(256)) * 8), ("second", b"text"))
UP = ("up", tarfile.SYMTYPE, "..")

BAD = {
    "entry '../escaped': its name contains '..'": archive(("../escaped", b"")),
    "entry 'up/escaped': 'up' is a symbolic link": archive(UP, ("up/escaped", b"")),
    "entry 'a/b': 'a' is not a directory": archive(("a", b""), ("a/b", b"")),
    "entry 'up': an earlier entry made it a directory": archive(("up/a", b""), UP),
    "entry 'l': its hard link target '../outside' contains '..'": archive(("l", tarfile.LNKTYPE, "../outside")),
    "entry 'l': its hard link target 'up/outside' is not an earlier": archive(UP, ("l", tarfile.LNKTYPE, "up/outside")),
    "entry 'null': it is a device": archive(("null", tarfile.CHRTYPE, "")),
    "entry 'b': the unpacked files are larger than the limit of 1.0 MiB": archive(*((n, bytes(600_000)) for n in "ab")),
    "': File name too long": archive(("n" * 300, b"")),
    "entry 'first': the archive is truncated": GOOD[:1000],
    "the archive is truncated at byte 2,560": GOOD[:2560],
    "the archive is truncated at byte 3,584": GOOD[:3600],
    "the archive is damaged at byte 2,560": GOOD[:2560] + b"x" + GOOD[2561:],
    "the archive is truncated": gzip.compress(GOOD)[:-4],
    "the archive is damaged: CRC check failed": gzip.compress(GOOD)[:-8] + bytes(8),
    "more data after the end of the archive": GOOD + GOOD,
    "the file is empty": b"",
    "the file is a zip file": b"PK\x03\x04" + bytes(1000),
    "the file is not a tar archive": gzip.compress(b"create table t (a);\n" * 100),
}


@pytest.mark.parametrize("cause", BAD)
def test_a_bad_archive_is_refused_with_its_cause(tmp_path, unpack, cause):
    (tmp_path / "outside").touch()
    with pytest.raises(WorkerError) as caught:
        unpack(BAD[cause])
    assert cause in caught.value.why
    assert caught.value.kind == USAGE
    assert sorted(path.name for path in tmp_path.iterdir()) == ["into", "outside"]


def test_an_absolute_name_is_refused(tmp_path, unpack):
    with pytest.raises(WorkerError, match="escaped': its name is an absolute path"):
        unpack(archive((str(tmp_path / "escaped"), b"")))
    assert not (tmp_path / "escaped").exists()


def test_the_number_of_entries_is_limited(unpack, monkeypatch):
    monkeypatch.setattr(archives, "ENTRIES_MIN", 3)
    with pytest.raises(WorkerError, match="more than 3 entries"):
        unpack(archive(("a/b/c/d", b"")), 1024)
